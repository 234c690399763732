package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// RecoverMap replaces a frozen map in one step, following the plan that the operator reviewed. It requires a report
// from every known node that is not declared lost, because a silent node may have adopted a later configuration.
//
// The versions of the new map and of the RBAC policy are far above all known ones, so that no number from the lost
// history is reused. The plan names each partition that may have lost an acknowledged write. It errs on the side of
// naming too many, because the operator's decision relies on that list.

// recoveryVersionGap is added to the highest known version of the map, as partition.RecoveryEpochGap is to epochs.
const recoveryVersionGap = 1 << 20

// RecoveryPlan is what RecoverMap does, or would do.
type RecoveryPlan struct {
	ReportsRevision uint64             // the FrozenMap.ReportsRevision that the plan is based on
	Version         uint64             // the version of the map after the recovery
	LostNodes       []partition.NodeID // the nodes whose disks were declared lost
	// MissingNodes must report first, or be declared lost. Nodes whose certificates are revoked cannot report.
	MissingNodes []partition.NodeID
	// UnapprovedNodes hold the only replicas of a partition, and have moved to another address. An
	// operator must approve them with AcceptIncarnation, or declare them lost.
	UnapprovedNodes []partition.NodeID
	Partitions      []RecoveredPartition
	Settings        partition.Settings // the settings after the recovery
	nodes           []partition.Node   // the nodes after the recovery, if no node is missing
}

// RecoveredPartition is a partition before and after a recovery of the map.
type RecoveredPartition struct {
	Before  partition.Configuration // the configuration in the frozen map
	Source  partition.Configuration // the one that the partition continues from
	After   partition.Configuration
	MayLose string // which acknowledged writes may be lost, "" if none
}

// PlanRecovery returns what RecoverMap would do with these nodes declared lost. Its error wraps
// ErrMapNotFrozen, or explains why the reports do not suffice to build a map.
func (m *Machine) PlanRecovery(lostNodes []partition.NodeID) (RecoveryPlan, error) {
	t := &txn{old: m.Map(), bookkeeping: &m.bookkeeping}
	return t.planRecovery(lostNodes)
}

// recoverMap replaces the frozen map with one that is made from the nodes' reports.
func (t *txn) recoverMap(c RecoverMap) error {
	p, err := t.planRecovery(c.LostNodes)
	switch {
	case err != nil:
		return fmt.Errorf("recover map: %w", err)
	case c.ReportsRevision != p.ReportsRevision:
		return fmt.Errorf("recover map: %w: another node has reported; "+
			"look at the new preview with --dry-run, then retry the command", ErrStale)
	case len(p.MissingNodes) > 0:
		return fmt.Errorf("recover map: %w: %v; start them, or name each with --lost if its disk is lost",
			ErrReportsMissing, p.MissingNodes)
	case len(p.UnapprovedNodes) > 0:
		return fmt.Errorf("recover map: %w: %v", ErrOnlyReplica, p.UnapprovedNodes)
	}
	if c.RBACPolicy != nil && !t.bookkeeping.hasLostPolicy() {
		return fmt.Errorf("recover map: %w", ErrBadSignature)
	}

	next := *t.old
	next.Nodes = p.nodes
	next.Partitions = nil
	next.Moves = nil
	next.Settings = p.Settings
	for i := range p.Partitions {
		next.Partitions = append(next.Partitions, p.Partitions[i].After)
	}
	if err := next.Validate(); err != nil {
		return fmt.Errorf("recover map: %w: %w", ErrInvalid, err)
	}

	// All checks have passed, so the state may change from here on.
	for i := range t.old.Nodes {
		if n, _ := next.Node(t.old.Nodes[i].ID); n.Store != t.old.Nodes[i].Store {
			t.bookkeeping.retireStore(&t.old.Nodes[i])
		}
	}
	t.nodes = next.Nodes
	t.partitions = next.Partitions
	t.moves = nil
	t.movesChanged = true
	t.version = p.Version
	t.settings = &next.Settings

	for i := range t.bookkeeping.Frozen.Reports {
		t.bookkeeping.forgetUnsettled(t.bookkeeping.Frozen.Reports[i].Node.ID, allStores)
	}
	t.recoverClusterVersion()
	t.recoverRestore()
	t.restartBackups(next.Settings.Backup)
	t.bookkeeping.markAllAdopted(len(next.Partitions))
	if c.RBACPolicy != nil {
		t.bookkeeping.restorePolicy(c.RBACPolicy, max(t.old.ClusterVersion, t.clusterVersion))
	}

	t.bookkeeping.Frozen = FrozenMap{}
	t.bookkeeping.RecoveredVersion = p.Version
	t.bookkeeping.History.RecentStamps = nil // the nodes still have maps of the lost history
	t.bookkeeping.supersedePolicy()
	return nil
}

