package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// Each partition continues from the highest configuration that any node adopted. A write is acknowledged only after
// all in-sync replicas adopt its configuration (rule W4), so no write can belong to a later one unless disks are lost.
// The new epoch is far above all reported ones, so that no epoch of the lost history is reused.
//
// A replica stays in sync only if its report shows the same store, and a copy that was in sync or eligible. Any other
// replica may lack writes, and must not become primary. If two histories may both have written in one epoch, the
// planner chooses neither, and the partition waits for an operator.

// retryAdvice begins the advice in errors that a late report may resolve.
const retryAdvice = "Running nodes report soon after the coordinators start, so retry in a few seconds. " +
	"If the error remains"

// recoveryPlanner computes a new map from the nodes' reports.
type recoveryPlanner struct {
	*txn
	lostNodes map[partition.NodeID]bool // the nodes that the operator declared lost
	reports   []*RecoveryReport         // the reports of the other nodes
	// reportOf indexes the same reports by node, because a plan looks up several for each partition.
	reportOf       map[partition.NodeID]*RecoveryReport
	newSettings    partition.Settings // the settings of the recovered map
	minInSyncFloor int                // the lowest min-in-sync that may have been set since the backup

	// unapproved collects the nodes that hold the only replicas of a partition, and have changed their address. It is
	// the only field that changes during the planning: see requireApproval.
	unapproved map[partition.NodeID]bool
}

// newRecoveryPlanner returns a planner that uses the reports of all nodes that are neither lost nor revoked.
func newRecoveryPlanner(t *txn, lostNodes []partition.NodeID) *recoveryPlanner {
	v := &recoveryPlanner{
		txn:        t,
		reportOf:   map[partition.NodeID]*RecoveryReport{},
		lostNodes:  map[partition.NodeID]bool{},
		unapproved: map[partition.NodeID]bool{},
	}
	for _, id := range lostNodes {
		v.lostNodes[id] = true
	}
	for i := range t.bookkeeping.Frozen.Reports {
		if r := &t.bookkeeping.Frozen.Reports[i]; v.trusts(r.Node.ID) {
			v.reports = append(v.reports, r)
			v.reportOf[r.Node.ID] = r
		}
	}

	v.newSettings = v.planSettings()
	v.minInSyncFloor = v.lowestMinInSync()
	return v
}

// trusts reports whether a node's report is used. The report of a revoked node is not, as an attacker may have sent it.
func (v *recoveryPlanner) trusts(id partition.NodeID) bool {
	return !v.lostNodes[id] && !v.bookkeeping.rbacPolicy().IsRevoked(access.NodeSubject(string(id)), "")
}

// report returns the report of a trusted node.
func (v *recoveryPlanner) report(id partition.NodeID) (*RecoveryReport, bool) {
	r, found := v.reportOf[id]
	return r, found
}

// planNodes returns the nodes of the new map: those that have reported, as they run now, and the
// other nodes of the old map.
func (v *recoveryPlanner) planNodes() []partition.Node {
	all := map[partition.NodeID]partition.Node{}
	for _, n := range v.old.Nodes {
		all[n.ID] = n
	}

	for _, report := range v.reports {
		n := report.Node
		if known, ok := all[n.ID]; ok {
			n.Membership = membershipOnReturn(known.Membership)
			if n.Weight == unspecifiedWeight {
				n.Weight = known.Weight
			}
		}
		n.Weight = cmp.Or(n.Weight, partition.DefaultWeight)
		all[n.ID] = n
	}

	out := make([]partition.Node, 0, len(all))
	for _, id := range slices.Sorted(maps.Keys(all)) {
		out = append(out, all[id])
	}
	return out
}

// partitionSource is the configuration that a partition continues from.
type partitionSource struct {
	configuration *partition.Configuration
	highestEpoch  partition.Epoch // the highest epoch that any node has adopted
	// isForked means that two histories wrote to the partition in the same epoch.
	isForked bool
	// isEmpty means that no remaining node has a replica.
	isEmpty bool
}

// findSources returns the source of each partition: the highest configuration that a node has
// adopted. The map's own configuration counts like an adopted one.
func (v *recoveryPlanner) findSources() ([]partitionSource, error) {
	partitions := len(v.old.Partitions)
	reportsReplicas := func(report *RecoveryReport) bool { return len(report.Replicas) > 0 }
	if partitions == 0 && (v.bookkeeping.Recreated || slices.ContainsFunc(v.reports, reportsReplicas)) {
		partitions = v.old.Settings.Partitions // the map is from before the first placement
	}

	if err := v.checkSettings(); err != nil {
		return nil, err
	}

	sources := make([]partitionSource, partitions)
	for i := range sources {
		sources[i] = v.findSource(partition.ID(i))
		if sources[i].configuration == nil {
			return nil, fmt.Errorf("%w: no node has reported a replica of %v, "+
				"and the map is from before the first placement. "+
				"%s, start the nodes that have one, or name the nodes whose disks are lost with --lost. "+
				"If the cluster has never had data, start all its processes with empty data directories",
				ErrNoReplica, partition.ID(i), retryAdvice)
		}
	}
	return sources, nil
}

