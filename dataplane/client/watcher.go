package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	// usefulTime is how long a stream must last until the delay before the next one is the shortest again.
	usefulTime = 10 * time.Second
	// maxBeginDelay is the longest delay before a watch has begun, unless a node asks for more.
	maxBeginDelay = time.Second
)

// target is what a watch follows.
type target struct {
	text  string // text is the key, or the prefix of the keys
	isKey bool
}

// watcher is a watch, with one stream after another. One goroutine uses it.
type watcher struct {
	client   *Client
	target   target
	request  map[string]any // all streams have this JSON in common
	progress watchProgress
	servers  []string
	begunBy  time.Time // the first message must have come by this time
	reached  bool      // a node has received a request
}

func (c *Client) newWatcher(ctx context.Context, t target, options []Option) *watcher {
	set := operation{path: watchRoute, header: http.Header{}, query: url.Values{}}
	for _, option := range options {
		option(&set)
	}
	w := &watcher{client: c, target: t, request: set.members(), progress: newWatchProgress(set.query.Get("cursor")), begunBy: time.Now().Add(c.timeout)}
	w.servers, _ = c.serverOrder(ctx, &set)
	delete(w.request, "cursor")
	for _, name := range []string{"values", "initial"} {
		if set.query.Has(name) {
			w.request[name] = true
		}
	}
	return w
}

// run passes the events of each message to show, until show returns false. If the watch ends before, run
// returns why.
func (w *watcher) run(ctx context.Context, show func([]Event) bool) error {
	if err := w.client.watches.add("watch", w.target.text); err != nil {
		return err
	}
	defer w.client.watches.remove()
	delays := newStreamDelays()
	for n := 0; ; n++ {
		startedAt := time.Now()
		e := w.follow(ctx, n, show)
		if e == nil {
			return nil
		}
		if time.Since(startedAt) >= usefulTime {
			delays.Reset()
			n %= len(w.servers)
		}
		if err := w.prepareRetry(ctx, e, n+1, delays.NextBackOff()); err != nil {
			return err
		}
		w.client.http.token.expire() // a token that was replaced has often ended the stream
	}
}

// prepareRetry waits until the next stream. If there is to be none, prepareRetry returns the error of the watch.
func (w *watcher) prepareRetry(ctx context.Context, e *Error, attempts int, delay time.Duration) error {
	w.reached = w.reached || !errors.Is(e, errNotSent) && !e.isPermanent()
	if ctx.Err() != nil {
		return e.withStopReason(contextError(ctx))
	}
	if !e.retryable || !w.reached && w.client.failFast && attempts >= len(w.servers) {
		return e
	}
	if !w.progress.hasBegun {
		delay = min(delay, maxBeginDelay)
	}
	if delay = max(delay, retryDelay(e), e.RetryAfter); !w.progress.hasBegun && time.Until(w.begunBy) < delay {
		return e.withStopReason(errNotBegun)
	}
	if err := sleep(ctx, delay); err != nil {
		return e.withStopReason(err)
	}
	return nil
}

var errNotBegun = fmt.Errorf("no node has begun the watch in time: %w", context.DeadlineExceeded)

// newStreamDelays returns the delays between two streams: 50 to 150 ms at first, later up to 7.5 s. So the
// watches of a node that has failed do not all come to the next one at the same moment.
func newStreamDelays() *backoff.ExponentialBackOff {
	delays := &backoff.ExponentialBackOff{
		InitialInterval: 100 * time.Millisecond, RandomizationFactor: 0.5, Multiplier: 2, MaxInterval: 5 * time.Second,
	}
	delays.Reset()
	return delays
}

// follow opens stream number n, and shows its events until the stream ends. follow returns nil if show has
// returned false.
func (w *watcher) follow(ctx context.Context, n int, show func([]Event) bool) *Error {
	op := w.operation()
	s, e := w.client.openStream(ctx, &attempt{op: op, server: w.servers[n%len(w.servers)]}, w.openTimeout(n+1))
	if ctx.Err() == nil {
		w.client.servers.observe(w.servers[n%len(w.servers)], e == nil || e.Status != 0)
	}
	if e != nil {
		return e
	}
	defer s.close()
	w.progress.isFirst = true
	for {
		var m watchMessage
		if err := s.next(&m); err != nil {
			return op.streamError(err)
		}
		events, end := w.progress.take(&m)
		if len(events) > 0 && !show(events) {
			return nil
		}
		if end != nil {
			e := op.streamError(end)
			e.RetryAfter = end.retryAfter
			return e
		}
	}
}

// openTimeout returns how long to wait for a server. It grows with the attempts.
func (w *watcher) openTimeout(attempts int) time.Duration {
	timeout := maxSilence
	if len(w.servers) > 1 {
		timeout = min(timeout, time.Duration(attempts)*attemptTimeout)
	}
	if !w.progress.hasBegun {
		timeout = min(timeout, time.Until(w.begunBy))
	}
	return timeout
}

// operation returns the request for the next stream.
func (w *watcher) operation() *operation {
	body := maps.Clone(w.request)
	name, text := "prefix", mapjson.KeyOf([]byte(w.target.text))
	if w.target.isKey {
		name = "key"
	}
	if body[name] = text.Text; text.Base64 != nil {
		delete(body, name)
		body[name+"_base64"] = text.Base64
	}
	if w.progress.cursor != "" {
		body["cursor"] = w.progress.cursor
	}
	encoded, _ := json.Marshal(body) // Marshal cannot fail: body has only strings, byte slices and booleans
	op := newPostOperation("watch", watchRoute, encoded, false, nil)
	op.header.Set("Accept", linesType)
	op.key = w.target.text
	return op
}
