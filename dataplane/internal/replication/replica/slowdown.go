package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// A slowdown delays a write before its replica sees it. That is as safe as a delay in the network, so the rules of
// the protocol need not know of it. A write that is rejected here was not looked up, so its response has no epoch and
// proves nothing about earlier attempts (Q4).
//
// Reads are not delayed. Nor is an operation that ends a transaction or a Turn (a brief reservation of keys), because
// others wait for its keys.

// Slowdown measures how far a node's flushes lag its writes. Each level halves the rate at which an executor group logs
// entries for that node. The backlog thus grows until all groups together write as fast as the node flushes, and no
// node needs to know that rate or the number of writers. The write throttle of ZFS works in the same way.
type Slowdown uint8

const (
	// NoSlowdown means that the rate has no limit.
	NoSlowdown Slowdown = 0
	// MaxSlowdown is the last level before MemoryPressure.
	MaxSlowdown Slowdown = 15

	// slowestRate is the rate of an executor group at MaxSlowdown, in bytes per second.
	slowestRate = 2 << 10
	// maxPacerCredit is how much unused time a pacer saves. It covers the time between two ticks.
	maxPacerCredit = 100 * time.Millisecond
	// maxPacerDebt is the longest time for which a large entry delays the next one.
	maxPacerDebt = 500 * time.Millisecond

	// A write that is delayed for longDelay may have lost its pages from the cache, and then blocks the executor for
	// one I/O. A tick admits only maxLongDelayed such writes, so that the next beacon is still on time.
	longDelay      = time.Second
	maxLongDelayed = 16
)

// pacer limits the rate of entries, in bytes per second. The next entry may be logged or sent at nextAt.
type pacer struct{ nextAt Time }

func (p *pacer) isDue(now Time) bool { return now >= p.nextAt }

// charge postpones the next entry by the time that e takes at the rate of the slowdown.
func (p *pacer) charge(now Time, s Slowdown, e *entry.Entry) {
	if s == NoSlowdown {
		return
	}

	rate := slowestRate << (MaxSlowdown - s)
	cost := time.Second * time.Duration(e.Size()) / time.Duration(rate)
	start := max(p.nextAt, now.Add(-maxPacerCredit))
	p.nextAt = min(start.Add(cost), now.Add(maxPacerDebt))
}

// pacing is the state of an executor group's slowed writes.
type pacing struct {
	// Deletions of expired values use their own pacer, so they never wait for clients. A deletion is smaller than the
	// write of its value, so at the same rate the sweep keeps up.
	writes, expiries pacer
	// Large writes use their own pacer too, because each of them would delay small writes for up to maxPacerDebt.
	largeWrites pacer
	delayed     []delayedWrite // in the order of admission
}

// delayedWrite is an operation that its replica has not seen yet.
type delayedWrite struct {
	Operation
	pacer           *pacer
	since, rejectAt Time
}

// isPaced reports whether a slowdown delays the operation. A transaction is delayed at its Prepares, and any other
// write with a turn at its TakeTurn. TryTurn is exempt: it logs nothing, so all delayed ones would pass at once.
func (op *Operation) isPaced() bool {
	if op.Action.IsTwoPhase() {
		return op.Action == Prepare
	}
	hasTurn := op.Turn.ID != noID && op.Action != TakeTurn
	return !hasTurn && !op.onlyReads()
}

// isSlowed reports whether this replica's writes must wait for a pacer. Under MemoryPressure they do not, because the
// replica rejects them at once.
func (r *replica) isSlowed() bool {
	b := r.backpressure()
	return r.role == Serving && b.Slowdown() != NoSlowdown && b&MemoryPressure == 0
}

// pacerOf returns the pacer that an operation waits for, and that its entry is charged to. A large operation that is
// exempt from delays is charged to the pacer of small writes, because those must wait in its place.
// op is nil for an entry that no operation asked for.
func (p *pacing) pacerOf(op *Operation) *pacer {
	if op != nil && op.BodySize() >= LargeValue && op.isPaced() {
		return &p.largeWrites
	}
	return &p.writes
}

// delay queues an operation if it must wait for the pacer, and reports whether it has done so. The last quarter of the
// operation's time is kept for the commit: a write that is logged just before its deadline has an unknown outcome.
func (p *pacing) delay(r *replica, op *Operation) bool {
	now := r.group.now
	if !op.isPaced() || !r.isSlowed() {
		return false
	}
	pacer := p.pacerOf(op)
	sharesPacer := func(w delayedWrite) bool { return w.pacer == pacer }
	if pacer.isDue(now) && !slices.ContainsFunc(p.delayed, sharesPacer) {
		return false
	}
	if op.Action == Put && r.rejection(op) != notRejected {
		return false // a delayed large value would only tie up memory until its rejection
	}

	commitTime := op.Deadline.Sub(now) / 4
	w := delayedWrite{Operation: *op, pacer: pacer, since: now, rejectAt: op.Deadline.Add(-commitTime)}
	p.delayed = slices.Insert(p.delayed, p.placeOf(op), w)
	return true
}

// placeOf returns the index of a new operation in the queue. While a Prepare or a turn waits, its other partitions may
// hold keys that block readers. Such operations therefore take every other place from the front, which starves no one.
func (p *pacing) placeOf(op *Operation) int {
	if !op.takesKeys() {
		return len(p.delayed)
	}

	// Find the end of the last such operation, and leave one ordinary write between it and the new one.
	at := len(p.delayed)
	for at > 0 && !p.delayed[at-1].takesKeys() {
		at--
	}
	return min(at+1, len(p.delayed))
}

// takesKeys reports whether the operation waits to reserve its keys, with a lock or a turn.
func (op *Operation) takesKeys() bool { return op.Action == Prepare || op.Action == TakeTurn }

// releaseDelayed proposes the delayed writes that the pacer allows, and rejects those that have waited too long.
func (g *ExecutorGroup) releaseDelayed() {
	longDelayed := 0
	tryRelease := func(w delayedWrite) (isReleased bool) {
		r := g.replicas[w.Partition]
		isDue := w.pacer.isDue(g.now) || !r.isSlowed()
		if isDue && g.now.Sub(w.since) >= longDelay {
			longDelayed++
			isDue = longDelayed <= maxLongDelayed
		}

		switch {
		case g.fenced:
			g.Propose(g.now, w.Operation) // a fenced group rejects it
		case isDue:
			r.admit(&w.Operation)
		case g.now >= w.rejectAt: // the response has no epoch, because the request ID was not looked up (Q4)
			g.out.Responses = append(g.out.Responses, Response{Tag: w.Tag, Partition: w.Partition, Outcome: Overloaded})
		default:
			return false
		}
		return true
	}

	g.pacing.delayed = slices.DeleteFunc(g.pacing.delayed, tryRelease)
	if len(g.pacing.delayed) == 0 {
		g.pacing.delayed = nil // the array may be large
	}
}

// charge counts a primary's new entry. op is nil if no operation asked for the entry.
func (p *pacing) charge(r *replica, op *Operation, e *entry.Entry) {
	pacer := p.pacerOf(op)
	if e.Kind == entry.Delete && e.Request.IsZero() { // the entry deletes an expired value
		pacer = &p.expiries
	}
	pacer.charge(r.group.now, r.backpressure().Slowdown(), e)
}

// allowsSweep reports whether all nodes of a partition have memory for more deletions of expired values.
func (p *pacing) allowsSweep(r *replica) bool {
	return r.backpressure()&MemoryPressure == 0 && (p.expiries.isDue(r.group.now) || !r.isSlowed())
}
