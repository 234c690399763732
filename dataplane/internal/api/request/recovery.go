package request

import (
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/partition"
)

// maxRecoveryWorkers limits the running recoveries of one recoveryQueue.
const maxRecoveryWorkers = 16

// recoveries tracks the locks and commit records of unfinished transactions that this node is trying to resolve (X9).
// A commit record is at the home, the partition that decides the transaction, and the locks are at the others. It is
// safe for concurrent use.
type recoveries struct {
	workers *driverGroup

	mu      sync.Mutex
	queues  map[recoveryClass]*recoveryQueue // only queues with workers
	pending map[recoveryID]bool              // the recoveries that are queued or running
}

// recoveryClass selects a queue. Separate queues ensure that an unavailable home delays only its own locks, and that
// commit records never delay a lock.
type recoveryClass struct {
	home   partition.ID
	isLock bool
}

// recoveryID identifies a lock or a commit record.
type recoveryID struct {
	partition   partition.ID
	transaction entry.TransactionID
}

type recoveryQueue struct {
	waiting []replica.Overdue
	workers int
}

func newRecoveries() *recoveries {
	return &recoveries{
		workers: newDriverGroup(),
		queues:  map[recoveryClass]*recoveryQueue{},
		pending: map[recoveryID]bool{},
	}
}

// Recover tries to resolve a lock or a commit record in the background, unless that is already under way. It does not
// block.
func (s *Service) Recover(o replica.Overdue) {
	class := recoveryClass{home: o.Step.Home, isLock: o.Partition != o.Step.Home}
	if needsWorker := s.recoveries.add(class, o); needsWorker {
		s.recoveries.workers.start(func() { s.recoverAll(class) }) // this fails only after Service.Close
	}
}

// recoverAll works on a queue until it is empty.
func (s *Service) recoverAll(class recoveryClass) {
	r := s.recoveries
	ctx := r.workers.ctx
	for {
		o, ok := r.take(class)
		if !ok || ctx.Err() != nil {
			return
		}

		if !o.IsPreempted { // the metric counts only what has timed out
			s.Metrics.recoveries.Inc()
		}
		driver := twophase.Recover(s.driverNode(), o)
		for len(driver.Round()) > 0 {
			verdicts := s.routeRound(ctx, driver.Round(), never, nil)
			driver.Advance(verdicts)
		}
		r.remove(o)
	}
}

// add queues a recovery unless it is already pending, and reports whether the caller must start a worker.
func (r *recoveries) add(class recoveryClass, o replica.Overdue) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	id := recoveryID{o.Partition, o.Step.ID}
	if r.pending[id] {
		return false
	}
	r.pending[id] = true

	if r.queues[class] == nil {
		r.queues[class] = &recoveryQueue{}
	}
	q := r.queues[class]
	q.waiting = append(q.waiting, o)

	if q.workers == maxRecoveryWorkers {
		return false
	}
	q.workers++
	return true
}

// take returns the oldest recovery of a queue. If there is none, take deregisters the calling worker, which must exit.
func (r *recoveries) take(class recoveryClass) (replica.Overdue, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	q := r.queues[class]
	if len(q.waiting) > 0 {
		oldest := q.waiting[0]
		q.waiting = q.waiting[1:]
		return oldest, true
	}

	q.workers--
	if q.workers == 0 {
		delete(r.queues, class)
	}
	return replica.Overdue{}, false
}

// remove ends a recovery, whether it has succeeded or not, so that Recover can queue it again.
func (r *recoveries) remove(o replica.Overdue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, recoveryID{o.Partition, o.Step.ID})
}
