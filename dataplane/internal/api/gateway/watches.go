package gateway

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// watchEnd describes why a watch ends. It is also the error with which the watch's context is cancelled.
type watchEnd struct {
	reason string // a stable code on which clients rely
	detail string
	// The client should wait between minRetry and maxRetry. The jitter spreads out reconnects.
	minRetry, maxRetry time.Duration
	// problem is the response to a GET that waits for a change. If it is nil, the GET returns the key's current state.
	problem *problem
}

// Error implements error.
func (e *watchEnd) Error() string { return e.reason + ": " + e.detail }

// These are the reasons for which the gateway itself ends a watch.
var (
	endLeaving = &watchEnd{
		reason:   "leaving",
		detail:   "this node is shutting down; continue at another one",
		minRetry: 500 * time.Millisecond,
		maxRetry: 5 * time.Second,
	}
	endMaxAge = &watchEnd{
		reason:   "max-age",
		detail:   "the stream has reached its maximum age; resume it at any node",
		minRetry: 10 * time.Millisecond,
		maxRetry: 100 * time.Millisecond,
	}
	endSlow = &watchEnd{
		reason:   "too-slow",
		detail:   "the client reads more slowly than keys change; watch fewer keys, or leave out the values",
		minRetry: 30 * time.Second,
		maxRetry: 30 * time.Second,
	}
	endTooMany = endOf(tooManyWatchers)
	endTooBusy = endOf(overloaded.with("too many watches are reading their initial contents or missed changes; " +
		"retry later, or at another node"))
)

// endOf returns the end of a watch that cannot continue because of a problem.
func endOf(p *problem) *watchEnd {
	return &watchEnd{
		reason:   p.code,
		detail:   p.detail,
		minRetry: 2 * time.Second,
		maxRetry: 10 * time.Second,
		problem:  p,
	}
}

// endOfContext returns why the context of a watch is done. The result is nil if the client has
// disconnected, or if the watch continues.
func endOfContext(ctx context.Context) (why *watchEnd) {
	if p := lostPermission(ctx); p != nil {
		why = endOf(p)
		why.minRetry = 500 * time.Millisecond // the client may have a new token
		return why
	}
	why, _ = errors.AsType[*watchEnd](context.Cause(ctx))
	return why
}

// retryDelay returns a random time that the client should wait before it reconnects.
func (e *watchEnd) retryDelay() time.Duration {
	return (e.minRetry + rand.N(e.maxRetry-e.minRetry+1)).Round(time.Millisecond)
}

// watches tracks the open watches of a gateway: streams, and GETs that wait for a change. It is safe for
// concurrent use.
type watches struct {
	gauge     prometheus.Gauge
	starts    *startQueue
	skips     *skipPacer
	readQueue *transport.Limiter // the watches that wait for a slot of Gateway.initialReads, by caller

	mu    sync.Mutex
	slots *watchSlots
	open  map[context.Context]context.CancelCauseFunc
	ended *watchEnd // why new watches are rejected; nil until shutDown is called
}

// maxWaitingReads is how many watches may wait for a slot to read initial contents or missed changes.
const maxWaitingReads = 256

func newWatches(conns *httpguard.ConnLimiter, gauge prometheus.Gauge) *watches {
	return &watches{
		gauge:     gauge,
		starts:    newStartQueue(conns.IsCongested),
		skips:     newSkipPacer(),
		readQueue: transport.NewLimiter(maxWaitingReads, maxWaitingReads),
		slots:     newWatchSlots(conns.MaxPinned()),
		open:      map[context.Context]context.CancelCauseFunc{},
	}
}

// begin registers a watch, or returns the reason why it cannot. The returned context is cancelled along with ctx, or
// with a *watchEnd as its cause. Call remove when the watch has ended.
func (s *watches) begin(ctx context.Context, owner watchOwner) (_ context.Context, remove func(), why *watchEnd) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		return nil, nil, s.ended
	}

	conn := httpguard.RequestConn(ctx)
	if !conn.PinWatch() {
		return nil, nil, endTooMany
	}
	if !s.slots.acquire(owner) {
		conn.UnpinWatch()
		return nil, nil, endTooMany
	}

	ctx, cancel := context.WithCancelCause(ctx)
	s.open[ctx] = cancel
	s.gauge.Inc()

	return ctx, func() {
		cancel(nil)
		conn.UnpinWatch()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.slots.release(owner)
		delete(s.open, ctx)
		s.gauge.Dec()
	}, nil
}

// beginWatch calls watches.begin for a request. If there are too many watches, it frees the connection as well.
func (e *exchange) beginWatch(owner watchOwner) (_ context.Context, remove func(), why *watchEnd) {
	ctx, remove, why := e.gateway.watches.begin(e.r.Context(), owner)
	if why == endTooMany {
		httpguard.RequestConn(e.r.Context()).CloseUnlessPinned(e.w)
	}
	return ctx, remove, why
}

// shutDown ends all open watches and rejects new ones, telling their clients why.
func (s *watches) shutDown(why *watchEnd) {
	s.mu.Lock()
	s.ended = why
	s.mu.Unlock()
	s.endOpen(why)
}

// endOpen ends the watches that are open now, but still allows new ones.
func (s *watches) endOpen(why *watchEnd) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cancel := range s.open {
		cancel(why)
	}
}

// count returns the number of open watches, and their limit.
func (s *watches) count() (open, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open), s.slots.limit
}
