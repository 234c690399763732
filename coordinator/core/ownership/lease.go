package ownership

import (
	"sync/atomic"
	"time"
)

// lease is the time until which a session may act, by the clock of its node. Once a lease has been seen to expire it
// is never revived, because work may already have reacted to the expiry. It is safe for concurrent use.
type lease struct {
	expiry atomic.Int64 // a time.Duration, or expiredPermanently
}

// expiredPermanently is the expiry of a lease that can no longer be extended.
const expiredPermanently = 0

func newLease(expiry time.Duration) *lease {
	l := &lease{}
	l.expiry.Store(max(expiredPermanently, int64(expiry)))
	return l
}

// isValid reports whether the session may act now.
func (l *lease) isValid(now time.Duration) bool {
	for {
		expiry := l.expiry.Load()
		if int64(now) < expiry {
			return true
		}
		if expiry == expiredPermanently {
			return false
		}

		// Make the expiry permanent, and check again if a concurrent extend got there first.
		if l.expiry.CompareAndSwap(expiry, expiredPermanently) {
			return false
		}
	}
}

// extend makes the lease last at least until expiry, unless it has already expired.
func (l *lease) extend(now, expiry time.Duration) {
	for l.isValid(now) {
		old := l.expiry.Load()
		if old == expiredPermanently || int64(expiry) <= old {
			return
		}
		if l.expiry.CompareAndSwap(old, int64(expiry)) {
			return
		}
	}
}

// remaining returns how long the lease lasts without another renewal.
func (l *lease) remaining(now time.Duration) time.Duration {
	return max(0, time.Duration(l.expiry.Load())-now)
}
