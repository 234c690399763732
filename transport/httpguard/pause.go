package httpguard

import (
	"sync/atomic"
	"time"
)

// The kernel queues the requests that arrive while a process is paused. The clients retry those requests at other
// nodes, and the replicas forget an Idempotency-Key after 10 minutes. So a process that resumes must not serve the
// queued requests: an old write would replace a newer one.
const (
	// maxPause is how long a process may be paused without losing its HTTP connections.
	maxPause = 10 * time.Second
	// tickInterval is how often a Listener notes that the process runs, or five times within its limit if that is
	// more often.
	tickInterval = 500 * time.Millisecond
	// drainTime is how long after a pause new connections are closed: such connections have waited in the
	// kernel's accept queue. Ticks are counted, not seconds, because the process may be paused again.
	drainTime = 3 * tickInterval
)

// pauseDetector is the part of a Listener that notices pauses.
type pauseDetector struct {
	limit, interval time.Duration // see maxPause and tickInterval
	ranAt           atomic.Int64  // ConnLimiter.clock time; set only under Listener.mu, after old connections are marked
	drainTicks      int           // ticks left; Listener.mu guards the field
}

func (l *Listener) startTicks(limit time.Duration) {
	l.pauses.limit = limit
	l.pauses.interval = min(tickInterval, limit/5)
	l.pauses.ranAt.Store(int64(l.clock()))
	time.AfterFunc(l.pauses.interval, l.tick)
}

// tick notes that the process runs. Ticks stop when the listener and all its connections are closed.
func (l *Listener) tick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauses.drainTicks = max(0, l.pauses.drainTicks-1)
	l.closeAllIfPaused()
	if !l.closed || len(l.conns) > 0 {
		time.AfterFunc(l.pauses.interval, l.tick)
	}
}

// closeAllIfPaused closes all connections if the process has not run for too long. The caller holds mu.
func (l *Listener) closeAllIfPaused() {
	now := l.clock()
	if pause := now - time.Duration(l.pauses.ranAt.Load()); pause >= l.pauses.limit {
		l.log.Warn("the process was paused; its connections are closed, and their requests are not served",
			"protocol", l.protocol, "duration", pause.Round(l.pauses.interval), "connections", len(l.conns))
		for c := range l.conns {
			c.isStale.Store(true)
			_ = c.Conn.Close() // the connection's goroutine then calls Close
		}
		l.pauses.drainTicks = int(drainTime / l.pauses.interval)
	}
	l.pauses.ranAt.Store(int64(now))
}
