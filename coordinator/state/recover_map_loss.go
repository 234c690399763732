package state

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// describeLoss returns which acknowledged writes a partition may have lost, and which command it
// waits for, "" if neither. The command line prints it after "possible data loss".
func (v *recoveryPlanner) describeLoss(s *partitionSource, next *partition.Configuration) string {
	switch {
	case s.isForked:
		return "the writes of one of two histories; unsafe-recover chooses a replica"
	case s.isEmpty:
		return "all data: no node has a replica; unsafe-recover starts the partition empty"
	case len(next.Replicas) == 0 && len(next.Eligible) > 0:
		return "none, but no replica is in sync; recover promotes one without loss"
	case len(next.Replicas) == 0:
		return "unknown, because no replica is in sync; unsafe-recover chooses one"
	case v.mayHaveLostWrites(s):
		return "writes that were acknowledged only by lost replicas"
	}
	return ""
}

// mayHaveLostWrites reports whether an acknowledged write may be on no remaining disk. Every later
// configuration of the lost history descends from a replica that the source has in sync or
// eligible. So nothing is lost while all of those are there, or while fewer disks are lost than
// acknowledge a write. All lost nodes count: a configuration that no node has reported may have
// included them.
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
		if replica, ok := v.bookkeeping.Frozen.Reports[i].replica(s.configuration.ID); ok && replica.Configuration != nil {
			v.addLostDisks(replica.Configuration, lost)
		}
	}
	return len(lost) >= v.old.Settings.MinInSync
}

// addLostDisks adds the nodes of a configuration whose store was replaced, or whose replica is
// corrupt. A node without a replica on the same store has deleted it, which it does only when the
// replica does not count any more.
func (v *recoveryPlanner) addLostDisks(c *partition.Configuration, lost map[partition.NodeID]bool) {
	for _, m := range slices.Concat(c.Replicas, c.Learners, c.Eligible, c.Unavailable) {
		r, reported := v.report(m.Node)
		if !reported {
			continue
		}
		if replica, ok := r.replica(c.ID); r.Node.Store != m.Store || ok && replica.Lineage == 0 {
			lost[m.Node] = true
		}
	}
}
