package executor

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
)

// maxColdWaiters limits the requests for keys that wait in a ColdQueue, because each occupies a goroutine.
const maxColdWaiters = 4096

// ColdQueues are the queues of a node for cold requests, which need data that is not in the page cache.
type ColdQueues struct {
	// Keys is for ordinary reads and writes.
	Keys *ColdQueue
	// Locking is for the parts of a transaction. They get their own queue because, while one part waits, the keys that
	// the others have locked or reserved may block requests that need no disk.
	Locking *ColdQueue
	// Lists is for lists, which read hundreds of pages each. Only a few may wait, because each holds the memory for its
	// response.
	Lists *ColdQueue
}

// NewColdQueues returns a node's queues. readers is how many requests for keys may read from the disk concurrently.
func NewColdQueues(readers int, m *metrics.Counters) ColdQueues {
	lockingReaders := max(1, readers/2)
	listReaders := max(1, readers/4)
	maxListWaiters := 4 * listReaders
	return ColdQueues{
		Keys:    newColdQueue(readers, maxColdWaiters, m),
		Locking: newColdQueue(lockingReaders, maxColdWaiters, m),
		Lists:   newColdQueue(listReaders, maxListWaiters, m),
	}
}

// IsSaturated reports whether a new request would have to wait in one of the queues.
func (q ColdQueues) IsSaturated() bool {
	return q.Keys.isBusy() || q.Locking.isBusy() || q.Lists.isBusy()
}

// ColdQueue limits how many requests read from the disk at a time. More would not be faster, and the WAL's syncs would
// wait behind their reads. The other requests wait in the order of arrival, and hold no lock and no transaction
// meanwhile. A ColdQueue is safe for concurrent use.
type ColdQueue struct {
	slots      chan struct{}
	metrics    *metrics.Counters
	maxWaiters int64
	waiters    atomic.Int64
}

func newColdQueue(readers, maxWaiters int, m *metrics.Counters) *ColdQueue {
	return &ColdQueue{slots: make(chan struct{}, readers), maxWaiters: int64(maxWaiters), metrics: m}
}

// Do waits for a free slot, and calls read. It returns false without calling read if the queue is full, if cancel is
// closed, or if only an eighth of timeLeft remains, because a write that began later would end with an unknown outcome.
func (q *ColdQueue) Do(cancel <-chan struct{}, timeLeft time.Duration, read func()) bool {
	start := time.Now()
	maxWait := timeLeft - timeLeft/8
	isAdmitted := q.tryAcquire() || q.acquire(cancel, maxWait)
	q.metrics.ColdQueueSeconds.Observe(time.Since(start).Seconds())
	if !isAdmitted {
		q.metrics.OperationsRejected[metrics.RejectedByColdQueue].Inc()
		return false
	}

	defer q.release()
	read()
	return true
}

func (q *ColdQueue) isBusy() bool { return len(q.slots) == cap(q.slots) }

// tryAcquire takes a slot if one is free, without waiting.
func (q *ColdQueue) tryAcquire() bool {
	select {
	case q.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// acquire waits for a slot. It returns false if too many requests wait already, on timeout, or if cancel is closed.
func (q *ColdQueue) acquire(cancel <-chan struct{}, timeout time.Duration) bool {
	waiters := q.waiters.Add(1)
	defer q.waiters.Add(-1)
	if waiters > q.maxWaiters {
		return false
	}

	q.metrics.ColdQueueLength.Inc()
	defer q.metrics.ColdQueueLength.Dec()
	select {
	case q.slots <- struct{}{}:
		return true
	case <-time.After(timeout):
		return false
	case <-cancel:
		return false
	}
}

func (q *ColdQueue) release() { <-q.slots }
