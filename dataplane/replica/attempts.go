package replica

import "github.com/holdfast-io/holdfast/dataplane/entry"

// maxRequestsInDoubt is how many requests in doubt a primary remembers. With more it proposes a higher epoch,
// which ends all their attempts.
const maxRequestsInDoubt = 10_000

// isEndedAttempt records the operation's attempt, and reports whether a later attempt of its request has
// arrived in this epoch. Then it must not be logged: the later one may have been answered with "not
// applied" (Q4).
func (r *replica) isEndedAttempt(op *Operation) bool {
	latest := r.attempts[op.Request]
	if op.Attempt > latest {
		if r.attempts == nil {
			r.attempts = map[entry.RequestID]int{}
		}
		r.attempts[op.Request] = op.Attempt
	}
	return op.Attempt < latest
}
