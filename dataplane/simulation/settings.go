package simulation

import (
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// replicationFactor returns the map's current factor, whereas world.settings keeps the initial one.
func (w *world) replicationFactor() int { return w.raft.machine.Map().Settings.ReplicationFactor }

// checkMinInSyncChange checks the min-in-sync of a partition's next configuration (rule C10). A recovery of the map
// may bring back any value from the lost history.
func (w *world) checkMinInSyncChange(old, next *partition.Configuration, recovers bool) {
	w.lowestMinInSync = min(w.lowestMinInSync, next.MinInSync)
	if len(old.Replicas)+len(old.Eligible) > 0 {
		w.truth[next.ID].lastMinInSync = old.MinInSync
	}

	if next.MinInSync == old.MinInSync || recovers {
		return
	}

	switch want := w.raft.machine.Map().Settings.MinInSync; {
	case next.MinInSync != want:
		w.fail(violation.InvalidMap, "%s gets min-in-sync %d, want %d as in the settings", next.ID, next.MinInSync, want)
	case next.MinInSync < old.MinInSync:
		w.coverage[minInSyncLowered]++
	case len(next.Replicas) < next.MinInSync:
		w.fail(violation.InvalidMap, "min-in-sync rises with too few replicas: %s", describeConfiguration(next))
	default:
		w.coverage[minInSyncRaised]++
	}
}

// checkSettingsFollowed checks at the end that partitions with all their replicas have the min-in-sync of the
// settings, and no excess replica.
func (w *world) checkSettingsFollowed() {
	m := w.raft.machine.Map()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		isStable := w.now > w.configuredAt[c.ID].add(replacementTime) && !w.mapNamesMissingProcess
		if !isStable || len(c.Replicas) < m.Settings.ReplicationFactor {
			continue
		}

		_, moving := m.Move(c.ID)
		hasExcess := !moving && w.profile.rebalancing && len(c.Replicas) > m.Settings.ReplicationFactor
		if c.MinInSync != m.Settings.MinInSync || hasExcess {
			w.fail(violation.AdminCommand, "SETTINGS NOT FOLLOWED: %+v: %s", m.Settings, w.describePartition(c.ID))
		}
	}
}
