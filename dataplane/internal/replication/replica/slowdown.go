package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Slowdown says how far a node's flushes are behind its writes. Each level halves the rate at which an executor group
// logs entries for that node. So the backlog grows until all groups together write as fast as the node flushes, and no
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
)

// pacer spaces entries by their sizes.
type pacer struct{ nextAt Time }

func (p *pacer) isDue(now Time) bool { return now >= p.nextAt }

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
	// Deletions of expired values have their own pacer, so they never wait for clients. A deletion is smaller than the
	// write of its value, so at the same rate the sweep keeps up.
	writes, expiries pacer
	delayed          []delayedWrite // in the order of arrival
}

// delayedWrite is an operation that its replica has not seen yet. So the delay is as safe as one in the network.
type delayedWrite struct {
	Operation
	rejectAt Time
}

// isPaced reports whether a slowdown delays the operation. An operation that ends a turn or decides a transaction is
// not delayed, because others wait for its keys. Its TakeTurn or its Prepares were delayed instead.
func (op *Operation) isPaced() bool {
	if op.Action.IsTwoPhase() && op.Action != Prepare {
		return false
	}
	hasTurn := op.Turn.ID != noID && op.Turn.Step != TakeTurn
	return !hasTurn && !op.onlyReads()
}

// isSlowed reports whether this replica's writes need the pacer. With MemoryPressure it rejects them at once.
func (r *replica) isSlowed() bool {
	b := r.backpressure()
	return r.role == Serving && b.Slowdown() != NoSlowdown && b&MemoryPressure == 0
}

// delay queues an operation if it must wait for the pacer, and reports whether it has done so. The last quarter of the
// operation's time is kept for the commit: a write that is logged just before its deadline has an unknown outcome.
func (p *pacing) delay(r *replica, op *Operation) bool {
	now := r.group.now
	isNext := len(p.delayed) == 0 && p.writes.isDue(now)
	if isNext || !op.isPaced() || !r.isSlowed() {
		return false
	}
	if op.Action == Put && r.rejection(op) != notRejected {
		return false // a large value would hold the memory of others until its rejection
	}
	p.delayed = append(p.delayed, delayedWrite{Operation: *op, rejectAt: op.Deadline.Add(-op.Deadline.Sub(now) / 4)})
	return true
}

// releaseDelayed proposes the delayed writes that the pacer allows, and rejects those that have waited too long.
func (g *ExecutorGroup) releaseDelayed() {
	g.pacing.delayed = slices.DeleteFunc(g.pacing.delayed, func(w delayedWrite) bool {
		switch r := g.replicas[w.Partition]; {
		case g.fenced:
			g.Propose(g.now, w.Operation)
		case g.pacing.writes.isDue(g.now), !r.isSlowed():
			r.admit(&w.Operation)
		case g.now >= w.rejectAt: // the response has no epoch, because the request ID was not looked up (Q4)
			g.out.Responses = append(g.out.Responses, Response{Tag: w.Tag, Partition: w.Partition, Outcome: Overloaded})
		default:
			return false
		}
		return true
	})
	if len(g.pacing.delayed) == 0 {
		g.pacing.delayed = nil // the array may be large
	}
}

// charge counts a primary's new entry.
func (p *pacing) charge(r *replica, e *entry.Entry) {
	pacer := &p.writes
	if e.Kind == entry.Delete && e.Request.IsZero() {
		pacer = &p.expiries
	}
	pacer.charge(r.group.now, r.backpressure().Slowdown(), e)
}

// allowsSweep reports whether all nodes of a partition have memory for more deletions of expired values.
func (p *pacing) allowsSweep(r *replica) bool {
	return r.backpressure()&MemoryPressure == 0 && (p.expiries.isDue(r.group.now) || !r.isSlowed())
}