// planRecovery computes the new map from the reports.
func (t *txn) planRecovery(lostNodes []partition.NodeID) (RecoveryPlan, error) {
	b := &t.bookkeeping.Frozen
	if !b.IsFrozen() {
		return RecoveryPlan{}, ErrMapNotFrozen
	}

	v := &recoveryPlanner{
		txn:        t,
		reportOf:   map[partition.NodeID]*RecoveryReport{},
		lostNodes:  map[partition.NodeID]bool{},
		unapproved: map[partition.NodeID]bool{},
	}
	for _, id := range lostNodes {
		v.lostNodes[id] = true
	}
	for i := range b.Reports {
		if r := &b.Reports[i]; v.counts(r.Node.ID) {
			v.reports = append(v.reports, r)
			v.reportOf[r.Node.ID] = r
		}
	}
	v.newSettings = v.planSettings()
	v.lowestSetting = v.lowestMinInSync()

	sources, err := v.findSources()
	if err != nil {
		return RecoveryPlan{}, err
	}

	p := RecoveryPlan{
		ReportsRevision: b.ReportsRevision,
		Version:         max(b.HighestVersion, t.old.Version, t.index) + recoveryVersionGap,
		LostNodes:       slices.Sorted(maps.Keys(v.lostNodes)),
		MissingNodes:    v.missingNodes(sources),
		Settings:        v.newSettings,
		nodes:           v.planNodes(),
	}

	p.Partitions = slices.Grow(p.Partitions, len(sources))
	primaries := map[partition.NodeID]int{}
	for i := range sources {
		s := &sources[i]
		recovery := RecoveredPartition{Source: *s.configuration}
		if cur, placed := t.old.Partition(partition.ID(i)); placed {
			recovery.Before = *cur
		}
		recovery.After, recovery.MayLose = v.planPartition(s, primaries)
		primaries[recovery.After.Primary]++
		p.Partitions = append(p.Partitions, recovery)
	}

	p.UnapprovedNodes = slices.Sorted(maps.Keys(v.unapproved))
	return p, nil
}

// planLearners returns the learners: all eligible replicas, those that are copied again, and other
// learners of the source up to the replication factor. Moves are dropped with their incoming
// replicas.
func (v *recoveryPlanner) planLearners(
	from, next *partition.Configuration, restarted []partition.Replica,
) []partition.Replica {
	out := union(next.Eligible, exclude(restarted, next.Eligible))

	// Make two passes, to prefer the nodes that already store a replica.
	for _, withReplica := range []bool{true, false} {
		for _, m := range from.Learners {
			r, reported := v.report(m.Node)
			if !reported || len(next.Replicas)+len(out) >= v.newSettings.ReplicationFactor || next.InSync(m.Node) {
				continue
			}
			if _, listed := partition.FindReplica(out, m.Node); listed {
				continue
			}
			if _, ok := r.replica(from.ID); ok == withReplica {
				out = union(out, []partition.Replica{{Node: m.Node, Store: r.Node.Store}})
			}
		}
	}

	if len(next.Replicas) == 0 {
		out = union(out, v.unlistedReplicas(from, next, out))
	}
	return out
}

// unlistedReplicas returns the replicas that neither the source nor the new configuration lists. If
// no replica is in sync, they become learners, so that UnsafeRecoverPartition can choose one.
func (v *recoveryPlanner) unlistedReplicas(
	from, next *partition.Configuration, listed []partition.Replica,
) []partition.Replica {
	var out []partition.Replica
	for _, r := range v.reports {
		if replica, ok := r.replica(from.ID); !ok || replica.IsLost() {
			continue
		}
		if _, isListed := partition.FindReplica(listed, r.Node.ID); isListed || next.InSync(r.Node.ID) {
			continue
		}
		out = append(out, partition.Replica{Node: r.Node.ID, Store: r.Node.Store})
	}
	return out
}

// placeholderLineage is the lineage of a partition that was placed without data. It has no in-sync
// replica until UnsafeRecoverPartition sets another lineage.
const placeholderLineage = 1

