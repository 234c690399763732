package status

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// underReplicatedPartition is a partition with fewer replicas in sync than it should have, or without a primary.
type underReplicatedPartition struct {
	*partition.Configuration
	inSync            int // excludes replicas on nodes that are down
	canRead, canWrite bool
}

// countPartitions counts each node's replicas and the served partitions, and finds the under-replicated ones.
// It does not rely on the map to show that a node is down, because without a leader the map never changes.
func (d *diagnosis) countPartitions() {
	m := d.local.Map
	served := &d.out.Served
	served.Partitions = len(m.Partitions)
	served.Replicas = len(m.Partitions) * m.Settings.ReplicationFactor

	for i := range m.Partitions {
		c := &m.Partitions[i]
		d.countReplicasByNode(c)
		running, fullDisks := d.countRunningReplicas(c)
		p := underReplicatedPartition{Configuration: c, inSync: running}

		// A primary needs leases from all in-sync replicas, and only a new map takes one out of the set.
		canGetLeases := p.inSync > 0 && (d.canChangeMap() || p.inSync == len(p.Replicas))
		p.canRead = p.Primary != "" && canGetLeases && !d.isBlocked(p.Configuration)
		p.canWrite = p.canRead && p.inSync >= p.MinInSync
		served.ReplicasInSync += min(p.inSync, m.Settings.ReplicationFactor)
		if p.canRead {
			served.Readable++
		}

		// The next write removes full replicas, unless the partition needs them (rule C11).
		needsFullDisk := fullDisks > 0 && (p.inSync-fullDisks < p.MinInSync || !d.canChangeMap())
		d.needsFullDisk = d.needsFullDisk || needsFullDisk
		if p.canWrite && !needsFullDisk {
			served.Writable++
		}

		if !p.canWrite || p.inSync < m.Settings.ReplicationFactor {
			d.underReplicated = append(d.underReplicated, p)
		}
	}
}

// countReplicasByNode adds a partition's primary, learners and in-sync replicas to the counts of their nodes.
func (d *diagnosis) countReplicasByNode(c *partition.Configuration) {
	if n := d.byID[c.Primary]; n != nil {
		n.Primaries++
	}
	for _, r := range c.Learners {
		if n := d.byID[r.Node]; n != nil {
			n.Learners++
		}
	}
	for _, r := range c.Replicas {
		if n := d.byID[r.Node]; n != nil {
			n.Replicas++
		}
	}
}

// countRunningReplicas counts the in-sync replicas whose nodes are not down, and those among them with a full disk.
func (d *diagnosis) countRunningReplicas(c *partition.Configuration) (running, fullDisks int) {
	for _, r := range c.Replicas {
		n := d.byID[r.Node]
		if n == nil || isDown(n.State) {
			continue
		}
		running++
		if n.DiskFull {
			fullDisks++
		}
	}
	return running, fullDisks
}

// isBlocked reports whether a partition cannot serve although it has a running replica. That happens in three cases:
//   - Its only running replica is unverified, so it may have lost the end of its log in a crash (rule T4).
//   - Its primary is diverged, which means that the data is wrong although the checksums match (rule C9).
//   - Its primary is damaged, and an eligible replica could replace it (rule C9). An eligible replica is no longer in
//     sync, but still has every acknowledged write.
func (d *diagnosis) isBlocked(c *partition.Configuration) bool {
	return slices.ContainsFunc(c.Replicas, func(r partition.Replica) bool {
		n := d.byID[r.Node]
		if n == nil {
			return false
		}

		_, isUnverified := slices.BinarySearch(n.UnverifiedReplicas, c.ID)
		mayBeReplaced := len(c.Eligible) > 0 && slices.Contains(n.CorruptReplicas, c.ID)
		cannotLead := mayBeReplaced || slices.Contains(n.DivergedReplicas, c.ID)
		return isUnverified || (n.ID == c.Primary && cannotLead)
	})
}