// findSource returns the source of one partition. Its configuration is nil if none is known, and no lost node
// explains that.
func (v *recoveryPlanner) findSource(id partition.ID) partitionSource {
	var s partitionSource
	if cur, placed := v.old.Partition(id); placed {
		s.configuration = cur
		s.highestEpoch = cur.Epoch
	}

	for i := range v.bookkeeping.Frozen.Reports {
		report := &v.bookkeeping.Frozen.Reports[i]
		replica, ok := report.replica(id)
		if !ok {
			continue
		}

		// Even the epoch of an untrusted report must not be reused.
		s.highestEpoch = max(s.highestEpoch, replica.Epoch)
		if _, trusted := v.report(report.Node.ID); trusted {
			s = v.advanceSource(s, replica.Configuration)
		}
	}

	if s.configuration == nil && len(v.lostNodes) > 0 {
		s.isEmpty = true
		s.configuration = v.placeEmpty(id)
	}
	return s
}

// advanceSource returns s updated with the configuration c that a replica has adopted. c may be nil.
func (v *recoveryPlanner) advanceSource(s partitionSource, c *partition.Configuration) partitionSource {
	switch {
	case c == nil || (s.configuration != nil && c.Epoch < s.configuration.Epoch):
		// The replica knows nothing newer.
	case s.configuration == nil || c.Epoch > s.configuration.Epoch:
		s.configuration = c
		s.isForked = false
	case !c.Equal(s.configuration):
		return v.resolveSameEpoch(s, c)
	}
	return s
}

// resolveSameEpoch is advanceSource for two histories that used the same epoch. Writes can have been acknowledged only
// in a configuration that all its in-sync replicas adopted.
func (v *recoveryPlanner) resolveSameEpoch(s partitionSource, candidate *partition.Configuration) partitionSource {
	switch {
	case !v.isAdoptedByAll(s.configuration):
		// The current source has acknowledged nothing in this epoch, so the candidate is at least as good.
		s.configuration = candidate
	case v.isAdoptedByAll(candidate):
		s.isForked = true
	default:
		// Only the current source can have acknowledged writes, so it stays.
	}
	return s
}

// isAdoptedByAll reports whether every in-sync replica of a configuration adopted it, as far as the reports show.
func (v *recoveryPlanner) isAdoptedByAll(c *partition.Configuration) bool {
	for _, replica := range c.Replicas {
		report, reported := v.report(replica.Node)
		if !reported {
			continue // the node may have adopted c
		}
		if report.Node.Store != replica.Store || !v.hasAdopted(c, replica) {
			return false
		}
	}
	return true
}

// namedNodes returns the nodes of the old map, and those that a source names with a store that was not removed.
func (v *recoveryPlanner) namedNodes(sources []partitionSource) map[partition.NodeID]bool {
	named := map[partition.NodeID]bool{}
	for i := range v.old.Nodes {
		named[v.old.Nodes[i].ID] = true
	}
	for i := range sources {
		c := sources[i].configuration
		for _, replica := range slices.Concat(c.Replicas, c.Learners, c.Eligible, c.Unavailable) {
			if !slices.Contains(v.bookkeeping.RemovedStores, replica) {
				named[replica.Node] = true
			}
		}
	}
	return named
}

