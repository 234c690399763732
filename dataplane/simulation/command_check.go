package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// commandChecker checks that each committed command of the coordinators did what was asked, and nothing else. It
// compares the maps before and after the command. The checks of each partition's change are in map_check.go.
type commandChecker struct {
	*journal
	issued                map[string]*adminCommand // the admin client's commands
	highestClusterVersion partition.ClusterVersion // the highest version ever reached, even before a restore
}

// checkCommand checks what a command of the coordinators' log did to the map. An admin
// command is compared with the map that the operator had read.
func (k *commandChecker) checkCommand(c state.Command, before, after *partition.Map) {
	seenMap := before
	admin, byOperator := c.(state.AdminCommand)
	if byOperator {
		a := k.issued[admin.ID]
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
		k.coverage[markedReplicasLost]++
	case state.ChangePartitions:
		for _, change := range v.Changes {
			if len(before.Partitions[change.Partition].Replicas) == 0 {
				k.coverage[recoveries]++
			}
		}
	case state.RecoverPartition:
		k.coverage[recoveries]++
		k.checkRecovery(v.Partition, seenMap, before)
	case state.UnsafeRecoverPartition:
		k.checkRecovery(v.Partition, seenMap, before)
	case state.RemoveNode:
		if n, known := before.Node(v.Node); known && !v.DiskLost && n.Membership != partition.Removing {
			k.fail(violation.AdminCommand, "%s is removed while it is %v, want removing", v.Node, n.Membership)
		}
	case state.SetWeight:
		k.checkNodeChange(v.Node, before, after, func(n *partition.Node) { n.Weight = v.Weight })
	case state.SetMembership:
		k.checkNodeChange(v.Node, before, after, func(n *partition.Node) { n.Membership = v.Membership })
		if n, known := before.Node(v.Node); known && !byOperator && n.Membership != v.PreviousMembership {
			k.fail(violation.AdminCommand, "the rebalancer changes %s from %v to %v, but it was %v",
				v.Node, v.PreviousMembership, v.Membership, n.Membership)
		}
		k.checkActiveNodes(v, after)
	case state.SetRebalance:
		if want := v.Change.ApplyTo(before.Rebalance); after.Rebalance != want {
			k.fail(violation.AdminCommand, "the rebalancing settings are %+v, want %+v", after.Rebalance, want)
		}
	case state.BeginMoves:
		if before.Rebalance.Paused {
			k.fail(violation.AdminCommand, "a move begins while rebalancing is paused")
		}
	}
}

// checkRecovery checks that a recovery replaces the configuration that the operator had
// read.
func (k *commandChecker) checkRecovery(id partition.ID, seenMap, before *partition.Map) {
	seen, _ := seenMap.Partition(id)
	replaced, _ := before.Partition(id)
	if seen == nil || !seen.Equal(replaced) {
		k.fail(violation.AdminCommand, "a recovery replaces %s, but the operator had read %v", describeConfiguration(replaced), seen)
	}
}

// checkNodeChange checks that a command changed one setting of a node and left the rest alone.
func (k *commandChecker) checkNodeChange(
	id partition.NodeID, before, after *partition.Map, change func(*partition.Node),
) {
	old, _ := before.Node(id)
	got, known := after.Node(id)
	if old == nil || !known {
		k.fail(violation.AdminCommand, "a command that changes a setting of %s adds or removes the node", id)
		return
	}

	want := *old
	change(&want)
	sameSettings := want.Membership == got.Membership && want.Weight == got.Weight
	sameProcess := want.Store == got.Store && want.IncarnationNumber == got.IncarnationNumber
	if !sameSettings || !sameProcess {
		k.fail(violation.AdminCommand, "%s is %v with weight %v, want %v with %v",
			id, got.Membership, got.Weight, want.Membership, want.Weight)
	}
}

// checkActiveNodes checks that enough active nodes are left for all replicas.
func (k *commandChecker) checkActiveNodes(v state.SetMembership, after *partition.Map) {
	active := 0
	for i := range after.Nodes {
		if after.Nodes[i].Membership == partition.Active {
			active++
		}
	}

	if v.Membership != partition.Active && active < after.Settings.ReplicationFactor {
		k.fail(violation.AdminCommand, "%s becomes %v, and leaves %d active nodes for %d replicas",
			v.Node, v.Membership, active, after.Settings.ReplicationFactor)
	}
}

// checkVersionChange checks what a command did to the cluster version.
func (k *commandChecker) checkVersionChange(a *appliedCommand) {
	k.highestClusterVersion = max(k.highestClusterVersion, a.after.ClusterVersion)
	if _, recovers := a.command.(state.RecoverMap); recovers && a.after != a.before {
		k.checkRecoveredVersion(a.reports, a.before, a.after)
		return
	}

	switch {
	case a.after.ClusterVersion < a.before.ClusterVersion:
		k.fail(violation.ClusterVersion, "%T lowers the cluster version", a.command)
	case a.after.ClusterVersion > a.before.ClusterVersion && isClusterCreated(a.before):
		k.coverage[clusterVersionsRaised]++
		k.checkVersionRaise(a.command, a.upgrade, a.after.ClusterVersion)
	}

	// Only a node that was replaced may be left behind. It stays in the map, but must not register again.
	isRaised := a.after.ClusterVersion > a.before.ClusterVersion
	isTooOld := func(n partition.Node) bool {
		before, wasKnown := a.before.Node(n.ID)
		hasRegistered := !wasKnown || before.Incarnation() != n.Incarnation()
		return (isRaised || hasRegistered) && n.HighestClusterVersion < a.after.ClusterVersion
	}
	if !a.wasRestored && slices.ContainsFunc(a.after.RemainingNodes(), isTooOld) {
		k.fail(violation.ClusterVersion, "after %T, the map has a node that does not know its cluster version", a.command)
	}
}

// checkVersionRaise checks that all coordinators support a new cluster version, and that only an operator overrides a
// hold.
func (k *commandChecker) checkVersionRaise(c state.Command, u state.Upgrade, raised partition.ClusterVersion) {
	isBehind := func(p state.ProcessClusterVersion) bool { return p.Highest < raised }
	coordinatorsReady := len(u.Coordinators) > 0 && !slices.ContainsFunc(u.Coordinators, isBehind)
	_, byOperator := c.(state.AdminCommand)
	ignoresHold := u.Held && !byOperator
	if ignoresHold || !coordinatorsReady {
		k.fail(violation.ClusterVersion, "the cluster version is raised, although it is held or a coordinator does not know it: %+v", u)
	}
}

// checkRecoveredVersion checks that a recovered map has at least the cluster version that any node has reported.
func (k *commandChecker) checkRecoveredVersion(reports []state.RecoveryReport, before, after *partition.Map) {
	reportsHigher := func(r state.RecoveryReport) bool { return r.ClusterVersion > after.ClusterVersion }
	if slices.ContainsFunc(reports, reportsHigher) {
		k.fail(violation.ClusterVersion, "recover map leaves the cluster version at %d, but a node has reported a higher one",
			after.ClusterVersion)
	}
	if after.ClusterVersion > before.ClusterVersion {
		k.coverage[clusterVersionsRecovered]++
	}
}

// checkRecoveredSettings checks that a recovered map does not undo a change that a node has reported.
func (k *commandChecker) checkRecoveredSettings(m *partition.Map, reports []state.RecoveryReport) {
	for i := range reports {
		if r := &reports[i]; r.Settings.Revision > m.Settings.Revision {
			k.fail(violation.InvalidMap, "the recovered map has the settings %+v, but %s has reported %+v", m.Settings, r.Node.ID, r.Settings)
		}
	}
}
