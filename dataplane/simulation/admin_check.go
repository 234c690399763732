package simulation

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// checkCommand checks what a command of the coordinators' log did to the map. An admin
// command is compared with the map that the operator had read.
func (w *world) checkCommand(c state.Command, before, after *partition.Map) {
	seenMap := before
	admin, byOperator := c.(state.AdminCommand)
	if byOperator {
		a := w.commands[admin.ID]
		if before != after {
			a.recordApplied()
		}
		seenMap = a.seenMap
		c = admin.Command
	}
	if before == after {
		return
	}

	switch v := c.(type) {
	case state.LoseReplicas:
		w.coverage[markedReplicasLost]++
	case state.ChangePartitions:
		for _, change := range v.Changes {
			if len(before.Partitions[change.Partition].Replicas) == 0 {
				w.coverage[recoveries]++
			}
		}
	case state.RecoverPartition:
		w.coverage[recoveries]++
		w.checkRecovery(v.Partition, seenMap, before)
	case state.UnsafeRecoverPartition:
		w.checkRecovery(v.Partition, seenMap, before)
	case state.RemoveNode:
		if n, known := before.Node(v.Node); known && !v.DiskLost && n.Membership != partition.Removing {
			w.fail("%s is removed while it is %v, want removing", v.Node, n.Membership)
		}
	case state.SetWeight:
		w.checkNodeChange(v.Node, before, after, func(n *partition.Node) { n.Weight = v.Weight })
	case state.SetMembership:
		w.checkNodeChange(v.Node, before, after, func(n *partition.Node) { n.Membership = v.Membership })
		if n, known := before.Node(v.Node); known && !byOperator && n.Membership != v.PreviousMembership {
			w.fail("the rebalancer changes %s from %v to %v, but it was %v",
				v.Node, v.PreviousMembership, v.Membership, n.Membership)
		}
		w.checkActiveNodes(v, after)
	case state.SetRebalance:
		if want := v.Change.ApplyTo(before.Rebalance); after.Rebalance != want {
			w.fail("the rebalancing settings are %+v, want %+v", after.Rebalance, want)
		}
	case state.BeginMoves:
		if before.Rebalance.Paused {
			w.fail("a move begins while rebalancing is paused")
		}
	}
}

// recordApplied counts a log entry with the command's ID that changed the map.
func (a *adminCommand) recordApplied() {
	a.applications++
	switch {
	case a.w.wereCoordinatorsRestored(): // restored coordinators may have forgotten that they applied the command
	case a.applications > 1:
		a.w.fail("%s is applied %d times", a, a.applications)
	case a.outcome == commandNotApplied || a.outcome == commandRejected:
		a.w.fail("%s is applied after it was reported as %s", a, commandOutcomeNames[a.outcome])
	}
}

// checkRecovery checks that a recovery replaces the configuration that the operator had
// read.
func (w *world) checkRecovery(id partition.ID, seenMap, before *partition.Map) {
	seen, _ := seenMap.Partition(id)
	replaced, _ := before.Partition(id)
	if seen == nil || !seen.Equal(replaced) {
		w.fail("a recovery replaces %s, but the operator had read %v", describeConfiguration(replaced), seen)
	}
}

// checkNodeChange checks that a command changed one setting of a node and left the rest alone.
func (w *world) checkNodeChange(id partition.NodeID, before, after *partition.Map, change func(*partition.Node)) {
	old, _ := before.Node(id)
	got, known := after.Node(id)
	if old == nil || !known {
		w.fail("a command that changes a setting of %s adds or removes the node", id)
		return
	}

	want := *old
	change(&want)
	sameSettings := want.Membership == got.Membership && want.Weight == got.Weight
	sameProcess := want.Store == got.Store && want.IncarnationNumber == got.IncarnationNumber
	if !sameSettings || !sameProcess {
		w.fail("%s is %v with weight %v, want %v with %v",
			id, got.Membership, got.Weight, want.Membership, want.Weight)
	}
}

// checkActiveNodes checks that enough active nodes are left for all replicas.
func (w *world) checkActiveNodes(v state.SetMembership, after *partition.Map) {
	active := 0
	for i := range after.Nodes {
		if after.Nodes[i].Membership == partition.Active {
			active++
		}
	}

	if v.Membership != partition.Active && active < after.Settings.ReplicationFactor {
		w.fail("%s becomes %v, and leaves %d active nodes for %d replicas",
			v.Node, v.Membership, active, after.Settings.ReplicationFactor)
	}
}
