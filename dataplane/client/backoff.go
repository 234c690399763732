package client

import (
	"context"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// These are the first and the longest delay between two attempts.
const firstRetryDelay, maxRetryDelay = 10 * time.Millisecond, 500 * time.Millisecond

// newDelays returns delays that double from first to longest. Each has up to 50 % of jitter.
func newDelays(first, longest time.Duration) *backoff.ExponentialBackOff {
	delays := &backoff.ExponentialBackOff{
		InitialInterval:     first,
		RandomizationFactor: 0.5,
		Multiplier:          2,
		MaxInterval:         longest,
	}
	delays.Reset()
	return delays
}

// retryDelay returns how long to wait because of the server's Retry-After. The client
// also waits before it tries another server: if the partition's replicas are overloaded or full,
// every server gives the same response. The jitter keeps clients from retrying all at once.
func retryDelay(e *Error) time.Duration {
	switch e.Status {
	case http.StatusConflict:
		return e.RetryAfter / 10 // another attempt at the same write is in progress, and should end soon
	case http.StatusTooManyRequests, http.StatusInsufficientStorage:
		maxJitter := e.RetryAfter / 4
		return e.RetryAfter + rand.N(maxJitter+1) // rand.N panics for 0
	default:
		return 0
	}
}

// hasTimeToWrite reports whether at least grace remains until ctx's deadline after a pause. A write that the deadline
// cuts short has an unknown outcome, so without that time it is better to report what is known now.
func hasTimeToWrite(ctx context.Context, pause, grace time.Duration) bool {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline) >= pause+grace
}

// pauseBeforeWrite waits before the next round of a Batch or an Update, unless too little time would remain for it.
func pauseBeforeWrite(ctx context.Context, pause, grace time.Duration) error {
	if !hasTimeToWrite(ctx, pause, grace) {
		return errNoTimeLeft
	}
	if !wait.Sleep(ctx, pause) {
		return contextError(ctx)
	}
	return nil
}
