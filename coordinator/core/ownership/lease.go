package ownership

import (
	"sync/atomic"
	"time"
)

// lease is the time until which a session may act, by the clock of its node. A lease that has run out
// never begins again. Any goroutine may use a lease.
type lease struct{ end atomic.Int64 } // end is in ns, or runOut

// runOut is the end of a lease that never begins again.
const runOut = 0

func newLease(end time.Duration) *lease {
	l := &lease{}
	l.end.Store(max(runOut, int64(end)))
	return l
}

// isValid reports whether the session may act now.
func (l *lease) isValid(now time.Duration) bool {
	for {
		end := l.end.Load()
		if int64(now) < end {
			return true
		}
		if end == runOut || l.end.CompareAndSwap(end, runOut) {
			return false
		}
	}
}

// extend makes the lease last until end at least, unless it has run out.
func (l *lease) extend(now, end time.Duration) {
	for l.isValid(now) {
		old := l.end.Load()
		if old == runOut || int64(end) <= old || l.end.CompareAndSwap(old, int64(end)) {
			return
		}
	}
}

// remaining returns how long the lease lasts without another renewal.
func (l *lease) remaining(now time.Duration) time.Duration {
	return max(0, time.Duration(l.end.Load())-now)
}
