package ownership

import (
	"sync/atomic"
	"time"
)

// NodeLease is the lease under which one incarnation acts as a node of an ephemeral cluster. Unlike
// the lease of a session, a NodeLease that has expired begins again if the leader still renews it. Any
// goroutine may use a NodeLease. The zero value has expired.
type NodeLease struct{ expiry atomic.Int64 } // expiry is in ns, or resigned

// resigned is the expiry of a lease that the node has given up.
const resigned = -1

// IsValid reports whether the node may act in the cluster now.
func (l *NodeLease) IsValid(now time.Duration) bool { return int64(now) < l.expiry.Load() }

// Remaining returns how long the lease lasts without another renewal.
func (l *NodeLease) Remaining(now time.Duration) time.Duration {
	return time.Duration(l.expiry.Load()) - now
}

// Extend makes the lease last from sentAt, when the node sent a request that the leader has accepted.
func (l *NodeLease) Extend(sentAt time.Duration) {
	for expiry := int64(sentAt + Lease); ; {
		if old := l.expiry.Load(); old == resigned || expiry <= old || l.expiry.CompareAndSwap(old, expiry) {
			return
		}
	}
}

// Resign ends the lease permanently. The leader removes the node as soon as the node says so, so a reply to
// an earlier renewal must not extend the lease.
func (l *NodeLease) Resign() { l.expiry.Store(resigned) }
