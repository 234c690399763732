package simulation

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// checkApplied runs all checks of a command that the coordinators have committed, and counts its effects.
func (w *world) checkApplied(a *appliedCommand) {
	w.commandChecker.checkVersionChange(a)
	if w.trace.text {
		w.logf("coordinators apply %T %s", a.command, describeResult(a.result))
	}

	w.coverage[logsAccepted] += uint64(len(a.after.Switchpoints) - len(a.before.Switchpoints))
	w.coverage.countRejections(a.result)
	w.coverage.countMoves(a.command, a.before, a.after, a.result)

	w.commandChecker.checkCommand(a.command, a.before, a.after)
	w.moveChecker.checkCommand(a)
	w.raft.checkFreeze(a)
	if a.after != a.before {
		w.checkMapChange(a.command, a.reports, a.before, a.after)
	}
}

// checkMapChange checks the map that a command has produced. reports are what the nodes had reported before the
// command, for a recovery of the map.
func (w *world) checkMapChange(c state.Command, reports []state.RecoveryReport, before, after *partition.Map) {
	_, recovers := c.(state.RecoverMap)
	if recovers {
		w.raft.recordMapRecovered(after)
		w.commandChecker.checkRecoveredSettings(after, reports)
	}
	w.closures.noteFence(before, after)
	w.trace.mix(uint64(w.now), after.Version)
	if err := after.Validate(); err != nil {
		w.fail(violation.InvalidMap, "the map is invalid after %T: %v", c, err)
	}

	for i := range min(len(before.Partitions), len(after.Partitions)) {
		old := &before.Partitions[i]
		next := &after.Partitions[i]
		if next.Epoch != old.Epoch {
			w.checkPartitionChange(old, next, recovers)
		}
	}
}

// checkPartitionChange checks a partition's change, and counts its kind.
func (w *world) checkPartitionChange(old, next *partition.Configuration, recovers bool) {
	if w.trace.text {
		w.logf("map: %s", describeConfiguration(next))
	}

	switch {
	case next.Epoch < old.Epoch:
		w.fail(violation.InvalidMap, "the epoch of %s goes back from %d to %d", next.ID, old.Epoch, next.Epoch)
	case next.Epoch > old.Epoch+1 && !recovers && !w.closures.isFence(next.Epoch):
		w.fail(violation.InvalidMap, "one command raises the epoch of %s from %d to %d, want by 1", next.ID, old.Epoch, next.Epoch)
	case next.Lineage != old.Lineage && w.mayChangeLineage(): // nothing may be lost
		w.coverage[faultNewLineage]++
	case next.Lineage != old.Lineage && !w.profile.unsafeRecovery && !recovers:
		w.fail(violation.InvalidMap, "%s has a new lineage without an unsafe recovery", next.ID)
	case next.Lineage != old.Lineage:
		w.coverage[unsafeRecoveries]++
		w.truth[next.ID].startLineage(old, next)
	}

	w.configuredAt[next.ID] = w.now
	w.stopReplacedSolePrimary(old, next)
	w.coverage.countPartitionChange(old, next)
	w.checkMinInSyncChange(old, next, recovers)
	w.countRemovals(old, next)
	w.truth[next.ID].checkCopies("after a change of the map")
}
