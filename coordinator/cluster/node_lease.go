package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/partition"
)

// nodeLease is the lease under which this process acts as a node of an ephemeral cluster, whose servers keep nothing
// on disk. Other clusters need no lease. An expired lease can still be renewed as long as the map names the node.
type nodeLease struct {
	c        *Client
	required atomic.Bool // the cluster is ephemeral
	ownership.NodeLease
	lapsed atomic.Bool // the lease is required, and had expired at the last check
}

// isValid reports whether the process may act as its node now. It reads the clock.
func (l *nodeLease) isValid() bool {
	return !l.required.Load() || l.IsValid(l.c.config.Clock())
}

// extend renews the lease from the send time of a request that the leader accepted.
func (l *nodeLease) extend(sentAt time.Duration) {
	l.Extend(sentAt)
	l.update()
}

// update lets lookups and hooks know whether the lease has expired.
func (l *nodeLease) update() {
	lapsed := !l.isValid()
	wasLapsed := l.lapsed.Swap(lapsed)
	if lapsed == wasLapsed {
		return
	}

	if lapsed {
		l.c.log.Warn("the lease of this node has expired; it is not a primary until the coordinators renew it",
			"node", l.c.config.NodeID)
	}
	l.c.maps.Notify()
	l.c.redeliver()
}

// handleMap is called with each map before it becomes current. An ephemeral cluster removes a node
// whose lease has expired. The node's data is lost then, so the process must not continue.
func (l *nodeLease) handleMap(next *partition.Map) {
	if !next.Settings.Ephemeral {
		return
	}

	c := l.c
	wasRequired := l.required.Swap(true)
	if !wasRequired {
		l.lapsed.Store(!l.isValid())
		signal(c.owners.wake) // the loop that renews ownerships renews this lease too
	}

	isRemoved := c.namesSelf(c.Map()) && !c.namesSelf(next)
	if isRemoved && c.ctx.Err() == nil {
		reason := fmt.Sprintf("map version %d does not have this node any more: "+
			"it was cut off from the coordinators for longer than its lease", next.Version)
		c.maps.Fence(&RejectedError{Node: c.config.NodeID, Reason: reason})
	}
}

// resign tells the coordinators of an ephemeral cluster that this node has stopped, so that they need
// not wait for its lease to expire.
func (l *nodeLease) resign(ctx context.Context) {
	if !l.required.Load() || !l.isValid() {
		return
	}

	l.c.leaderships.endAll()
	l.Resign()
	l.update()

	replied := l.c.owners.sendResignation()
	select {
	case <-replied:
	case <-ctx.Done():
	case <-time.After(maxOwnerPause):
	}
}
