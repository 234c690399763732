package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrFenced means that this process must not act as its node any more: the map names
// another incarnation, or the coordinators reject this one permanently. Restart the process to
// join again. An error that wraps ErrFenced also wraps a [*RejectedError] with the reason.
var ErrFenced = mapclient.ErrFenced

var errClosed = mapclient.ErrClosed

// RejectedError means that the coordinators do not accept the process.
//
// Experimental: this may change in any release.
type RejectedError = mapclient.RejectedError

// Status is what a client knows in addition to the map: the state of the coordinators, and their reports about nodes.
//
// Experimental: this may change in any release.
type Status = mapclient.Status

// CoordinatorStatus is the state of the connection to one coordinator.
//
// Experimental: this may change in any release.
type CoordinatorStatus = mapclient.CoordinatorStatus

// Status returns the state of the connections to the coordinators, and what the coordinators last reported.
//
// Experimental: this may change in any release.
func (c *Client) Status() Status { return c.maps.Status() }

// Err returns why the coordinators do not accept the process now, as a [*RejectedError], or
// nil if they accept it. If the rejection is temporary, the process keeps its last map and registers
// again. Otherwise the process is fenced: see [Client.Fenced].
func (c *Client) Err() error { return c.maps.Err() }

// Fenced returns nil while this process may act as its node. Otherwise the error wraps
// ErrFenced and a [*RejectedError]. The reason comes from the map at first, and from the
// coordinators once they have replied.
func (c *Client) Fenced() error {
	// Returning the pointer directly would turn a nil *RejectedError into a non-nil error.
	if reason := c.maps.Fenced(); reason != nil {
		return reason
	}
	return nil
}

// Health is the health of the cluster, as far as this client knows it.
type Health struct {
	Leader         string             // the leader's ID, or "" if there is none or no coordinator is reachable
	Suspected      []partition.NodeID // the nodes that send no heartbeats, sorted
	Degraded       int                // partitions with fewer in-sync replicas than the replication factor
	BelowMinInSync int                // partitions with fewer than min-in-sync replicas in sync; they accept no writes
	NoPrimary      int                // partitions without a primary
}

// IsHealthy reports whether there is a leader, no node is suspected, and every partition
// has a primary and all its replicas.
func (h Health) IsHealthy() bool {
	serversAreUp := h.Leader != "" && len(h.Suspected) == 0
	return serversAreUp && h.Degraded == 0 && h.NoPrimary == 0
}

func (h Health) equals(o Health) bool {
	sameCounts := h.Degraded == o.Degraded && h.BelowMinInSync == o.BelowMinInSync && h.NoPrimary == o.NoPrimary
	return sameCounts && h.Leader == o.Leader && slices.Equal(h.Suspected, o.Suspected)
}

// Health returns the current health of the cluster.
func (c *Client) Health() Health { return c.healthOf(c.Map()) }

func (c *Client) healthOf(m *partition.Map) Health {
	h := Health{}
	if keepalive := c.maps.Keepalive(); keepalive != nil {
		h.Leader = c.Status().Leader // the keepalive still names a leader when no coordinator is reachable
		h.Suspected = slices.Clone(keepalive.SuspectedNodes)
		slices.Sort(h.Suspected)
	}

	for i := range m.Partitions {
		p := &m.Partitions[i]
		if len(p.Replicas) < m.Settings.ReplicationFactor {
			h.Degraded++
		}
		if len(p.Replicas) < p.MinInSync {
			h.BelowMinInSync++
		}
		if p.Primary == "" {
			h.NoPrimary++
		}
	}
	return h
}

// WaitReady waits until every replica that the map gives this node is in sync. In a rolling
// restart, call WaitReady before you stop the next node. The error wraps ctx's error, or
// ErrFenced. In a new cluster, WaitReady also waits until enough nodes have joined to place the partitions.
//
// The map of an ephemeral cluster forgets the replicas of a node that has exited. In such a cluster,
// WaitReady waits until every partition has all its replicas again.
func (c *Client) WaitReady(ctx context.Context) error {
	err := c.maps.WaitFor(ctx, c.isReady)
	if err == nil && c.kv != nil { // until then, a partition that is handed over to this server would pause
		err = c.kv.outwaitInheritedPromises(ctx)
	}
	if err != nil {
		return fmt.Errorf("wait until %s is in sync: %w", c.config.NodeID, err)
	}
	return nil
}

// isReady reports whether a map satisfies the condition of WaitReady.
func (c *Client) isReady(m *partition.Map) bool {
	if !m.Placed() || !c.namesSelf(m) {
		return false
	}

	minReplicas := 0 // the replicas of other nodes matter only in an ephemeral cluster
	if m.Settings.Ephemeral {
		minReplicas = min(m.Settings.ReplicationFactor, m.ActiveNodes())
	}
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.IsLearner(c.config.NodeID) || len(p.Replicas) < minReplicas {
			return false
		}
	}
	return true
}
