package state

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A recovery of the map must warn about every partition that may have lost an acknowledged write. Because a part of the
// history is unknown, this file assumes the worst about the configurations that no node has reported.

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
	for _, replica := range slices.Concat(s.configuration.Replicas, s.configuration.Eligible) {
		if !v.isUpToDate(s.configuration, replica) {
			lost[replica.Node] = true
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
		stored, ok := v.bookkeeping.Frozen.Reports[i].replica(s.configuration.ID)
		if ok && stored.Configuration != nil {
			v.addLostDisks(stored.Configuration, lost)
		}
	}
	return len(lost) >= min(s.configuration.MinInSync, v.minInSyncFloor)
}

// addLostDisks adds the nodes of a configuration whose store was replaced, or whose replica is corrupt. A replica
// that is merely absent from the same store is not lost: its node deleted it, which happens only after the replica
// has stopped counting.
func (v *recoveryPlanner) addLostDisks(c *partition.Configuration, lost map[partition.NodeID]bool) {
	for _, replica := range slices.Concat(c.Replicas, c.Learners, c.Eligible, c.Unavailable) {
		r, reported := v.report(replica.Node)
		if !reported {
			continue
		}
		if stored, ok := r.replica(c.ID); r.Node.Store != replica.Store || (ok && stored.IsLost()) {
			lost[replica.Node] = true
		}
	}
}
