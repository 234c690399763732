package state

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// These predicates compare the report of a replica with base, the configuration that its partition continues from.
// A replica without a trusted report never counts as surviving, because nothing proves that it holds every write.

// hasSurvived reports whether a replica that is in sync or eligible in base still exists. Its node must
// have reported the same store, and a replica of the same lineage that was in sync or eligible in the configuration
// it last adopted. A stateless application reports its replicas while it runs, but none after a restart.
func (v *recoveryPlanner) hasSurvived(base *partition.Configuration, replica partition.Replica) bool {
	report, reported := v.report(replica.Node)
	if !reported || report.Node.Store != replica.Store {
		return false
	}

	stored, ok := report.replica(base.ID)
	if !ok || stored.IsLost() {
		return false
	}
	if stored.Lineage != base.Lineage {
		// An unsafe recovery may have chosen the replica, whose node has not learned of that yet.
		return len(base.Replicas) == 1 && base.InSync(replica.Node) && stored.Epoch < base.Epoch
	}

	// A replica that was lost after the backup may have returned as a learner, whose copy can be incomplete.
	adopted := stored.Configuration
	return adopted != nil && (adopted.Equal(base) || isInSyncOrEligible(adopted, replica.Node))
}

// isUpToDate reports whether a replica of base still exists, and shows no sign of being an earlier copy.
func (v *recoveryPlanner) isUpToDate(base *partition.Configuration, replica partition.Replica) bool {
	return v.hasSurvived(base, replica) && !v.isOutdated(base, replica)
}

// isOutdated reports whether the replica has not adopted base, while another in-sync replica
// has. Its data directory may have been restored from an earlier copy.
func (v *recoveryPlanner) isOutdated(base *partition.Configuration, replica partition.Replica) bool {
	return !v.hasAdopted(base, replica) && slices.ContainsFunc(base.Replicas, func(other partition.Replica) bool {
		return v.hasSurvived(base, other) && v.hasAdopted(base, other)
	})
}

// hasAdopted reports whether the replica's node has adopted exactly this configuration.
func (v *recoveryPlanner) hasAdopted(base *partition.Configuration, replica partition.Replica) bool {
	report, reported := v.report(replica.Node)
	if !reported {
		return false
	}
	stored, ok := report.replica(base.ID)
	return ok && stored.Configuration != nil && stored.Configuration.Equal(base)
}
