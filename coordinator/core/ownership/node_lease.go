package ownership

import (
	"sync/atomic"
	"time"
)

// NodeLease is the lease under which one incarnation acts as a node of an ephemeral cluster. Unlike
// the lease of a session, an expired NodeLease becomes valid again if the leader still renews it. It is
// safe for concurrent use, and its zero value is expired.
type NodeLease struct {
	expiry atomic.Int64 // a time.Duration, or resigned
}

// resigned is the expiry of a lease that the node has given up.
const resigned = -1

// IsValid reports whether the node may act in the cluster now.
func (l *NodeLease) IsValid(now time.Duration) bool { return int64(now) < l.expiry.Load() }

// Remaining returns how long the lease lasts without another renewal. The result is negative after the expiry.
func (l *NodeLease) Remaining(now time.Duration) time.Duration {
	return time.Duration(l.expiry.Load()) - now
}

// Extend renews the lease. sentAt is the time at which the node sent the request that the leader accepted.
func (l *NodeLease) Extend(sentAt time.Duration) {
	expiry := int64(sentAt + Lease)
	for {
		old := l.expiry.Load()
		if old == resigned || expiry <= old {
			return
		}
		if l.expiry.CompareAndSwap(old, expiry) {
			return
		}
	}
}

// Resign ends the lease permanently. The leader removes the node as soon as it learns of the resignation, so a
// late reply to an earlier renewal must not extend the lease.
func (l *NodeLease) Resign() { l.expiry.Store(resigned) }
