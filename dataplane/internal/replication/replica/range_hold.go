package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// A list whose keys keep changing needs a moment at which they stand still in all partitions. Entries commit in the order
// of the log, so stopping commits as a backup does would also stop the writers of all other keys. A range hold instead
// makes the operations on its keys wait before they are logged, and reports its point once the entries that were
// logged before it have committed. It is then drained, and the writes of other keys keep flowing (S4).
//
// Every entry that may write a held key waits, including a Prepare and a Finish. The locks on these keys therefore stay
// as the point reports them, and their homes keep the commit records. A second hold at those homes makes the Decides
// wait too, so that it is known which of these transactions had committed at that moment (S3).

// HoldScope describes the entries that a range hold keeps out of the log. It is immutable.
type HoldScope struct {
	Keys    keyrange.Set          // the entries that may write these keys
	Decides []entry.TransactionID // the Decides of these transactions
}

// holdsEntry reports whether an entry is in the scope.
func (s *HoldScope) holdsEntry(e *entry.Entry) bool {
	switch e.Kind {
	case entry.Prepare:
		return s.holdsLock(e.Lock())
	case entry.Decide:
		if slices.Contains(s.Decides, e.Step().ID) {
			return true
		}
	default: // only the writes matter
	}

	for i := range e.WriteCount() {
		if s.Keys.Contains(e.Write(i).Key) {
			return true
		}
	}
	return false
}

func (s *HoldScope) holdsLock(lock *entry.Lock) bool {
	for write := range lock.PendingWrites {
		if s.Keys.Contains(write.Key) {
			return true
		}
	}
	return false
}

// rangeHold is the hold of a list.
type rangeHold struct {
	hold
	*HoldScope
	drainsAt uint64           // the last entry in the scope that was uncommitted when the hold began, or noSequence
	loggedAt entry.LoggedTime // the time of an entry that the hold has logged itself and waits for, or zero
}

// rangeHolds lists the holds of a primary, which may overlap. The nodes that begin them rest in between, so that the
// writers get most of the time.
type rangeHolds []rangeHold

func (holds rangeHolds) holdsKey(key []byte) bool {
	return slices.ContainsFunc(holds, func(h rangeHold) bool { return h.Keys.Contains(key) })
}

func (holds rangeHolds) holdsEntry(e *entry.Entry) bool {
	return slices.ContainsFunc(holds, func(h rangeHold) bool { return h.holdsEntry(e) })
}

// isHeld reports whether an operation could log an entry that a range hold keeps out.
func (r *replica) isHeld(op *Operation) bool {
	holds := r.rangeHolds
	if len(holds) == 0 {
		return false
	}

	switch op.Action {
	case Put, Delete, Touch:
		return holds.holdsKey(op.Key)
	case Finish:
		step := &op.Part.Step
		lock := r.transactions.find(entry.Prepare, step.ID)
		isHeldWrite := func(w entry.Entry) bool { return holds.holdsKey(w.Key) }
		return lock != nil && slices.ContainsFunc(lock.Lock().Writes(step.Branch), isHeldWrite)
	case Decide:
		holdsDecide := func(h rangeHold) bool { return slices.Contains(h.Decides, op.Part.Step.ID) }
		if slices.ContainsFunc(holds, holdsDecide) {
			return true
		}
	case Transact, Prepare:
	default:
		return false
	}

	// A transaction that only checks or reads a held key need not wait.
	writesHeldKey := func(o transaction.Op) bool { return o.Writes() && holds.holdsKey(o.Key) }
	t := op.Transaction
	return slices.ContainsFunc(t.Then, writesHeldKey) || slices.ContainsFunc(t.Else, writesHeldKey)
}

// HoldRange makes a serving primary log no entry in a scope until Resume or the limit. The host must pass each ID to a
// partition at most once, and then calls RangePoint.
func (g *ExecutorGroup) HoldRange(now Time, id uint64, p partition.ID, limit time.Duration, scope *HoldScope) {
	g.advanceClock(now)
	r := g.replicas[p]
	if r == nil || r.role != Serving {
		return
	}

	h := rangeHold{hold: hold{id: id, since: g.now, limit: limit}, HoldScope: scope}
	for _, e := range r.log.between(r.applied, r.log.last().Sequence) {
		if scope.holdsEntry(e) {
			h.drainsAt = e.Sequence
		}
	}

	// One committed entry makes the expiry of all due values final, which the list could not arrange later (S5).
	next := r.state.NextExpiry()
	hasDueValues := (next != entry.Never && next <= r.loggedNow()) || len(r.transactions.locks.expired) > 0
	if hasDueValues && !r.isCommitStalled() {
		noop := &entry.Entry{Kind: entry.Noop}
		r.appendOwnEntry(nil, noop)
		h.drainsAt = noop.Sequence
		h.loggedAt = noop.LoggedAt
	}

	r.wake()
	r.rangeHolds = append(r.rangeHolds, h)
}

// RangePoint is the state of a range hold's scope, which does not change while the hold lasts.
type RangePoint struct {
	Point                      // it has no epoch and no hash, and Now is at most history.Recent.ExpiredUpTo
	Locks     []entry.Step     // the transactions whose locks may change a held key
	Decisions []entry.Decision // the commit records of the held Decides
}

// RangePoint returns the point of a range hold. If the result is HoldDraining, the host asks again once the primary has
// applied the point's sequence.
func (g *ExecutorGroup) RangePoint(id uint64, p partition.ID) (point RangePoint, _ HoldResult) {
	r := g.replicas[p]
	if r == nil || r.role != Serving {
		return point, HoldNotServing
	}
	i := slices.IndexFunc(r.rangeHolds, func(h rangeHold) bool { return h.id == id })
	if i < 0 {
		return point, HoldOver
	}

	h := &r.rangeHolds[i]
	point.Lineage = r.lineage
	point.Position.Sequence = max(r.applied, h.drainsAt)
	if r.applied < h.drainsAt {
		return point, HoldDraining
	}

	point.Now = h.loggedAt
	if len(r.transactions.byID) == 0 {
		return point, Held
	}

	for _, e := range r.state.Unfinished() {
		if e.Kind == entry.Prepare {
			point.Now = min(point.Now, e.LoggedAt)
		}
		switch step := e.Step(); {
		case !h.holdsEntry(e):
		case e.Kind == entry.Prepare:
			point.Locks = append(point.Locks, *step)
		default:
			point.Decisions = append(point.Decisions, entry.Decision{ID: step.ID, Branch: step.Branch})
		}
	}
	return point, Held
}

// endRangeHolds ends the holds that match, and reports whether there were any.
func (r *replica) endRangeHolds(matches func(rangeHold) bool) bool {
	before := len(r.rangeHolds)
	r.rangeHolds = slices.DeleteFunc(r.rangeHolds, matches)
	if len(r.rangeHolds) == before {
		return false
	}
	r.retryQueues()
	return true
}
