// Package executor drives the replicas of a data node. A node has a few executors, which divide its
// shards among them. Each executor has one goroutine, which passes all inputs to the executor's shards,
// and carries out their output. Package dataplane creates the executors.
//
// The package decides nothing about the replication protocol: that is the work of package replica.
package executor

import (
	"runtime"
	"sync"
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

// Config has the parts of a node that an executor uses. The executor calls the parts on its own
// goroutine, so their methods must not block.
type Config struct {
	// InboxBytes limits the operations that are accepted and not answered yet. Waiting messages and
	// waiting beacons each have a limit of the same size.
	InboxBytes int64
	Now        func() replica.Time
	Metrics    *metrics.Counters
	Links      *peer.Links
	Published  Published

	Host         Host
	Workers      Workers
	Log          Log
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
	Report(replica.Finding)
}

// Workers start the goroutines that may wait for the disk. Any goroutine may call Go.
type Workers interface {
	Go(func())
}

// Log is the log that all partitions of a node share.
type Log interface {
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

// Executor owns the replicas of some shards. Its goroutine takes all waiting inputs, passes them to
// the shards, and then carries out the output of these shards. So all inputs that arrived in the
// meantime share one write to the log, and one frame to each node.
type Executor struct {
	Config
	inbox    *inbox
	outbox   *outbox
	shards   []*ownedShard
	byNumber [replica.Shards]*ownedShard // the shards of other executors are nil

	held     atomic.Int64 // bytes of operations that are accepted and not answered
	answered atomic.Uint64
	stepAt   atomic.Int64 // the replica.Time at which the running step began; replica.NoTime between steps
	status   atomic.Pointer[Status]
	stamp    atomic.Pointer[partition.Stamp] // the stamp of the replicas' map; nil before the first map

	// Only the executor's goroutine uses the fields below.
	requests requestList
	large    largeWrites
	touched  []*ownedShard // these shards had an input in this batch
	ticks    int
	ticker   *time.Timer // ticker fires at tickAt
	tickAt   replica.Time
}

// ownedShard is a shard of this executor, with the shard's latest output.
type ownedShard struct {
	*replica.Shard
	number  int
	output  replica.Output
	touched bool
}

// New returns an executor without shards.
func New(c Config) *Executor {
	e := &Executor{Config: c, inbox: newInbox(c.InboxBytes), outbox: newOutbox(&c), ticker: time.NewTimer(TickInterval)}
	e.requests.init()
	e.status.Store(&Status{})
	return e
}

// AddShard gives a shard to the executor. It must be called before Run.
func (e *Executor) AddShard(number int, shard *replica.Shard) {
	e.byNumber[number] = &ownedShard{Shard: shard, number: number}
	e.shards = append(e.shards, e.byNumber[number])
}

// Load adds a replica that storage recovered. It must be called before Run.
func (e *Executor) Load(c replica.Copy) { e.byNumber[replica.ShardOf(c.Partition)].Load(c) }

// Run handles inputs until stop is closed. Then Run ends all waiting operations.
func (e *Executor) Run(stop <-chan struct{}) {
	defer e.ticker.Stop()
	var b batch
	for {
		tick := false
		select {
		case <-stop:
			e.shutDown(b)
			return
		case <-e.ticker.C:
			tick = true
		case <-e.inbox.wake:
			runtime.Gosched() // goroutines that are about to add inputs go first, so batches get larger
		}
		b = e.inbox.take(b)
		e.step(&b, tick)
	}
}

// shutDown runs the events that wait, because other goroutines wait for their results. It rejects the
// operations that no replica has got, and abandons the operations that the replicas have not answered.
func (e *Executor) shutDown(b batch) {
	e.inbox.close()
	b = e.inbox.take(b)
	t := e.Now()
	for _, f := range b.events {
		f(t)
	}
	for _, list := range [][]replica.Operation{e.large.waiting, b.operations} {
		for i := range list {
			list[i].Tag.(*request).reject(&list[i])
		}
	}
	e.requests.drain((*request).abandon)
}

// step passes one batch to the shards, and carries out their output.
//
// It reads the clock after it took the batch, so every input arrived before that time. While step
// handles the batch, that reading falls a little behind the clock. The lag is safe: a lease begins
// before its beacon is sent, a new primary waits longer for promises to end, and handleOutput checks
// the leases behind answers with a newer time.
func (e *Executor) step(b *batch, tick bool) {
	t := e.Now()
	e.stepAt.Store(int64(t))
	defer e.stepAt.Store(int64(replica.NoTime))
	e.Metrics.ExecutorSteps.Inc()
	for _, f := range b.events {
		f(t)
	}
	for _, list := range [][]peer.Message{b.beacons.list, b.messages.list} {
		for i := range list {
			m := &list[i]
			e.touch(m.Shard).Step(t, m.From, &m.Message)
		}
	}
	for _, s := range b.synced {
		e.touch(s.shard).Synced(t, s.after, s.upTo)
	}
	for op, ok := e.large.next(t); ok; op, ok = e.large.next(t) {
		e.propose(t, &op)
	}
	for i := range b.operations {
		if op := &b.operations[i]; e.large.admit(t, op) {
			e.propose(t, op)
		}
	}
	if tick {
		e.tick(t)
	}
	e.handleOutput()
	e.scheduleTick(t, tick)
}

// scheduleTick sets the time of the next tick after a batch. Idle shards need four ticks a second, and each
// wake-up of the process takes some 100 µs of CPU time.
func (e *Executor) scheduleTick(t replica.Time, ticked bool) {
	soonest := t.Add(TickInterval)
	if !ticked && e.tickAt <= soonest {
		return
	}
	next := e.shards[0].NextTick()
	for _, s := range e.shards[1:] {
		next = min(next, s.NextTick())
	}
	if next = max(next, soonest); ticked || next < e.tickAt {
		e.tickAt = next
		e.ticker.Reset(next.Sub(e.Now())) // a delay from t would add the duration of the batch
	}
	if !ticked {
		return
	}
	e.ticks++
	if e.ticks%ticksPerStatus == 0 || next > soonest {
		e.PublishStatus()
	}
}

// tick lets all shards check their timers, and sets their limits.
func (e *Executor) tick(t replica.Time) {
	pressure := e.Host.Backpressure()
	limit := e.Host.LearnerLimit()
	e.each(func(shard *replica.Shard) {
		shard.SetBackpressure(t, pressure)
		shard.SetLearnerLogLimit(t, limit)
		shard.Tick(t)
		shard.AllowCatchUp(t, e.Throttle.TakeEntries(shard.CatchUpBacklog()))
	})
}

func (e *Executor) propose(t replica.Time, op *replica.Operation) {
	e.requests.add(op.Tag.(*request))
	e.touch(replica.ShardOf(op.Partition)).Propose(t, *op)
}

// touch returns a shard for an input. The shard's output is handled after this batch.
func (e *Executor) touch(number int) *replica.Shard {
	s := e.byNumber[number]
	if !s.touched {
		s.touched = true
		e.touched = append(e.touched, s)
	}
	return s.Shard
}

// each calls f with every shard of the executor.
func (e *Executor) each(f func(*replica.Shard)) {
	for _, s := range e.shards {
		f(e.touch(s.number))
	}
}

// handleOutput carries out the output of the touched shards: first records, then messages, then
// answers, then the rest.
func (e *Executor) handleOutput() {
	for _, s := range e.touched {
		s.TakeOutput(&s.output)
		if len(s.output.Records) > 0 {
			e.write(s)
		}
		e.outbox.add(s.number, s.output.Messages)
	}
	e.outbox.flush()
	t := replica.NoTime // the clock is read at most once, after the steps that produced the answers (Answer.CheckLease)
	for _, s := range e.touched {
		s.touched = false
		for i := range s.output.Answers {
			if t == replica.NoTime && s.output.Answers[i].Leased {
				t = e.Now()
			}
			e.answer(t, &s.output.Answers[i])
		}
		e.answered.Add(uint64(len(s.output.Answers)))
		e.passOn(&s.output)
		clear(s.output.Messages)
		clear(s.output.Answers)
	}
	e.touched = e.touched[:0]
}

// write appends a shard's records to the log. The log reads the slice until the records are synced,
// so the shard gets another slice for its next records.
func (e *Executor) write(s *ownedShard) {
	number := s.number
	last := s.output.LastRecord
	records := s.output.Records
	before := last - uint64(len(records))
	s.output.Records = nil
	if spare, ok := recordsPool.Get().(*[]entry.Record); ok {
		s.output.Records = *spare
	}
	e.Metrics.Records.Add(float64(len(records)))
	e.Log.Append(records, func() {
		e.inbox.addSynced(number, before, last)
		records = emptied(records)
		recordsPool.Put(&records)
	})
}

// recordsPool has empty slices of records.
var recordsPool sync.Pool

func (e *Executor) answer(t replica.Time, a *replica.Answer) {
	r := a.Tag.(*request)
	e.requests.remove(r)
	if r.reserved > 0 {
		e.large.release(r)
		e.inbox.signal() // the next large write may begin
	}
	e.held.Add(-r.size)
	switch a.Outcome {
	case replica.Overloaded:
		e.Metrics.OperationsRefused[metrics.RefusedByMemory].Inc()
	case replica.DiskFull:
		e.Metrics.OperationsRefused[metrics.RefusedByDisk].Inc()
	default:
	}
	r.answer(a.CheckLease(t))
}

// passOn passes findings, proposals and snapshot requests to the node.
func (e *Executor) passOn(o *replica.Output) {
	for _, f := range o.Findings {
		e.Host.Report(f)
	}
	for _, change := range o.Changes {
		e.Coordinators.ProposeNotify(change, func() { // no coordinator has received the proposal (C1)
			e.tell(change.Partition, func(shard *replica.Shard, t replica.Time) { shard.ChangeNotSent(t, change) })
		})
	}
	for _, s := range o.SnapshotRequests {
		e.Snapshots.Send(s)
	}
}
