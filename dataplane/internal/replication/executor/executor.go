// Package executor drives the replicas of a data node. A node has a few executors, which divide its
// executor groups among them. Each executor has one goroutine, which passes all inputs to the executor's groups,
// and carries out their output. Package dataplane creates the executors.
//
// The package decides nothing about the replication protocol: that is the work of package replica.
package executor

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// TickInterval is the time between two ticks while a replica has work.
const TickInterval = 25 * time.Millisecond

// Config contains the parts of a node that an executor uses. The executor calls them on its own
// goroutine, so their methods must not block.
type Config struct {
	// InboxBytes limits the size of the operations that are accepted but not yet completed. The same limit applies
	// separately to waiting messages and to waiting beacons.
	InboxBytes int64
	Now        func() replica.Time
	Metrics    *metrics.Counters
	Links      *peer.Links
	Published  Published
	ColdQueues ColdQueues

	Host         Host
	Workers      Workers
	WAL          WAL
	Coordinators Coordinators
	Snapshots    SnapshotSender
	Throttle     Throttle
}

// Host is the node that an executor runs in.
type Host interface {
	// Fenced returns why the node must not send messages, or nil.
	Fenced() error
	// Backpressure returns which resources the node is short of.
	Backpressure() replica.Backpressure
	// LearnerLimit returns how many bytes of its log a primary may keep for one learner alone, or
	// replica.Unlimited.
	LearnerLimit() int
	// Report counts and logs an observation of a replica.
	Report(replica.Observation)
	// Recover starts the recovery of a transaction whose lock or commit record has remained for too long (X9).
	Recover(replica.Overdue)
}

// Workers start the goroutines that may wait for the disk. Any goroutine may call Go.
type Workers interface {
	Go(func())
}

// WAL is the write-ahead log that all partitions of a node share.
type WAL interface {
	// Append appends records in their order, and calls done when the records are synced.
	Append(records []entry.Record, done func())
}

// Coordinators decide the changes that primaries propose.
type Coordinators interface {
	// ProposeNotify sends a change. It calls dropped if the change was never sent, and will not be.
	ProposeNotify(change partition.Change, dropped func())
}

// SnapshotSender sends snapshots to learners.
type SnapshotSender interface {
	Send(replica.SnapshotRequest)
}

// Throttle limits the old entries that a node sends to the incoming replicas of moves.
type Throttle interface {
	// TakeEntries returns how many of the given bytes the node may send now, or replica.Unlimited.
	TakeEntries(bytes int) int
}

// Executor owns the replicas of some executor groups. Its goroutine takes all waiting inputs, passes them to
// the groups, and then carries out their output. As a result, all inputs that arrived in the
// meantime share one write to the WAL, and one frame to each node.
type Executor struct {
	Config
	stopped  chan struct{} // Run closes this channel when it returns
	inbox    *inbox
	outbox   *outbox
	groups   []*ownedGroup
	byNumber [replica.ExecutorGroups]*ownedGroup // the groups of other executors are nil

	held      atomic.Int64  // bytes of operations that are accepted and not completed
	heldCold  atomic.Int64  // the part of held that waits for the disk
	unsynced  atomic.Int64  // bytes of entries that wait for the WAL
	completed atomic.Uint64 // the number of operations that the replicas have responded to
	busySince atomic.Int64  // the replica.Time at which the running step began, or replica.NoTime
	status    atomic.Pointer[Status]
	stamp     atomic.Pointer[partition.Stamp] // the stamp of the replicas' map; nil before the first map

	// Only the executor's goroutine uses the fields below.
	requests  requestList // the operations that the replicas are handling
	large     largeWrites
	touched   []*ownedGroup // the groups that received an input in this batch
	copied    int64         // bytes of stored values that the replicas copied in this batch
	ticks     int           // the number of ticks so far
	tickTimer *time.Timer   // the timer for tickAt
	tickAt    replica.Time  // when the next tick is due
}

// ownedGroup is a group of this executor, with the group's latest output.
type ownedGroup struct {
	*replica.ExecutorGroup
	number  int
	output  replica.Output
	touched bool // the group is in Executor.touched
}

// New returns an executor without groups.
func New(c Config) *Executor {
	e := &Executor{
		Config:    c,
		stopped:   make(chan struct{}),
		inbox:     newInbox(c.InboxBytes),
		outbox:    newOutbox(&c),
		tickTimer: time.NewTimer(TickInterval),
	}
	e.requests.init()
	e.status.Store(&Status{})
	return e
}

// AddGroup gives a group to the executor. It must be called before Run.
func (e *Executor) AddGroup(number int, group *replica.ExecutorGroup) {
	e.byNumber[number] = &ownedGroup{ExecutorGroup: group, number: number}
	e.groups = append(e.groups, e.byNumber[number])
}

// Load adds a replica that storage recovered. It must be called before Run.
func (e *Executor) Load(c replica.Copy) { e.byNumber[replica.ExecutorGroupOf(c.Partition)].Load(c) }

// Run handles inputs until stop is closed. Then Run ends all waiting operations.
func (e *Executor) Run(stop <-chan struct{}) {
	defer close(e.stopped)
	defer e.tickTimer.Stop()

	var b batch
	for {
		isTickDue := false
		select {
		case <-stop:
			e.shutDown(b)
			return
		case <-e.tickTimer.C:
			isTickDue = true
		case <-e.inbox.wake:
			runtime.Gosched() // goroutines that are about to add inputs go first, so batches get larger
		}

		b = e.inbox.take(b)
		e.step(&b, isTickDue)
	}
}

