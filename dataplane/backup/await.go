package backup

import (
	"context"
	"fmt"
	"time"
)

// abandonAfter is how long a call may still take after its context is done.
const abandonAfter = 500 * time.Millisecond

// AwaitFile runs call in another goroutine and abandons it when ctx is done, because nothing can interrupt a system
// call on a dead NFS mount. calls is a semaphore that is held until call returns, so it limits the threads that hang.
func AwaitFile[T any](
	ctx context.Context, calls chan struct{}, name string, call func(context.Context) (T, error),
) (none T, _ error) {
	if err := ctx.Err(); err != nil {
		return none, err
	}

	var result T
	done := make(chan error, 1)
	select {
	case calls <- struct{}{}:
		go func() {
			var err error
			result, err = call(ctx)
			<-calls
			done <- err
		}()
	case <-ctx.Done():
		// The call never starts, so the waits below end with the timeout's error.
	}

	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
	}

	// Give the call a moment to notice the cancellation, so that only a call that really hangs is abandoned.
	select {
	case err := <-done:
		return result, err
	case <-time.After(abandonAfter):
		return none, fmt.Errorf("%s: the file system does not respond: %w", name, ctx.Err())
	}
}
