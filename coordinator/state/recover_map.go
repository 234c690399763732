package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// recoveryEpochGap is added to the highest known epoch of each partition. It is more than the
	// lost history can have had beyond that. So no epoch is used twice, and every primary takes
	// over anew.
	recoveryEpochGap = 1 << 20
	// recoveryVersionGap is added to the highest known version of the map, for the same reason.
	recoveryVersionGap = 1 << 20
)

// RecoveryPlan is what RecoverMap does, or would do.
type RecoveryPlan struct {
	ReportsRevision uint64             // the FrozenMap.ReportsRevision that the plan is based on
	Version         uint64             // of the map after the recovery
	LostNodes       []partition.NodeID // their disks are lost
	// MissingNodes must report first, or be named lost. Nodes whose certificates are revoked cannot report.
	MissingNodes []partition.NodeID
	// UnapprovedNodes have the only replicas of a partition, and have moved to another address. An
	// operator must approve them with AcceptIncarnation, or name them lost.
	UnapprovedNodes []partition.NodeID
	Partitions      []RecoveredPartition
	result          recoveredMap // valid if no node is missing
}

// recoveredMap is the map after a recovery.
type recoveredMap struct {
	nodes      []partition.Node
	partitions []partition.Configuration
}

// RecoveredPartition is a partition before and after a recovery of the map.
type RecoveredPartition struct {
	Before  partition.Configuration // in the frozen map
	Source  partition.Configuration // the one that the partition continues from
	After   partition.Configuration
	MayLose string // which acknowledged writes may be lost, "" if none
}

// PlanRecovery returns what RecoverMap would do with these nodes named lost. Its error wraps
// ErrMapNotFrozen, or says why the reports are not enough for a map.
func (m *Machine) PlanRecovery(lostNodes []partition.NodeID) (RecoveryPlan, error) {
	t := &txn{old: m.Map(), bookkeeping: &m.bookkeeping}
	return t.planRecovery(lostNodes)
}

// recoverMap replaces the frozen map with one that is made from the nodes' reports.
func (t *txn) recoverMap(c RecoverMap) error {
	p, err := t.planRecovery(c.LostNodes)
	switch {
	case err != nil:
		return fmt.Errorf("recover-map: %w", err)
	case c.ReportsRevision != p.ReportsRevision:
		return fmt.Errorf("recover-map: %w: another node has reported; look at the new preview with --dry-run, then repeat the command", ErrStale)
	case len(p.MissingNodes) > 0:
		return fmt.Errorf("recover-map: %w: %v; start them, or name each with --lost if its disk is lost", ErrReportsMissing, p.MissingNodes)
	case len(p.UnapprovedNodes) > 0:
		return fmt.Errorf("recover-map: %w: %v", ErrOnlyReplica, p.UnapprovedNodes)
	}
	if c.Access != nil && !t.bookkeeping.hasLostAccess() {
		return fmt.Errorf("recover-map: %w", ErrBadSignature)
	}
	next := *t.old
	next.Nodes, next.Partitions, next.Moves = p.result.nodes, p.result.partitions, nil
	if err := next.Validate(); err != nil {
		return fmt.Errorf("recover-map: %w: %w", ErrInvalid, err)
	}
	for i := range t.old.Nodes {
		if n, _ := next.Node(t.old.Nodes[i].ID); n.Store != t.old.Nodes[i].Store {
			t.bookkeeping.retireStore(&t.old.Nodes[i])
		}
	}
	t.nodes, t.partitions, t.moves, t.movesChanged, t.version = next.Nodes, next.Partitions, nil, true, p.Version
	for i := range t.bookkeeping.Frozen.Reports {
		t.bookkeeping.forgetUnsettled(t.bookkeeping.Frozen.Reports[i].Node.ID, 0)
	}
	t.bookkeeping.markAllAdopted(len(next.Partitions))
	if c.Access != nil {
		t.bookkeeping.restoreAccess(c.Access)
	}
	t.bookkeeping.Frozen, t.bookkeeping.RecoveredVersion = FrozenMap{}, p.Version
	t.bookkeeping.History.RecentStamps = nil // the nodes still have maps of the lost history
	t.bookkeeping.supersedeAccess()
	return nil
}

// planRecovery computes the new map from the reports.
func (t *txn) planRecovery(lostNodes []partition.NodeID) (RecoveryPlan, error) {
	b := &t.bookkeeping.Frozen
	if b.Since == 0 {
		return RecoveryPlan{}, ErrMapNotFrozen
	}
	v := &recoveryPlanner{txn: t, reportOf: map[partition.NodeID]*RecoveryReport{}, lostNodes: map[partition.NodeID]bool{}, unapproved: map[partition.NodeID]bool{}}
	for _, id := range lostNodes {
		v.lostNodes[id] = true
	}
	p := RecoveryPlan{ReportsRevision: b.ReportsRevision, Version: max(b.HighestVersion, t.old.Version, t.index) + recoveryVersionGap, LostNodes: slices.Sorted(maps.Keys(v.lostNodes))}
	for i := range b.Reports {
		if r := &b.Reports[i]; v.counts(r.Node.ID) {
			v.reports, v.reportOf[r.Node.ID] = append(v.reports, r), r
		}
	}
	p.result.nodes = v.planNodes()
	sources, err := v.findSources()
	if err != nil {
		return RecoveryPlan{}, err
	}
	p.MissingNodes = v.missingNodes(sources)
	p.Partitions, p.result.partitions = slices.Grow(p.Partitions, len(sources)), slices.Grow(p.result.partitions, len(sources))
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
		p.result.partitions = append(p.result.partitions, recovery.After)
	}
	p.UnapprovedNodes = slices.Sorted(maps.Keys(v.unapproved))
	return p, nil
}
