package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// RecoverMap replaces a frozen map in one step, following the plan that the operator reviewed. It requires a report
// from every known node that is not declared lost, because a silent node may have adopted a later configuration.
//
// The versions of the new map and of the RBAC policy are far above all known ones, so that no number from the lost
// history is reused. The plan names each partition that may have lost an acknowledged write. It errs on the side of
// naming too many, because the operator's decision relies on that list.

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
	plan, err := t.planRecovery(c.LostNodes)
	if err != nil {
		return fmt.Errorf("recover map: %w", err)
	}
	if err := plan.checkReady(c.ReportsRevision); err != nil {
		return err
	}

	// Coordinators that still have their signing key take a policy back only through AdoptRBACPolicy.
	if c.RBACPolicy != nil && !t.bookkeeping.hasLostPolicy() {
		return fmt.Errorf("recover map: %w", ErrBadSignature)
	}

	next := *t.old
	next.Nodes = plan.nodes
	next.Partitions = nil
	next.Moves = nil
	next.Settings = plan.Settings
	for i := range plan.Partitions {
		next.Partitions = append(next.Partitions, plan.Partitions[i].After)
	}
	if err := next.Validate(); err != nil {
		return fmt.Errorf("recover map: %w: %w", ErrInvalid, err)
	}

	t.installRecoveredMap(&next, plan.Version, c.RBACPolicy)
	return nil
}

// checkReady checks that the plan rests on the reports that the operator reviewed, and that it waits for no node.
func (p *RecoveryPlan) checkReady(reviewedRevision uint64) error {
	switch {
	case reviewedRevision != p.ReportsRevision:
		return fmt.Errorf("recover map: %w: another node has reported; "+
			"look at the new preview with --dry-run, then retry the command", ErrStale)
	case len(p.MissingNodes) > 0:
		return fmt.Errorf("recover map: %w: %v; start them, or name each with --lost if its disk is lost",
			ErrReportsMissing, p.MissingNodes)
	case len(p.UnapprovedNodes) > 0:
		return fmt.Errorf("recover map: %w: %v", ErrOnlyReplica, p.UnapprovedNodes)
	}
	return nil
}

// installRecoveredMap makes a validated map the result of the command, and unfreezes it. policy is nil unless the
// coordinators have lost their own.
func (t *txn) installRecoveredMap(next *partition.Map, version uint64, policy *access.Policy) {
	for i := range t.old.Nodes {
		if n, _ := next.Node(t.old.Nodes[i].ID); n.Store != t.old.Nodes[i].Store {
			t.bookkeeping.retireStore(&t.old.Nodes[i])
		}
	}
	t.nodes = next.Nodes
	t.partitions = next.Partitions
	t.moves = nil
	t.movesChanged = true
	t.version = version
	t.settings = &next.Settings

	for i := range t.bookkeeping.Frozen.Reports {
		t.bookkeeping.forgetUnsettled(t.bookkeeping.Frozen.Reports[i].Node.ID, allStores)
	}
	t.recoverClusterVersion()
	t.recoverRestore()
	t.restartBackups(next.Settings.Backup)
	t.bookkeeping.markAllAdopted(len(next.Partitions))
	if policy != nil {
		t.bookkeeping.restorePolicy(policy, max(t.old.ClusterVersion, t.clusterVersion))
	}

	t.bookkeeping.Frozen = FrozenMap{}
	t.bookkeeping.RecoveredVersion = version

	// The nodes still hold maps of the lost history. Without earlier stamps, those count as too old to be checked,
	// and do not freeze the map again.
	t.bookkeeping.History.RecentStamps = nil
	t.bookkeeping.supersedePolicy()
}

// planRecovery computes the new map from the reports.
func (t *txn) planRecovery(lostNodes []partition.NodeID) (RecoveryPlan, error) {
	frozen := &t.bookkeeping.Frozen
	if !frozen.IsFrozen() {
		return RecoveryPlan{}, ErrMapNotFrozen
	}

	planner := newRecoveryPlanner(t, lostNodes)
	sources, err := planner.findSources()
	if err != nil {
		return RecoveryPlan{}, err
	}

	plan := RecoveryPlan{
		ReportsRevision: frozen.ReportsRevision,
		Version:         max(frozen.HighestVersion, t.old.Version, t.index) + partition.RecoveryVersionGap,
		LostNodes:       slices.Sorted(maps.Keys(planner.lostNodes)),
		MissingNodes:    planner.missingNodes(sources),
		Settings:        planner.newSettings,
		nodes:           planner.planNodes(),
	}

	plan.Partitions, plan.UnapprovedNodes = planner.planPartitions(sources)
	return plan, nil
}
