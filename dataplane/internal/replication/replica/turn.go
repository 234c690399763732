package replica

import (
	"maps"
	"time"
)

// A node that reads keys, computes new values and writes them back must retry if the keys have changed, so a stream of
// plain writes could starve it. A turn makes the other writes of these keys wait meanwhile (W7).
//
// No guarantee depends on a turn. It is only in the primary's memory, and may end at any time, so the write must still
// check its keys. It ends after MaxTurn, or a dead node would block the keys. Turns and locks wait in one queue, so the
// order that prevents deadlocks among locks covers turns too (X10).

// MaxTurn is how long a turn lasts if its node does not end it.
const MaxTurn = time.Second

// Turn lets a node read keys, compute and write them back, while other writes of these keys wait. An operation
// may write the keys of the turn whose ID it carries.
type Turn struct {
	ID   uint64 // a random number other than zero
	Ends bool   // the turn ends when the primary evaluates this operation
}

// turnTable maps keys to their current turns.
type turnTable map[string]heldTurn

type heldTurn struct {
	id    uint64
	until Time
}

// blocks reports whether the operation must wait for the turn of another node.
func (t turnTable) blocks(op *Operation) bool {
	if len(t) == 0 || op.onlyReads() {
		return false
	}
	for key := range op.keys {
		if held, ok := t[string(key)]; ok && held.id != op.Turn.ID {
			return true
		}
	}
	return false
}

// isHeldBy reports whether the operation's turn is the current one.
func (t turnTable) isHeldBy(op *Operation) bool {
	for key := range op.keys {
		if held, ok := t[string(key)]; ok && held.id == op.Turn.ID {
			return true
		}
	}
	return false
}

// expire ends the turns whose time is over, and reports whether there were any.
func (t turnTable) expire(now Time) bool {
	before := len(t)
	maps.DeleteFunc(t, func(_ string, held heldTurn) bool { return now >= held.until })
	return len(t) < before
}

// onlyReads reports whether the operation neither writes nor asks for a turn.
func (op *Operation) onlyReads() bool {
	if op.Action == Transact {
		return op.Transaction.IsReadOnly()
	}
	return op.Action == Get || op.Action == Inspect || op.Action == CancelTurn
}

// takeTurn begins a turn if the keys are free and no earlier operation waits for them. Otherwise TakeTurn waits and
// TryTurn is rejected.
func (r *replica) takeTurn(op *Operation) {
	until := r.group.now.Add(MaxTurn)
	isNext := r.mayAcquireKeys(op)
	acceptsWrites := r.role >= Serving && !r.isBelowMinInSync()
	switch {
	case op.Action == TakeTurn && !isNext:
		r.queueForLock(op)
	case op.Action == TakeTurn:
		r.grantTurn(op, min(until, op.Deadline)) // it may have waited, and its sender gives up at the deadline
	case isNext && acceptsWrites: // a TryTurn whose write would not have to wait
		r.grantTurn(op, until)
	default:
		r.respond(Response{Tag: op.Tag, Outcome: Aborted})
	}
}

// grantTurn reserves the operation's keys for its turn, and responds.
func (r *replica) grantTurn(op *Operation, until Time) {
	if r.turns == nil {
		r.turns = turnTable{}
	}
	for key := range op.keys {
		r.turns[string(key)] = heldTurn{id: op.Turn.ID, until: until}
	}
	r.respond(Response{Tag: op.Tag, Outcome: Decided})
}

// cancelTurn ends a turn, or the wait for it, because a turn that began afterwards would block its keys until it
// expired. If the cancellation is late and the sender waits for the turn again, TimedOut makes it retry.
func (r *replica) cancelTurn(op *Operation) {
	r.endTurn(op)
	r.rejectWaiting(TimedOut, func(w Operation) bool { return w.Action == TakeTurn && w.Turn.ID == op.Turn.ID })
	r.respond(Response{Tag: op.Tag, Outcome: Decided})
}

// endTurn ends the operation's turn. The waiting operations are retried after this one.
func (r *replica) endTurn(op *Operation) {
	for key := range op.keys {
		if r.turns[string(key)].id == op.Turn.ID {
			delete(r.turns, string(key))
			r.transactions.locks.hasFreed = true
		}
	}
}
