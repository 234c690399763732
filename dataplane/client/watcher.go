package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// The delay between two streams is 50 to 150 ms at first, and grows to at most 7.5 s. Its jitter keeps the
	// watches of a failed node from all arriving at the next one at the same moment.
	firstStreamDelay, maxStreamDelay = 100 * time.Millisecond, 5 * time.Second
	// backoffResetTime is how long a stream must last to reset the backoff.
	backoffResetTime = 10 * time.Second
	// maxStartDelay is the longest delay before a watch has begun, unless a node asks for more.
	maxStartDelay = time.Second
)

// target is what a watch follows.
type target struct {
	text  string // the key, or the prefix of the keys
	isKey bool
}

// A watcher runs a watch as a series of streams. Only one goroutine may use it.
type watcher struct {
	client        *Client
	target        target
	request       map[string]any // the JSON members that the requests of all streams share
	progress      watchProgress
	servers       []string
	startDeadline time.Time // the first message must have come by this time
	reached       bool      // a node has received a request
	lastErr       *Error
}

func (c *Client) newWatcher(t target, options []Option) *watcher {
	request := optionMembers(options)
	cursor, _ := request["cursor"].(string)
	delete(request, "cursor")
	for _, name := range []string{"values", "initial"} {
		if request[name] != nil {
			request[name] = true
		}
	}

	name := "prefix"
	if t.isKey {
		name = "key"
	}
	if utf8.ValidString(t.text) {
		request[name] = t.text
	} else {
		request[name+"_base64"] = []byte(t.text)
	}

	return &watcher{
		client:        c,
		target:        t,
		request:       request,
		progress:      newWatchProgress(cursor),
		servers:       c.servers.order(true),
		startDeadline: time.Now().Add(c.timeout),
	}
}

// run passes the events of each message to deliver until deliver returns false. If the watch ends first, run
// returns the reason.
func (w *watcher) run(ctx context.Context, deliver func([]Event) bool) error {
	if err := w.client.watches.add("watch", w.target.text); err != nil {
		return err
	}
	defer w.client.watches.remove()

	delays := newDelays(firstStreamDelay, maxStreamDelay)
	for n := 0; ; n++ {
		startedAt := time.Now()
		e := w.follow(ctx, n, deliver)
		if e == nil {
			return nil
		}

		if end, ok := errors.AsType[*streamEnd](e.Cause); ok && end.hasMaxAge {
			delays.Reset()
			w.servers = w.client.servers.order(true)
			n = -1 // the next stream is number 0, as in a new watch
		} else if time.Since(startedAt) >= backoffResetTime {
			delays.Reset()
			n %= len(w.servers)
		}

		if err := w.prepareRetry(ctx, e, n+1, delays.NextBackOff()); err != nil {
			return err
		}
		w.client.http.token.expire() // streams often end because the token was replaced
	}
}

// prepareRetry waits until the next stream is due. If the watch must not be retried, it returns the final error.
func (w *watcher) prepareRetry(ctx context.Context, e *Error, attempts int, delay time.Duration) error {
	if e.Code == codeTokenRequired {
		e = skipServer(w.lastErr, e, attempts < len(w.servers))
	} else {
		w.reached = w.reached || (!errors.Is(e, errNotSent) && !e.isPermanent())
	}
	w.lastErr = e

	if ctx.Err() != nil {
		return e.withStopReason(contextError(ctx))
	}
	failsFast := w.client.failFast && attempts >= len(w.servers) && !w.reached
	if !e.retryable || failsFast {
		return e
	}

	if !w.progress.hasStarted {
		delay = min(delay, maxStartDelay)
	}
	delay = max(delay, retryDelay(e), e.RetryAfter)
	if !w.progress.hasStarted && time.Until(w.startDeadline) < delay {
		return e.withStopReason(errStartTimeout)
	}
	if !wait.Sleep(ctx, delay) {
		return e.withStopReason(contextError(ctx))
	}
	return nil
}

var errStartTimeout = fmt.Errorf("no node has begun the watch in time: %w", context.DeadlineExceeded)

// follow opens stream number n, and delivers its events until the stream ends. follow returns nil if deliver has
// returned false.
func (w *watcher) follow(ctx context.Context, n int, deliver func([]Event) bool) *Error {
	op := w.operation()
	server := w.servers[n%len(w.servers)]
	s, e := w.client.openStream(ctx, &attempt{op: op, server: server}, w.openTimeout(n+1))
	if ctx.Err() == nil {
		w.client.servers.observe(server, e == nil || e.Status != 0)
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
		if len(events) > 0 && !deliver(events) {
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
	if !w.progress.hasStarted {
		timeout = min(timeout, time.Until(w.startDeadline))
	}
	return timeout
}

// operation returns the request for the next stream.
func (w *watcher) operation() *operation {
	body := maps.Clone(w.request)
	if w.progress.cursor != "" {
		body["cursor"] = w.progress.cursor
	}

	encoded, _ := json.Marshal(body) // this cannot fail, because body contains only strings, bytes and booleans
	op := newPostOperation("watch", watchRoute, encoded, false, nil)
	op.header.Set("Accept", linesType)
	op.key = w.target.text
	return op
}

// watchLimit limits a client's watches and waits, because each of them occupies a connection.
type watchLimit struct {
	limit int64
	open  atomic.Int64
}

// add counts one more watch or wait, or returns an error if the limit is reached.
func (l *watchLimit) add(operation, key string) error {
	if l.open.Add(1) <= l.limit {
		return nil
	}

	l.open.Add(-1)
	return &Error{
		Operation: operation,
		Key:       key,
		Kind:      ErrUnavailable,
		Detail:    fmt.Sprintf("%d watches and waits are open; end some, or raise Config.MaxWatches", l.limit),
	}
}

func (l *watchLimit) remove() { l.open.Add(-1) }
