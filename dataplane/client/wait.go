package client

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// maxWait is how long a server waits for a change until it responds that there was none.
const maxWait = 20 * time.Second

// Wait waits until the key's value has an ETag other than the given one, and returns the new value. With
// "", Wait waits until the key has a value. With "*", Wait waits until the key has none. If the value is
// deleted, the error wraps ErrNotFound.
//
// Wait runs until ctx is done. It hides failures of nodes, but returns an error that wraps ErrUnavailable if
// no node responds for some time, at least Config.Timeout. If the key has not changed when ctx is done, the error
// also wraps ErrNotModified, or with "" ErrNotFound.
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

// waitOnce makes a request that waits for at most maxWait. There is time left to retry the request elsewhere.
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
