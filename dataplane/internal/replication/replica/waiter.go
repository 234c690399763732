package replica

import (
	"slices"
)

// An operation that has logged an entry, or whose verdict relies on one, gets its result only after that entry is
// committed and applied (W3, W5). Until then it is a waiter. Each waiter is removed when it gets its response, so no
// operation gets two.

// maxReusedWaiters is the size of the largest array of waiters that a replica keeps for its next writes.
const maxReusedWaiters = 4

// waiter is an operation whose response waits until the log is committed up to sequence.
type waiter struct {
	sequence uint64
	tag      any
	deadline Time
	verdict  *Response // the response if nothing was logged (W5), or nil if the operation logged the entry at sequence
}

// hasLoggedEntry reports whether the operation waits for its own entry, rather than for one that it has only read.
func (w *waiter) hasLoggedEntry() bool { return w.verdict == nil }

// addWaiter keeps the waiters sorted by sequence. A new waiter is nearly always the last.
func (r *replica) addWaiter(w waiter) {
	at := len(r.waiters)
	for at > 0 && r.waiters[at-1].sequence > w.sequence {
		at--
	}
	r.waiters = slices.Insert(r.waiters, at, w)
}

// respondToWaiters responds to the operations that waited for entries up to sequence.
func (r *replica) respondToWaiters(sequence uint64) {
	n := 0
	for n < len(r.waiters) && r.waiters[n].sequence <= sequence {
		n++
	}
	done := r.waiters[:n]
	r.waiters = r.waiters[n:]

	for _, w := range done {
		if !w.hasLoggedEntry() {
			r.respondUnderLease(w)
			continue
		}
		r.respondCommitted(w.tag, r.log.at(w.sequence).Result())
	}

	clear(done) // the tags are freed, although the array may stay
	if len(r.waiters) == 0 {
		r.waiters = nil
		if cap(done) <= maxReusedWaiters {
			r.waiters = done[:0]
		}
	}
}
