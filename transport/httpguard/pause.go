package httpguard

import (
	"sync/atomic"
	"time"
)

// The system keeps the requests that arrive while a process is paused. The clients repeat those requests at other
// nodes, and the replicas forget an Idempotency-Key after 10 minutes. So a process that continues must not
// serve the kept requests: an old write would replace a newer one.
const (
	// maxPause is how long a process may not run without losing its connections.
	maxPause = 10 * time.Second
	// tickInterval is how often a Listener notes that the process runs.
	tickInterval = 500 * time.Millisecond
	// drainTicks is for how many ticks after a pause new connections are closed: such connections have waited in the
	// system's queue. Ticks are counted, not seconds, because the process may be paused again.
	drainTicks = 3
)

// pauseDetector is the part of a Listener that notices pauses.
type pauseDetector struct {
	clock      func() time.Duration
	ranAt      atomic.Int64 // follows clock, and changes only under Listener.mu, after old connections are marked
	drainTicks int          // this many ticks are left; Listener.mu guards the field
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
			_ = c.Conn.Close() // the connection's goroutine then calls Close
		}
		l.pauses.drainTicks = drainTicks
	}
	l.pauses.ranAt.Store(int64(now))
}
