package raftgroup

import (
	"cmp"
	"fmt"
	"maps"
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

// allForeignCallers returns the callers of other clusters that any member has seen.
func (d *Discovery) allForeignCallers(replies map[string]protocol.DiscoveryResponse) []protocol.ForeignNode {
	out := d.ForeignCallers()
	for _, reply := range replies {
		for _, node := range reply.ForeignNodes {
			if !slices.Contains(out, node) && node.ClusterID != d.config.ClusterID {
				out = append(out, node)
			}
		}
	}
	return out
}

// errForeignCallers explains why coordinators with empty directories refuse to create a cluster.
func (d *Discovery) errForeignCallers(list []protocol.ForeignNode) error {
	first := "a follower of the map"
	if list[0].Node != followerName {
		first = "node " + list[0].Node
	}
	if more := len(list) - 1; more > 0 {
		first += fmt.Sprintf(" (and %d more)", more)
	}

	if given := d.config.ClusterID; given != "" {
		return fmt.Errorf("the coordinators have --cluster-id %s, but %s belongs to cluster %s, "+
			"so no cluster is created. Correct the flag, or stop the node", given, first, list[0].ClusterID)
	}
	return fmt.Errorf("the coordinators' data directories are empty, but %s belongs to cluster %s, "+
		"so no new cluster is created. Put the coordinators' directories back. "+
		"If those of all coordinators are lost: %s", first, list[0].ClusterID, recreateSteps(list[0].ClusterID))
}

// recreateSteps describes how to recover a cluster whose coordinators are lost.
func recreateSteps(clusterID string) string {
	return fmt.Sprintf("start all coordinators with empty directories and --cluster-id %s, "+
		"run holdfast coordinators bootstrap for one of them, then run holdfast recover map", cmp.Or(clusterID, "ID"))
}

// pollForCreation asks the other members, and returns whether this leader may create the cluster: see decideCreation.
func (d *Discovery) pollForCreation() (mayCreate bool) { return d.decideCreation(d.askPeers()) }

// decideCreation decides from the replies of the other members whether a new cluster may be created. No caller may
// belong to another cluster, and all members must have the same --cluster-id. It logs either obstacle, and records the
// callers from other clusters for BootstrapBlocked.
func (d *Discovery) decideCreation(replies map[string]protocol.DiscoveryResponse) (mayCreate bool) {
	foreign := d.allForeignCallers(replies)
	d.setBootstrapBlockers(foreign)
	if len(foreign) > 0 {
		return false
	}

	for _, id := range slices.Sorted(maps.Keys(replies)) {
		if given := replies[id].ExistingClusterID; given != d.config.ClusterID {
			d.log.Error("no cluster is created: give all coordinators the same --cluster-id",
				"cluster", d.config.ClusterID, "peer", id, "other_cluster", given)
			return false
		}
	}

	// The nodes of an existing cluster retry about once a second, so give them time to call. The wait ends early
	// once the expected number of new nodes has called.
	_, newNodes := d.callers.foreignTo("" /* clusterID */)
	hasWaited := d.scope.Now() >= d.config.BootstrapDelay
	return hasWaited || newNodes >= SettingsWithDefaults(d.config.Settings).ExpectNodes
}

// setBootstrapBlockers remembers the callers that prevent the creation of a cluster, and logs them when they change.
func (d *Discovery) setBootstrapBlockers(list []protocol.ForeignNode) {
	previous := d.blockers.Swap(&list)
	hasChanged := previous == nil || !slices.Equal(*previous, list)
	if hasChanged && len(list) > 0 {
		d.log.Error("no cluster is created", "err", d.errForeignCallers(list))
	}
}

// BootstrapBlocked returns the reason why no cluster is being created, or nil.
func (d *Discovery) BootstrapBlocked() error {
	waiting := d.waiting.Load()
	awaitsOperator := waiting != nil && waiting.awaitsOperator
	if d.ClusterID() != "" || d.dir.record().wasAddedLater() || awaitsOperator {
		return nil // a cluster exists, or this coordinator is not the one to create it
	}

	// This coordinator's current callers come first. The blockers add those that other members last reported.
	if list := d.ForeignCallers(); len(list) > 0 {
		return d.errForeignCallers(list)
	}
	if list := d.blockers.Load(); list != nil && len(*list) > 0 {
		return d.errForeignCallers(*list)
	}
	if waiting != nil && waiting.awaitsPermit {
		return d.dir.errNoPermit()
	}
	return nil
}

// NoteCaller remembers the cluster of a caller that learned its cluster only after the handshake.
func (d *Discovery) NoteCaller(h protocol.Handshake) { d.callers.record(h) }

// ForgetCaller forgets a node that called without a cluster.
func (d *Discovery) ForgetCaller(name string) { d.callers.forget(name) }
