package replica

import (
	"slices"
)

// Ticks end the operations whose deadline has passed. Senders retry on the strength of TimedOut, so a write that
// waits for its own entry gets Unknown instead. That entry may still commit, and a retry could otherwise apply the
// write twice (Q4).

func (p *primary) hasWaitingOperations() bool {
	return len(p.queue)+len(p.lockQueue.operations)+len(p.waiters)+len(p.leaseWaiters) > 0
}

// timeOutOperations ends the turns that have expired, and responds to the operations whose deadline has passed.
func (r *replica) timeOutOperations() {
	// Usually nothing is waiting. Without this shortcut, the loops below took 4 % of the instructions of a PUT.
	if !r.hasWaitingOperations() && len(r.turns) == 0 {
		return
	}

	now := r.group.now
	hasTurnExpired := r.turns.expire(now)
	if hasTurnExpired || r.transactions.locks.hasFreed || r.lockQueue.hasTimedOut(now) {
		r.retryLockQueue()
	}

	r.queue = slices.DeleteFunc(r.queue, func(op Operation) bool {
		if now < op.Deadline {
			return false
		}
		r.respond(Response{Tag: op.Tag, Outcome: TimedOut})
		return true
	})
	r.waiters = r.timeOutWaiters(r.waiters)
	r.leaseWaiters = r.timeOutWaiters(r.leaseWaiters)
}

// timeOutWaiters responds to the waiters whose deadline has passed, and returns the others. A logged write may still
// commit, so its outcome is unknown.
func (r *replica) timeOutWaiters(waiters []waiter) []waiter {
	return slices.DeleteFunc(waiters, func(w waiter) bool {
		if r.group.now < w.deadline {
			return false
		}
		outcome := Unknown
		if !w.hasLoggedEntry() {
			outcome = TimedOut
		}
		r.respond(Response{Tag: w.tag, Outcome: outcome})
		return true
	})
}
