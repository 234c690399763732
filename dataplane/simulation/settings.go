package simulation

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// maxFactor is the highest replication factor of a schedule.
const maxFactor = 5

// changeSettings changes the replication factor, min-in-sync, or both. The coordinators reject some of the
// values.
func (w *world) changeSettings() {
	m := w.raft.machine.Map()
	if !m.Placed() {
		return
	}

	const factorChance, bothChance = 0.6, 0.3
	var change partition.SettingsChange
	factor := m.Settings.ReplicationFactor
	if w.chance(factorChance) {
		factor = 1 + w.pick(min(maxFactor, len(m.Nodes)))
		change.ReplicationFactor = &factor
	}
	if change.ReplicationFactor == nil || w.chance(bothChance) {
		change.MinInSync = new(w.pick(factor + 1)) // 0 is partition.FollowMajority
	}

	w.coverage[faultSettings]++
	w.runAdminCommand(state.ChangeSettings{Change: change})
}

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
		w.fail("%s gets min-in-sync %d, want %d as in the settings", next.ID, next.MinInSync, want)
	case next.MinInSync < old.MinInSync:
		w.coverage[minInSyncLowered]++
	case len(next.Replicas) < next.MinInSync:
		w.fail("min-in-sync rises with too few replicas: %s", describeConfiguration(next))
	default:
		w.coverage[minInSyncRaised]++
	}
}

// checkRecoveredSettings checks that a recovered map does not undo a change that a node has reported.
func (w *world) checkRecoveredSettings(m *partition.Map, reports []state.RecoveryReport) {
	for i := range reports {
		if r := &reports[i]; r.Settings.Revision > m.Settings.Revision {
			w.fail("the recovered map has the settings %+v, but %s has reported %+v", m.Settings, r.Node.ID, r.Settings)
		}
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
			w.fail("SETTINGS NOT FOLLOWED: %+v: %s", m.Settings, w.describePartition(c.ID))
		}
	}
}