// placeEmpty places a partition of which no remaining node stores a replica. The configuration consists only of
// learners, on nodes that have reported, so that UnsafeRecoverPartition can start the partition empty.
func (v *recoveryPlanner) placeEmpty(id partition.ID) *partition.Configuration {
	c := &partition.Configuration{ID: id, Epoch: 1, Lineage: placeholderLineage, MinInSync: v.newSettings.MinInSync}
	for i := range v.reports {
		n := &v.reports[(int(id)+i)%len(v.reports)].Node
		known, ok := v.old.Node(n.ID)
		isLeaving := ok && known.Membership != partition.Active && known.Membership != partition.Replaced
		if isLeaving {
			continue
		}
		if len(c.Learners) < v.newSettings.ReplicationFactor {
			c.Learners = union(c.Learners, []partition.Replica{{Node: n.ID, Store: n.Store}})
		}
	}
	return c
}

// A node may have moved to another address while the map was frozen, and its earlier process may still be running at
// the old address with the original data directory. As in a normal registration, such a node copies its data from
// other in-sync replicas. If there are none, an operator must approve its directory.

// hasMoved reports whether an earlier incarnation of the replica's node may run at another address.
func (v *recoveryPlanner) hasMoved(m partition.Replica) bool {
	r, reported := v.report(m.Node)
	return reported && r.AddressChanged
}

// approvedReplicas returns the replicas whose nodes an operator has approved.
func (v *recoveryPlanner) approvedReplicas(moved []partition.Replica) []partition.Replica {
	var out []partition.Replica
	for _, m := range moved {
		if r, reported := v.report(m.Node); reported && r.Approved {
			out = append(out, m)
		}
	}
	return out
}

// requireApproval records that an operator must approve the nodes of these replicas.
func (v *recoveryPlanner) requireApproval(moved []partition.Replica) {
	for _, m := range moved {
		v.unapproved[m.Node] = true
	}
}

// describeLoss describes which acknowledged writes a partition may have lost, and which command it is waiting for.
// It returns "" if there is nothing to report. The command line prints the text after "possible data loss".
func (v *recoveryPlanner) describeLoss(s *partitionSource, next *partition.Configuration) string {
	switch {
	case s.isForked:
		return "the writes of one of two histories; holdfast recover partition --allow-data-loss chooses a replica"
	case s.isEmpty:
		return "all data: no node has a replica; " +
			"holdfast recover partition --allow-data-loss starts the partition empty"
	case len(next.Replicas) == 0 && len(next.Eligible) > 0:
		return "none, but no replica is in sync; an eligible one becomes primary when its node runs"
	case len(next.Replicas) == 0:
		return "unknown, because no replica is in sync; holdfast recover partition --allow-data-loss chooses one"
	case v.mayHaveLostWrites(s):
		return "writes that were acknowledged only by lost replicas"
	}
	return ""
}

// mayHaveLostWrites reports whether an acknowledged write may be missing from all remaining disks.
//
// Every later configuration of the lost history descends from a replica that is in sync or eligible in the source.
// Nothing is lost if all those replicas survive, or if fewer disks are lost than it takes to acknowledge a write.
// For the second test, all lost nodes count, because an unreported configuration may have included them. Such a
// configuration may also have used any min-in-sync that was set since the backup.
func (v *recoveryPlanner) mayHaveLostWrites(s *partitionSource) bool {
	lost := map[partition.NodeID]bool{}
	for _, m := range slices.Concat(s.configuration.Replicas, s.configuration.Eligible) {
		if !v.hasCountedReplica(s.configuration, m) || v.isOutdated(s.configuration, m) {
			lost[m.Node] = true
		}
	}
	if len(lost) == 0 {
		return false
	}

	for id := range v.lostNodes {
		lost[id] = true
	}
	cur, placed := v.old.Partition(s.configuration.ID)
	if placed {
		v.addLostDisks(cur, lost)
	}
	for i := range v.bookkeeping.Frozen.Reports {
		replica, ok := v.bookkeeping.Frozen.Reports[i].replica(s.configuration.ID)
		if ok && replica.Configuration != nil {
			v.addLostDisks(replica.Configuration, lost)
		}
	}
	return len(lost) >= min(s.configuration.MinInSync, v.lowestSetting)
}

// addLostDisks adds the nodes of a configuration whose store was replaced, or whose replica is corrupt. A replica
// that is merely absent from the same store is not lost: its node deleted it, which happens only after the replica
// has stopped counting.
func (v *recoveryPlanner) addLostDisks(c *partition.Configuration, lost map[partition.NodeID]bool) {
	for _, m := range slices.Concat(c.Replicas, c.Learners, c.Eligible, c.Unavailable) {
		r, reported := v.report(m.Node)
		if !reported {
			continue
		}
		if replica, ok := r.replica(c.ID); r.Node.Store != m.Store || (ok && replica.IsLost()) {
			lost[m.Node] = true
		}
	}
}
