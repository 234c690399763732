package httpguard

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// The system keeps the requests that arrive while a process is paused. Their clients repeat them at other
// nodes, and the replicas forget their Idempotency-Keys after 10 minutes. So a process that continues must not
// serve them: an old write would replace a newer one.
const (
	// maxPause is how long a process may not run without losing its connections.
	maxPause = 10 * time.Second
	// tickInterval is how often a Listener notes that the process runs.
	tickInterval = 500 * time.Millisecond
	// drainTicks is for how many ticks after a pause new connections are closed: they have waited in the
	// system's queue. Ticks are counted, not seconds, because the process may be paused again.
	drainTicks = 3
)

// pauseDetector is the part of a Listener that notices pauses.
type pauseDetector struct {
	clock      func() time.Duration
	ranAt      atomic.Int64 // by clock; it changes only under Listener.mu, after old connections are marked
	drainTicks int          // left; Listener.mu guards it
}

func (l *Listener) startTicks(clock func() time.Duration) {
	l.pauses.clock = clock
	l.pauses.ranAt.Store(int64(clock()))
	time.AfterFunc(tickInterval, l.tick)
}

// tick notes that the process runs. Ticks end when the listener and all its connections are closed.
func (l *Listener) tick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauses.drainTicks = max(0, l.pauses.drainTicks-1)
	l.closeAllIfPaused()
	if !l.closed || len(l.conns) > 0 {
		time.AfterFunc(tickInterval, l.tick)
	}
}

// closeAllIfPaused closes all connections if the process has not run for maxPause. The caller holds mu.
func (l *Listener) closeAllIfPaused() {
	now := l.pauses.clock()
	if pause := now - time.Duration(l.pauses.ranAt.Load()); pause >= maxPause {
		l.log.Warn("the process was paused; its HTTP connections are closed, and their requests are not served",
			"duration", pause.Round(time.Second), "connections", len(l.conns))
		for c := range l.conns {
			c.isStale.Store(true)
			_ = c.Conn.Close() // its goroutine then calls Close
		}
		l.pauses.drainTicks = drainTicks
	}
	l.pauses.ranAt.Store(int64(now))
}

// wasPaused reports whether the process has been paused since the connection was accepted. It does not wait
// for the next tick: after a pause, goroutines continue in any order.
func (c *limitedConn) wasPaused() bool {
	l := c.l
	if l.pauses.clock()-time.Duration(l.pauses.ranAt.Load()) >= maxPause {
		l.mu.Lock()
		l.closeAllIfPaused()
		l.mu.Unlock()
	}
	return c.isStale.Load()
}

// AbortIfPaused ends a handler without a response if the process has been paused since the request's connection
// was accepted. Such a request may have been read just before the pause. Call AbortIfPaused after the request's
// deadline is set: a later pause then ends the request by its deadline. ctx is that of the request.
func AbortIfPaused(ctx context.Context) {
	if c := connOf(ctx); c != nil && c.wasPaused() {
		panic(http.ErrAbortHandler)
	}
}
