package routing

import "github.com/holdfast-io/holdfast/dataplane/replica"

// Answered takes the answer to the attempt in flight. The node that gave the answer has
// checked its lease (replica.Answer.CheckLease). Answered ignores answers to attempts that
// have ended.
func (r *Request) Answered(now replica.Time, a replica.Answer) {
	if r.finished || !r.last.inFlight {
		return
	}
	r.last.inFlight = false
	if c := a.Configuration; c != nil && c.ID == r.partition && (r.newerConf == nil || c.Epoch > r.newerConf.Epoch) {
		r.newerConf = c
	}
	switch a.Outcome {
	case replica.Done:
		r.handleDone(now, a)
	case replica.Found, replica.NotFound:
		switch {
		case !r.isWrite():
			r.finishAnswered(a)
		case r.action == replica.Touch && a.Outcome == replica.NotFound:
			r.handleUnlogged(now, a)
		default: // the answer does not match the request
			r.retryLater(now, WrongPrimary)
		}
	case replica.PreconditionFailed, replica.InProgress, replica.KeyReused, replica.Decided:
		r.handleUnlogged(now, a)
	case replica.Overloaded, replica.DiskFull:
		// There is no retry here: the waiting request would hold its value in memory, which
		// is what the nodes are short of. The client gets the answer and may try again.
		r.handleUnlogged(now, a)
	case replica.NotPrimary:
		r.retryLater(now, WrongPrimary)
	case replica.TimedOut:
		r.retryLater(now, NotReady)
	case replica.LeaseExpired:
		r.retryLater(now, LeaseLost)
	case replica.StorageFailed:
		r.retryLater(now, ReplicaFailed)
	case replica.Forgotten:
		// The request ID was closed, so an earlier attempt may have been applied and its
		// result dropped. No other attempt can find out more.
		r.markInDoubt()
		r.finishUnanswered(NoAnswer)
	default: // Unknown, or an outcome of a later release
		r.markInDoubt()
		r.retryLater(now, NoAnswer)
	}
}

// handleDone takes the answer to an applied write. A DELETE of a missing key logs nothing
// (rule W5), so its answer has no sequence and proves as little as a failed condition.
func (r *Request) handleDone(now replica.Time, a replica.Answer) {
	switch {
	case !r.isWrite(): // the answer does not match the request
		r.retryLater(now, WrongPrimary)
	case a.Result.Sequence == 0:
		r.handleUnlogged(now, a)
	default:
		r.finishAnswered(a)
	}
}

// Failed ends the attempt in flight without an answer. maybeSent says whether the operation
// may have left this node.
func (r *Request) Failed(now replica.Time, maybeSent bool) {
	if r.finished || !r.last.inFlight {
		return
	}
	r.last.inFlight = false
	if maybeSent {
		r.markInDoubt()
		r.retryLater(now, NoAnswer)
		return
	}
	r.retryLater(now, Unreachable)
	r.backoff = min(r.backoff, maxUnsentBackoff)
	r.retryAt = now.Add(r.backoff)
}

// Abandon ends the request because the caller stops waiting. It returns what is known of the
// outcome. An attempt in flight may still be applied.
func (r *Request) Abandon(now replica.Time) Decision {
	r.Failed(now, true)
	if r.finished {
		return r.result
	}
	return r.finishUnanswered(Abandoned)
}

// handleUnlogged takes an answer which says that the request is not in the log. The primary
// looked up the request ID first. Its answer is final, because it refuses all earlier
// attempts from then on: by their epoch, or by their number (rule Q4). An answer without an
// epoch has not come from the primary, and proves nothing.
func (r *Request) handleUnlogged(now replica.Time, a replica.Answer) {
	if r.isWrite() && r.inDoubt != 0 {
		if a.Epoch < r.inDoubt {
			r.retryLater(now, NoAnswer)
			return
		}
		r.inDoubt = 0
	}
	r.finishAnswered(a)
}

func (r *Request) finishAnswered(a replica.Answer) {
	r.finish(Decision{Step: Finish, Verdict: Answered, Answer: a})
}

func (r *Request) markInDoubt() {
	if r.isWrite() {
		r.inDoubt = max(r.inDoubt, r.last.epoch)
	}
}

// retryLater sets the time of the next attempt.
func (r *Request) retryLater(now replica.Time, reason Reason) {
	r.reason = reason
	r.backoff = min(max(2*r.backoff, minBackoff), maxBackoff)
	r.retryAt = now.Add(r.backoff)
}
