package client

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// maxWait is how long a server waits for a change until it responds that there was none.
const maxWait = 20 * time.Second

// Wait blocks until the key's ETag differs from etag, and returns the new value. If etag is "", it waits
// until the key exists, and if it is "*", until the key no longer exists. If the key is deleted, the error
// wraps ErrNotFound.
//
// Wait runs until ctx is done. It retries through node failures, but returns an error that wraps ErrUnavailable if
// no node responds for at least Config.Timeout. If the key has not changed when ctx is done, the error
// also wraps ErrNotModified, or ErrNotFound if etag is "".
//
// Between two calls the value may change several times. Only the newest one is returned. Use WatchKey to get
// all values. Wait takes the option IgnoreTTL.
func (c *Client) Wait(ctx context.Context, key, etag string, options ...Option) (*Value, error) {
	if err := c.watches.add("wait", key); err != nil {
		return nil, err
	}
	defer c.watches.remove()

	op := newKeyOperation("wait", http.MethodGet, key, nil, options)
	op.waits = true
	if etag != "" {
		IfNoneMatch(etag)(op)
	}
	if e := op.validate(); e != nil {
		return nil, e
	}

	choosing, cancel := c.withDefaultTimeout(ctx)
	r := c.newRetrier(choosing, op)
	cancel()

	for ; ; r.restart(ctx) {
		value, err := r.waitOnce(ctx)
		isUnchanged := errors.Is(err, ErrNotModified) || (etag == "" && errors.Is(err, ErrNotFound))
		if !isUnchanged {
			return value, err
		}
		if err := waitEnd(ctx, err); err != nil {
			return nil, err
		}
	}
}

// waitOnce makes one long poll of at most maxWait. Its deadline leaves time to retry on another server.
func (r *retrier) waitOnce(ctx context.Context) (*Value, error) {
	ctx, cancel := context.WithTimeout(ctx, maxWait+r.client.timeout)
	defer cancel()
	return newValue(r.run(ctx))
}

// waitEnd returns the error of a Wait that has no time left for another request, or nil if time is left.
func waitEnd(ctx context.Context, unchanged error) error {
	var e *Error
	if !errors.As(unchanged, &e) {
		return unchanged
	}

	if ctx.Err() != nil {
		return e.withStopReason(contextError(ctx))
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < responseGrace {
		return e.withStopReason(errNoTimeLeft)
	}
	return nil
}
