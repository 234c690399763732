package raftgroup

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// maxCallers limits the callers that are remembered.
const maxCallers = 1024

// followerName is the name that all followers share, because their handshakes contain none. In this file, a follower
// is a process that only reads the map, not a Raft follower.
const followerName = ""

// callers are the nodes and followers that have connected to this coordinator since it started, with
// the clusters that they belong to. Coordinators with empty directories use them to notice an
// existing cluster.
type callers struct {
	mu     sync.Mutex
	byNode map[string]caller // keyed by node ID, or by followerName
}

type caller struct {
	clusterID string // "" if the caller belongs to no cluster yet
	store     partition.StoreID
}

// record remembers a caller, and reports whether it is new or has changed. A node never leaves its
// cluster, so a handshake without a cluster counts only if it comes from another data directory.
func (c *callers) record(h protocol.Handshake) bool {
	name := followerName
	switch h.Role {
	case protocol.RoleNode:
		name = h.Name
	case protocol.RoleFollower:
		if h.ClusterID == "" {
			return false // a follower that names no cluster is no sign of an existing one
		}
	case protocol.RoleCoordinator:
		return false
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byNode == nil {
		c.byNode = make(map[string]caller)
	}

	previous, known := c.byNode[name]
	if !known && len(c.byNode) >= maxCallers {
		return false
	}
	sameDirectory := known && previous.store == h.Store
	namesNewCluster := h.ClusterID != "" && h.ClusterID != previous.clusterID
	if sameDirectory && !namesNewCluster {
		return false
	}

	c.byNode[name] = caller{clusterID: h.ClusterID, store: h.Store}
	return true
}

// forget drops a node without a known cluster.
func (c *callers) forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byNode[name].clusterID == "" {
		delete(c.byNode, name)
	}
}

// foreignTo returns the callers that belong to other clusters, sorted by name, and the number of nodes
// that belong to no cluster yet.
func (c *callers) foreignTo(clusterID string) (foreign []protocol.ForeignNode, unassigned int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for name, seen := range c.byNode {
		switch seen.clusterID {
		case "":
			unassigned++
		case clusterID:
			// The caller belongs to this cluster.
		default:
			foreign = append(foreign, protocol.ForeignNode{Node: name, ClusterID: seen.clusterID})
		}
	}

	slices.SortFunc(foreign, func(a, b protocol.ForeignNode) int { return strings.Compare(a.Node, b.Node) })
	return foreign, unassigned
}

// ForeignCallers returns this coordinator's callers from other clusters.
func (d *Discovery) ForeignCallers() []protocol.ForeignNode {
	out, _ := d.callers.foreignTo(cmp.Or(d.ClusterID(), d.config.ClusterID))
	return out
}

// ClusterID returns the cluster that this member belongs to, or "".
func (d *Discovery) ClusterID() string {
	if id := d.fsm.Map().ClusterID; id != "" {
		return id
	}
	return d.dir.record().ClusterID
}

// NoteCaller remembers the cluster of a caller that learned its cluster only after the handshake.
func (d *Discovery) NoteCaller(h protocol.Handshake) { d.callers.record(h) }

// ForgetCaller forgets a node that called without a cluster.
func (d *Discovery) ForgetCaller(name string) { d.callers.forget(name) }