// shutDown runs the pending events, because other goroutines are waiting for their results. It rejects the
// operations that no replica has received, and abandons the operations that the replicas have not completed.
func (e *Executor) shutDown(b batch) {
	e.inbox.close()
	b = e.inbox.take(b)
	now := e.Now()
	for _, f := range b.events {
		f(now)
	}

	for _, list := range [][]replica.Operation{e.large.waiting, b.operations} {
		for i := range list {
			list[i].Tag.(*request).rejectClosing(&list[i])
		}
	}
	e.requests.drain((*request).abandon)
}

// step passes one batch to the executor groups, and carries out their output.
//
// It reads the clock after it took the batch, so every input arrived before that time. While step
// handles the batch, that reading falls a little behind the clock. The lag is safe: a lease begins
// before its beacon is sent, a new primary waits longer for promises to expire, and handleOutput checks
// the leases behind responses with a newer time.
func (e *Executor) step(b *batch, isTickDue bool) {
	now := e.Now()
	e.busySince.Store(int64(now))
	defer e.busySince.Store(int64(replica.NoTime))
	e.Metrics.ExecutorSteps.Inc()
	e.copied = 0

	for _, f := range b.events {
		f(now)
	}
	e.stepMessages(now, b.beacons.list)
	e.stepMessages(now, b.messages.list)
	for _, s := range b.synced {
		e.touch(s.group).Synced(now, s.after, s.upTo)
	}

	if isTickDue { // reject the large writes that have waited too long, before proposeAll can begin them
		for _, op := range e.large.removeLate(now) {
			e.shed(&op)
		}
	}
	e.proposeAll(now, b.operations)

	if isTickDue {
		e.tick(now)
	}
	e.handleOutput()
	e.scheduleTick(now, isTickDue)
}

func (e *Executor) stepMessages(now replica.Time, messages []peer.Message) {
	for i := range messages {
		if m := &messages[i]; e.admitMessage(&m.Message) {
			e.touch(m.Group).Step(now, m.From, &m.Message)
		}
	}
}

// proposeAll proposes the waiting large writes that fit now, and then the new operations. New large writes that do
// not fit are queued.
func (e *Executor) proposeAll(now replica.Time, operations []replica.Operation) {
	for {
		op, ok := e.large.dequeue(now)
		if !ok {
			break
		}
		e.propose(now, &op)
	}

	for i := range operations {
		if op := &operations[i]; e.large.admit(now, op) {
			e.propose(now, op)
		}
	}
}

// scheduleTick sets the time of the next tick after a batch. It skips the ticks for which no group has work, because
// each wake-up of the process takes some 100 µs of CPU time, and idle groups need only four ticks a second. ticked
// means that the timer has fired. Otherwise it is still running, and may only be brought forward.
func (e *Executor) scheduleTick(now replica.Time, ticked bool) {
	soonest := now.Add(TickInterval)
	if !ticked && e.tickAt <= soonest {
		return // no work could bring the tick forward
	}

	next := max(e.nextWork(soonest), soonest)
	if ticked || next < e.tickAt {
		e.tickAt = next
		e.tickTimer.Reset(next.Sub(e.Now())) // a delay from the start of the batch would add its duration
		for _, g := range e.groups {
			g.PlanTick(next)
		}
	}

	if ticked {
		isGoingIdle := next > soonest
		e.countTick(isGoingIdle)
	}
}

// countTick publishes the status at every ticksPerStatus-th tick. It also does so before an idle period, during which
// the status would otherwise stay out of date.
func (e *Executor) countTick(isGoingIdle bool) {
	e.ticks++
	if isGoingIdle || e.ticks%ticksPerStatus == 0 {
		e.PublishStatus()
	}
}

// nextWork returns when a group or a waiting large write next needs a tick.
func (e *Executor) nextWork(soonest replica.Time) replica.Time {
	if len(e.large.waiting) > 0 {
		return soonest // no input marks the end of a reservation
	}

	next := e.groups[0].NextTick()
	for _, g := range e.groups[1:] {
		next = min(next, g.NextTick())
	}
	return next
}

// tick lets all executor groups check their timers, and sets their limits.
func (e *Executor) tick(now replica.Time) {
	pressure := e.Host.Backpressure()
	limit := e.Host.LearnerLimit()
	e.touchEach(func(group *replica.ExecutorGroup) {
		group.SetBackpressure(now, pressure)
		group.SetLearnerLogLimit(now, limit)
		group.Tick(now)

		allowance := e.Throttle.TakeEntries(group.CatchUpBacklog())
		group.AllowCatchUp(now, allowance)
	})
}

// propose passes an operation to its replica, and tracks the request until the response.
func (e *Executor) propose(now replica.Time, op *replica.Operation) {
	r := op.Tag.(*request)
	e.requests.add(r)
	group := e.touch(replica.ExecutorGroupOf(op.Partition))
	group.Propose(now, *op)

	// A large write that waits for a lock gives up its reservation, because the transaction that holds the lock may
	// need the room for its next large part.
	if r.reservation != nil && group.WaitsForLock(op) {
		e.large.release(now, r.reservation)
	}
}

// touch returns an executor group for an input. The group's output is handled after this batch.
func (e *Executor) touch(number int) *replica.ExecutorGroup {
	g := e.byNumber[number]
	if !g.touched {
		g.touched = true
		e.touched = append(e.touched, g)
	}
	return g.ExecutorGroup
}

// touchEach calls f with every group of the executor.
func (e *Executor) touchEach(f func(*replica.ExecutorGroup)) {
	for _, g := range e.groups {
		f(e.touch(g.number))
	}
}
