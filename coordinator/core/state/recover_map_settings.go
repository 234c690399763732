package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// The settings in the coordinators' backup may be outdated, and those from their flags may be wrong. A recovery
// therefore trusts what the nodes report, so that it neither deletes replicas nor assigns keys to other partitions.

// planSettings returns the settings of the recovered map, which are the newest that any node reported. With the
// backup's settings, the rebalancer would undo later changes and delete replicas. The flags of recreated
// coordinators are used only if no node knows the settings.
func (v *recoveryPlanner) planSettings() partition.Settings {
	newest := v.old.Settings
	fromFlags := v.settingsComeFromFlags()
	for _, r := range v.reports {
		// A report cannot change the settings that are fixed when the cluster is created.
		s := r.Settings
		s.Partitions = newest.Partitions
		s.Ephemeral = newest.Ephemeral
		if s.Validate() == nil && (fromFlags || s.Revision > newest.Revision) {
			newest = s
			fromFlags = false
		}
	}
	return newest
}

// settingsComeFromFlags reports whether the map's settings are only the flags of recreated coordinators.
func (v *recoveryPlanner) settingsComeFromFlags() bool {
	return v.bookkeeping.Recreated && !v.old.Placed()
}

// lowestMinInSync returns the lowest min-in-sync that may have been set since the backup. Earlier values matter
// because a partition with too few in-sync replicas keeps its low number even after the setting is raised.
func (v *recoveryPlanner) lowestMinInSync() int {
	lowest := v.newSettings.MinInSync
	revisions := map[uint64]bool{}
	if !v.settingsComeFromFlags() {
		lowest = min(lowest, v.old.Settings.MinInSync)
		revisions[v.old.Settings.Revision] = true
	}
	for _, r := range v.reports {
		if s := r.Settings; s.MinInSync > 0 && s.Revision >= v.old.Settings.Revision {
			lowest = min(lowest, s.MinInSync)
			revisions[s.Revision] = true
		}
	}

	// A revision that neither the map nor a node knows could have set any number.
	for revision := range revisions {
		if revision < v.newSettings.Revision && !revisions[revision+1] {
			return 1
		}
	}
	return lowest
}

// checkSettings verifies that recreated coordinators were started with the number of partitions that the nodes
// know. A different number would assign keys to the wrong partitions.
func (v *recoveryPlanner) checkSettings() error {
	if !v.bookkeeping.Recreated || len(v.old.Partitions) > 0 {
		return nil
	}

	configured := v.old.Settings
	settingsReported := false // some node has reported the settings
	impliedCount := 0         // the number of partitions that the reported replicas imply
	for i := range v.bookkeeping.Frozen.Reports {
		r := &v.bookkeeping.Frozen.Reports[i]
		// Unlike the rest of the plan, this check also uses the reports of lost nodes.
		isRevoked := !v.trusts(r.Node.ID) && !v.lostNodes[r.Node.ID]
		if isRevoked {
			continue
		}
		for _, replica := range r.Replicas {
			impliedCount = max(impliedCount, int(replica.Partition)+1)
		}

		s := r.Settings
		if s == (partition.Settings{}) {
			continue
		}
		settingsReported = true
		if s.Partitions != configured.Partitions {
			return fmt.Errorf("%w: node %s knows other settings of the cluster; "+
				"start the coordinators again with empty data directories and --partitions %d",
				ErrInvalid, r.Node.ID, s.Partitions)
		}
	}

	if settingsReported {
		return nil
	}

	// No node knows the settings, so the highest reported partition is the only evidence.
	if impliedCount == 0 {
		return fmt.Errorf("%w: no node has reported a replica yet. %s, start the nodes that are missing",
			ErrNoReplica, retryAdvice)
	}
	if impliedCount != configured.Partitions {
		return fmt.Errorf("%w: the coordinators were started for %d partitions, "+
			"and the last one on any node that has reported is %v. %s, start the nodes that are missing",
			ErrNoReplica, configured.Partitions, partition.ID(max(0, impliedCount-1)), retryAdvice)
	}
	return nil
}
