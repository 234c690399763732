package replica

import "slices"

// tick runs everything of one replica that depends on time.
func (r *replica) tick() {
	switch r.role {
	case Waiting:
		r.maybeBecomePrimary()
	case Comparing:
		r.compareLogs()
		r.maybeProposeChange()
	case Committing, Serving:
		r.unblockCommits()
		r.checkProgress()
		r.awaitLearners()
		r.recallGrants()
		r.maybeProposeChange()
		if r.role == Serving {
			r.checkHashes()
		}
	case Idle:
		r.tryRelease()
		r.tryDrop()
	case Secondary, Learner:
		r.tryRelease()
		r.tickAck()
		r.tellCorrupt()
	}
	r.trim(r.flushed) // a learner may no longer need the entries that were kept for it
	r.timeOutOperations()
}

// timeOutOperations answers the operations whose deadline has passed. A logged write may still
// commit, so its outcome is unknown.
func (r *replica) timeOutOperations() {
	now := r.g.now
	r.queue = slices.DeleteFunc(r.queue, func(op Operation) bool {
		if now < op.Deadline {
			return false
		}
		r.answer(Answer{Tag: op.Tag, Outcome: TimedOut})
		return true
	})
	timedOut := func(w waiter) bool {
		if now < w.deadline {
			return false
		}
		out := Unknown
		if w.verdict != nil {
			out = TimedOut
		}
		r.answer(Answer{Tag: w.tag, Outcome: out})
		return true
	}
	r.waiters = slices.DeleteFunc(r.waiters, timedOut)
	r.leaseWaiters = slices.DeleteFunc(r.leaseWaiters, timedOut)
}
