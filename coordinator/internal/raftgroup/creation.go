package raftgroup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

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
		"and with the original --partitions, --application and --ephemeral; "+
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
