// Package wait provides cancellable waits for a duration or a condition. Only tests and scripts poll
// for conditions. The package imports only the standard library, because the Go client uses it.
//
// This package is not a supported API: it may change in any release.
package wait

import (
	"context"
	"fmt"
	"time"
)

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// Until calls check every 20 ms until it returns nil. If ctx is done first, Until returns an error that
// mentions what, and wraps both the last error of check and the cause of ctx.
func Until(ctx context.Context, what string, check func(context.Context) error) error {
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if !Sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("wait until %s: %w (%w)", what, err, context.Cause(ctx))
		}
	}
}