// withoutIntactReplica returns the partitions whose in-sync and eligible replicas are all corrupt.
func (d *diagnosis) withoutIntactReplica() (ids []partition.ID) {
	for i := range d.local.Map.Partitions {
		c := &d.local.Map.Partitions[i]
		mayBeIntact := func(r partition.Replica) bool {
			n := d.byID[r.Node]
			return n == nil || !slices.Contains(n.CorruptReplicas, c.ID)
		}
		if complete := c.Complete(); len(complete) > 0 && !slices.ContainsFunc(complete, mayBeIntact) {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// canChangeMap reports whether other nodes can take over from one that fails.
func (d *diagnosis) canChangeMap() bool {
	return d.hasLeader() && d.report.FrozenMap == nil
}

// isAllServed reports whether all partitions are known to take reads and writes. A frozen map may be out of date.
func (d *diagnosis) isAllServed() bool {
	served := d.out.Served
	if served.Partitions == 0 || served.Writable != served.Partitions || d.report.FrozenMap != nil {
		return false
	}
	return len(d.withoutIntactReplica()) == 0 && len(d.failingNodes()) == 0 && len(d.nodesWhere(blocksRequests)) == 0
}

// blocksRequests reports whether requests may fail because of a node that has not caused a failover yet. Either some
// nodes cannot reach its primaries, or restarted coordinators are still waiting for its first heartbeat.
func blocksRequests(n *Node) bool {
	isUnreachablePrimary := n.Primaries > 0 && len(n.UnreachableFrom) > 0
	return isUnreachablePrimary || (n.Replicas > 0 && n.State == stateUnknown)
}

// checkOtherPartitions reports the under-replicated partitions that no finding about a node explains.
func (d *diagnosis) checkOtherPartitions() {
	if len(d.underReplicated) == 0 {
		return
	}

	f := Finding{
		Code:     "under-replicated",
		Severity: Warning,
		Title:    "Replicas are catching up.",
		Runbook:  "A replica does not catch up",
		ToDo: "If this persists, check the network between the nodes. `holdfast partitions` names the learners, " +
			"and `holdfast moves throttle RATE` lets them copy faster.",
		Wait: "Each replica is in sync as soon as it has all writes.",
	}

	active := d.nodesWhere(func(n *Node) bool { return n.Membership == partition.Active })
	switch factor := d.local.Map.Settings.ReplicationFactor; {
	case slices.ContainsFunc(d.underReplicated, d.hasNoSuccessor):
		f.Code = "no-primary"
		f.Title = "No replica can become primary."
		f.Runbook = "A partition has no primary"
		const giveUp = "If their data is lost: `holdfast recover partition --all --allow-data-loss`, which asks first."
		f.ToDo = sentences("Start the nodes that had the partitions without a primary. "+
			"If their files are damaged, save the rest with `holdfast recover salvage`.", d.ifStatesKnown(giveUp))
		f.Wait = "Only a replica that has every acknowledged write becomes primary without an operator."
	case len(active) < factor:
		f.Title = fmt.Sprintf("The cluster has %s for %d replicas of each partition.",
			plural(len(active), "active node", "active nodes"), factor)
		f.ToDo = "Add a node, or end a drain with `holdfast undrain NODE`."
		f.Wait = "Nothing changes."
	}
	d.add(d.withEffects(f, d.underReplicated))
}

// hasNoSuccessor reports whether a partition has no primary, and no replica that the coordinators will promote.
func (d *diagnosis) hasNoSuccessor(p underReplicatedPartition) bool {
	return p.Primary == "" && !slices.ContainsFunc(p.Eligible, func(r partition.Replica) bool {
		n := d.byID[r.Node]
		return n != nil && !isDown(n.State) && !slices.Contains(n.DivergedReplicas, p.ID)
	})
}

// checkPlacement finds a cluster that waits for its first nodes.
func (d *diagnosis) checkPlacement() {
	m := d.local.Map
	if m.Placed() || m.ClusterID == "" || d.report.FrozenMap != nil {
		return
	}

	down := d.nodesWhere(func(n *Node) bool { return isDown(n.State) })
	f := Finding{
		Code:     "not-placed",
		Severity: Critical,
		Title:    "No partition is placed yet.",
		Runbook:  "A node does not become ready",
		Detail:   "The cluster " + m.PlacementStatus(down) + ".",
		ToDo:     "Wait a few seconds.",
		Wait:     "Requests for keys get status 503.",
	}
	if len(m.Nodes)-len(down) < m.Settings.ExpectNodes {
		f.ToDo = fmt.Sprintf("Start nodes until %d run. `holdfast settings set expect-nodes N` changes this number.",
			m.Settings.ExpectNodes)
	}
	d.add(f)
}
