package client

import (
	"math"
	"time"
)

// retryWindow is how long a write may be retried after its first attempt with an unknown outcome. The servers remember
// its Idempotency-Key for 10 minutes. If their clocks run 10 % fast and the client's runs 10 % slow, the client
// measures only 8.2 minutes. The window is shorter still, to allow for requests that the network delays.
const retryWindow = 6 * time.Minute

// unknownAttempt remembers the first attempt at a write whose outcome is unknown. The zero value means that there
// has been no such attempt.
type unknownAttempt struct {
	err   *Error
	since time.Time // when the attempt began, which is when retryWindow starts
}

// exists reports whether any attempt has had an unknown outcome.
func (a *unknownAttempt) exists() bool { return a.err != nil }

// record remembers a failed attempt if it is the first one with an unknown outcome.
func (a *unknownAttempt) record(e *Error, startedAt time.Time) {
	if e.isUnknown() && !a.exists() {
		a.err = e
		a.since = startedAt
	}
}

// combine returns the error of the whole write after a failed attempt. Once the outcome of any attempt
// is unknown, so is that of the write.
func (a *unknownAttempt) combine(e *Error) *Error {
	if e.isUnknown() || !a.exists() {
		return e
	}

	unknown := *e
	unknown.Kind = ErrOutcomeUnknown
	unknown.Cause = a.err
	return &unknown
}

// retryTimeLeft returns how long the write may still be retried. There is no limit while no attempt can have been
// applied.
func (a *unknownAttempt) retryTimeLeft() time.Duration {
	if !a.exists() {
		return math.MaxInt64
	}
	return retryWindow - elapsed(a.since)
}

// elapsed returns the time since a moment. It uses the monotonic clock or the wall clock, whichever advanced
// more: the monotonic one may stop while the machine is suspended.
func elapsed(since time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(since), now.Round(0).Sub(since.Round(0))) // Round(0) selects the wall clock
}
