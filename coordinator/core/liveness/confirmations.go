package liveness

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// maxConfirmAttempts is how often a leader proposes to confirm a node's replicas. A proposal may
// be lost, and the detector does not learn whether it was applied.
const maxConfirmAttempts = 3

// proposeConfirmations returns a command that names the nodes whose replicas of the first
// placement are on disk. The state machine then treats a missing replica as lost.
//
// A node qualifies when it applied the placement long enough ago and all its partitions are served,
// because a partition is served only after every in-sync replica has written the primary's no-op
// entry to disk.
func (d *Detector) proposeConfirmations(
	now time.Duration, m *partition.Map, health map[partition.NodeID]Health,
) []state.Command {
	var ready []partition.Replica
	for i := range m.Nodes {
		if n := &m.Nodes[i]; health[n.ID].State == Live && d.isConfirmationDue(now, n) {
			ready = append(ready, partition.Replica{Node: n.ID, Store: n.Store})
		}
	}

	if len(ready) > 0 {
		waiting := d.nodesWithUnserved(m, health)
		ready = slices.DeleteFunc(ready, func(r partition.Replica) bool { return waiting[r.Node] })
	}
	if len(ready) == 0 {
		return nil
	}

	for _, r := range ready {
		n := d.nodes[r.Node]
		n.confirmAttempts++
		n.nextConfirm = now + 2*confirmAfter
	}
	return []state.Command{state.ConfirmReplicas{Nodes: ready}}
}

// isConfirmationDue reports whether the node applied the first placement long enough ago, and it is time for another
// attempt to confirm its replicas.
func (d *Detector) isConfirmationDue(now time.Duration, n *partition.Node) bool {
	process := d.incarnations[IncarnationOf(n)]
	if process == nil || !process.hasPlacement || now-process.hasPlacementSince <= confirmAfter {
		return false
	}

	tracked := d.nodes[n.ID]
	return tracked.confirmAttempts < maxConfirmAttempts && now >= tracked.nextConfirm
}

// nodesWithUnserved returns the nodes that are in sync for a partition that is not known to be served.
func (d *Detector) nodesWithUnserved(m *partition.Map, health map[partition.NodeID]Health) map[partition.NodeID]bool {
	unserved := map[partition.ID]bool{}
	for i := range m.Nodes {
		if process := d.incarnations[IncarnationOf(&m.Nodes[i])]; process != nil {
			for _, s := range process.report.NotServing {
				unserved[s.Partition] = true
			}
		}
	}

	nodes := map[partition.NodeID]bool{}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if health[c.Primary].State != Live || unserved[c.ID] {
			for _, r := range c.Replicas {
				nodes[r.Node] = true
			}
		}
	}
	return nodes
}
