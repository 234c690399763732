package httpguard

import (
	"sync/atomic"
	"time"
)

// The kernel queues the requests that arrive while a process is paused. The clients retry those requests at other
// nodes, and the replicas forget an Idempotency-Key after 10 minutes. A process that resumes must therefore not serve
// the queued requests, or an old write could replace a newer one.
const (
	// maxPause is how long a process may be paused without losing its HTTP connections.
	maxPause = 10 * time.Second
	// tickInterval is how often a Listener records that the process is running. A Listener with a short
	// limit ticks more often, so that there are at least five ticks within the limit.
	tickInterval = 500 * time.Millisecond
	// drainTime is how long new connections are still closed after a pause, because they may have waited in the
	// kernel's accept queue. It is counted in ticks rather than seconds, since the process may be paused again.
	drainTime = 3 * tickInterval
)

// pauseDetector is the part of a Listener that notices pauses.
type pauseDetector struct {
	limit, interval time.Duration // see maxPause and tickInterval
	drainTicks      int           // the ticks left of drainTime; guarded by Listener.mu

	// ranAt is when the process last ran, by ConnLimiter.clock. It is written only under Listener.mu, and only after
	// the connections from before a pause are marked as stale.
	ranAt atomic.Int64
}

// isDraining reports whether new connections may still date from the last pause. The caller holds Listener.mu.
func (d *pauseDetector) isDraining() bool { return d.drainTicks > 0 }

// startTicks begins to detect pauses that last at least as long as limit.
func (l *Listener) startTicks(limit time.Duration) {
	l.pauses.limit = limit
	l.pauses.interval = min(tickInterval, limit/5)
	l.pauses.ranAt.Store(int64(l.clock()))
	time.AfterFunc(l.pauses.interval, l.tick)
}

// tick records that the process is running. Ticks stop when the listener and all its connections are closed.
func (l *Listener) tick() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.pauses.isDraining() {
		l.pauses.drainTicks--
	}
	l.closeAllIfPaused()
	if !l.closed || len(l.conns) > 0 {
		time.AfterFunc(l.pauses.interval, l.tick)
	}
}

// closeAllIfPaused closes all connections if the process has not run for too long, and records that it is running
// now. The caller holds mu.
func (l *Listener) closeAllIfPaused() {
	now := l.clock()
	if pause := now - time.Duration(l.pauses.ranAt.Load()); pause >= l.pauses.limit {
		l.log.Warn("the process was paused; its connections are closed, and their requests are not served",
			"protocol", l.protocol, "duration", pause.Round(l.pauses.interval), "connections", len(l.conns))
		for c := range l.conns {
			c.isStale.Store(true)
			_ = c.Conn.Close() // the connection's goroutine notices, and calls limitedConn.Close
		}
		l.pauses.drainTicks = int(drainTime / l.pauses.interval)
	}
	l.pauses.ranAt.Store(int64(now))
}
