package replica

import (
	"slices"
)

// An operation that conflicts with a lock waits until the lock ends, or it could see half of a transaction (X3). A
// waiting operation has logged nothing, so the order of the queue affects only fairness.

// lockQueue holds a primary's operations that are waiting for locks or turns, in order of arrival. A Turn reserves keys
// like a lock, but only briefly and in memory.
type lockQueue struct {
	operations []Operation
	keys       map[string]int // how often each key occurs in these operations
}

func (q *lockQueue) add(op *Operation) {
	if q.keys == nil {
		q.keys = map[string]int{}
	}
	q.operations = append(q.operations, *op)
	for key := range op.keys {
		q.keys[string(key)]++
	}
}

func (q *lockQueue) hasKey(key []byte) bool { return q.keys[string(key)] > 0 }

// take empties the queue, and returns its operations.
func (q *lockQueue) take() []Operation {
	operations := q.operations
	*q = lockQueue{}
	return operations
}

func (q *lockQueue) hasTimedOut(now Time) bool {
	return slices.ContainsFunc(q.operations, func(op Operation) bool { return now >= op.Deadline })
}

// isBlocked reports whether an operation must wait for a lock or a turn.
func (r *replica) isBlocked(op *Operation) bool {
	return r.transactions.locks.blocks(op) || r.turns.blocks(op)
}

// mayAcquireKeys reports whether an operation may acquire its keys. It must not be blocked, and it may overtake waiting
// operations only if it holds the turn.
func (r *replica) mayAcquireKeys(op *Operation) bool {
	if r.isBlocked(op) {
		return false
	}
	wouldOvertake := hasKeyOf(r.lockQueue.keys, op)
	return !wouldOvertake || r.turns.isHeldBy(op)
}

// queueForLock queues an operation until a lock or a turn ends. The first call also sets the time after which
// retryLockQueue prefers other operations.
func (r *replica) queueForLock(op *Operation) {
	if op.lateAt == NoTime {
		op.lateAt = r.group.now.Add(op.Deadline.Sub(r.group.now) / 2)
	}
	r.lockQueue.add(op)
}

// queueIfBlocked queues an operation if it is blocked, and reports whether it has done so (X3). Otherwise the operation
// is about to be evaluated, which is the moment at which Turn.Ends takes effect.
func (r *replica) queueIfBlocked(op *Operation) bool {
	isBlocked := r.isBlocked(op)
	if isBlocked {
		r.queueForLock(op)
	} else if op.Turn.Ends {
		r.endTurn(op)
	}
	return isBlocked
}

// rejectWaiting responds with an outcome to the waiting operations that match, and removes them from the queue.
func (r *replica) rejectWaiting(outcome Outcome, matches func(Operation) bool) {
	if !slices.ContainsFunc(r.lockQueue.operations, matches) {
		return
	}

	for _, op := range r.lockQueue.take() {
		if matches(op) {
			r.respond(Response{Tag: op.Tag, Outcome: outcome})
		} else {
			r.lockQueue.add(&op)
		}
	}
	r.transactions.locks.hasFreed = true // others may have waited only behind a rejected operation
}

// retryLockQueue retries the operations that are waiting for locks. Those that can run without locking go first,
// because they delay no other operation. Those that have waited for half of their time go last. Otherwise a long queue
// would give its keys only to transactions that time out before they commit (X10).
func (r *replica) retryLockQueue() {
	r.transactions.locks.hasFreed = false

	waiting := r.lockQueue.take()
	contending := waiting[:0]
	for _, op := range waiting {
		if op.takesKeys() || r.isBlocked(&op) {
			contending = append(contending, op)
		} else {
			r.propose(op)
		}
	}

	var late []Operation
	for _, op := range contending {
		if r.group.now >= op.lateAt {
			late = append(late, op)
		} else {
			r.propose(op)
		}
	}
	for _, op := range late {
		r.propose(op)
	}
}