// missingNodes returns the nodes that the map or a source names, but that have not reported and were not
// declared lost. They may have adopted a later configuration.
func (v *recoveryPlanner) missingNodes(sources []partitionSource) []partition.NodeID {
	out := []partition.NodeID{}
	for id := range v.namedNodes(sources) {
		if _, reported := v.report(id); !reported && !v.lostNodes[id] {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// planPartitions returns the recovery of each partition, and the nodes that an operator must approve first.
func (v *recoveryPlanner) planPartitions(
	sources []partitionSource,
) (recovered []RecoveredPartition, unapproved []partition.NodeID) {
	recovered = slices.Grow(recovered, len(sources))
	primaries := map[partition.NodeID]int{}
	for i, source := range sources {
		recovery := RecoveredPartition{Source: *source.configuration}
		if cur, placed := v.old.Partition(partition.ID(i)); placed {
			recovery.Before = *cur
		}
		recovery.After, recovery.MayLose = v.planPartition(source, primaries)
		primaries[recovery.After.Primary]++
		recovered = append(recovered, recovery)
	}
	return recovered, slices.Sorted(maps.Keys(v.unapproved))
}

// planPartition returns the partition's new configuration, and a description of the writes that may be lost. The
// configuration is the source in a higher epoch, without lost replicas and without the incoming replica of a move.
// primaries counts the primaries that were assigned to each node so far. Nodes that need an operator's approval are
// added to v.unapproved.
func (v *recoveryPlanner) planPartition(
	source partitionSource, primaries map[partition.NodeID]int,
) (next partition.Configuration, mayLose string) {
	base := source.configuration
	next = partition.Configuration{
		ID:        base.ID,
		Lineage:   base.Lineage,
		Epoch:     max(source.highestEpoch, base.Epoch) + partition.RecoveryEpochGap,
		MinInSync: base.MinInSync,
	}

	// After a fork, no replica stays in sync, because an operator must choose between the histories.
	var demoted []partition.Replica
	if !source.isForked {
		next.Replicas, demoted = v.planInSync(base)
	}

	// An eligible replica is promoted without an operator, so there may be one only if no write can have been lost.
	if len(next.Replicas) < next.MinInSync && !source.isForked && !v.mayHaveLostWrites(&source) {
		next.Eligible = v.planEligible(base, &next)
	}

	next.Learners = v.planLearners(base, &next, demoted)
	if hasNoReplica(&next) {
		// UnsafeRecoverPartition requires a learner, even an empty one.
		source.isEmpty = true
		next.Learners = v.placeEmpty(base.ID).Learners
	}

	if len(next.Replicas) > 0 {
		next.Primary = recoveredPrimary(base, &next, primaries)
	} else {
		next.Unavailable = lastInSyncReplicas(base)
	}

	mayLose = v.describeLoss(&source, &next)
	return next, mayLose
}

// planInSync divides the in-sync replicas of base into those that stay in sync and those that must be copied again. It
// omits the replicas of nodes without a trusted report.
func (v *recoveryPlanner) planInSync(base *partition.Configuration) (inSync, demoted []partition.Replica) {
	var atNewAddress []partition.Replica
	for _, m := range base.Replicas {
		switch r, reported := v.report(m.Node); {
		case v.isUpToDate(base, m) && v.hasNewAddress(m):
			atNewAddress = append(atNewAddress, m)
		case v.isUpToDate(base, m):
			inSync = append(inSync, m)
		case reported:
			// The copy is lost or outdated, so the node receives a new one on its current store.
			demoted = append(demoted, partition.Replica{Node: m.Node, Store: r.Node.Store})
		}
	}

	if len(inSync) == 0 {
		inSync = v.requireApproval(atNewAddress)
	}
	return inSync, union(demoted, exclude(atNewAddress, inSync))
}

// planEligible returns the eligible replicas of a partition with fewer than min-in-sync in-sync replicas.
func (v *recoveryPlanner) planEligible(base, next *partition.Configuration) []partition.Replica {
	var eligible, atNewAddress []partition.Replica
	for _, replica := range union(base.Eligible, base.Replicas) {
		switch {
		case !v.hasSurvived(base, replica) || next.InSync(replica.Node):
			// The replica is gone, or is still in sync.
		case v.hasNewAddress(replica):
			atNewAddress = append(atNewAddress, replica)
		default:
			eligible = append(eligible, replica)
		}
	}

	if len(next.Replicas)+len(eligible) == 0 {
		return v.requireApproval(atNewAddress)
	}
	return eligible
}

// recoveredPrimary returns the primary of base if it is still in sync, and otherwise the in-sync node with the fewest
// primaries. next must have an in-sync replica.
func recoveredPrimary(base, next *partition.Configuration, primaries map[partition.NodeID]int) partition.NodeID {
	if next.InSync(base.Primary) {
		return base.Primary
	}
	return slices.MinFunc(next.Replicas, func(a, b partition.Replica) int {
		return cmp.Or(cmp.Compare(primaries[a.Node], primaries[b.Node]), cmp.Compare(a.Node, b.Node))
	}).Node
}

// lastInSyncReplicas returns the in-sync replicas of a configuration or, if it has none, those that it last had.
func lastInSyncReplicas(c *partition.Configuration) []partition.Replica {
	if len(c.Replicas) == 0 {
		return c.Unavailable
	}
	return c.Replicas
}

// isInSyncOrEligible reports whether the node's replica is in sync or eligible in the configuration.
func isInSyncOrEligible(c *partition.Configuration, node partition.NodeID) bool {
	_, eligible := partition.FindReplica(c.Eligible, node)
	return eligible || c.InSync(node)
}
