package executor

import (
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// step passes one batch to the shards, and carries out their output.
//
// It reads the clock after it took the batch, so every input arrived before that time. While it
// handles the batch, the time falls a little behind the clock. That is safe: a lease begins before
// its beacon is sent, a new primary waits longer for promises to end, and handleOutput checks the
// leases behind answers with a newer time.
func (e *Executor) step(b *batch, tick bool) {
	t := e.Now()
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
}

// tick lets all shards check their timers, and sets their limits.
func (e *Executor) tick(t replica.Time) {
	pressure, limit := e.Host.Backpressure(), e.Host.LearnerLimit()
	e.each(func(shard *replica.Shard) {
		shard.SetBackpressure(t, pressure)
		shard.SetLearnerLogLimit(t, limit)
		shard.Tick(t)
		shard.AllowCatchUp(t, e.Throttle.TakeEntries(shard.CatchUpBacklog()))
	})
	if e.ticks++; e.ticks%ticksPerStatus == 0 {
		e.publishStatus()
	}
}

func (e *Executor) propose(t replica.Time, op *replica.Operation) {
	e.requests.add(op.Tag.(*request))
	e.touch(replica.ShardOf(op.Partition)).Propose(t, *op)
}

// touch returns a shard for an input. The shard's output is handled after this batch.
func (e *Executor) touch(number int) *replica.Shard {
	s := e.shards[number]
	if !s.touched {
		s.touched = true
		e.touched = append(e.touched, s)
	}
	return s.Shard
}

// each calls f with every shard of the executor.
func (e *Executor) each(f func(*replica.Shard)) {
	for i, s := range e.shards {
		if s != nil {
			f(e.touch(i))
		}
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
	var t replica.Time // read once, after the steps that produced the answers (Answer.CheckLease)
	for _, s := range e.touched {
		s.touched = false
		for i := range s.output.Answers {
			if t == 0 {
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
	number, last, records := s.number, s.output.LastRecord, s.output.Records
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
		e.inbox.notify() // the next large write may begin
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
		e.Coordinators.ProposeNotify(change, func() { e.changeNotSent(change) })
	}
	for _, s := range o.SnapshotRequests {
		e.Snapshots.Send(s)
	}
}
