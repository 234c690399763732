package transport

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"
)

func newBackoff() *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{
		InitialInterval:     20 * time.Millisecond,
		MaxInterval:         time.Second,
		Multiplier:          2,
		RandomizationFactor: 0.3,
	}
}

// waitBackoff waits for the next interval. A value from skip ends the wait and resets the
// backoff. waitBackoff returns false if ctx is done.
func waitBackoff(ctx context.Context, wait *backoff.ExponentialBackOff, skip <-chan struct{}) bool {
	timer := time.NewTimer(wait.NextBackOff())
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-skip:
		wait.Reset()
	}
	return true
}
