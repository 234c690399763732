package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A cluster runs one restore of its data at a time, and a restore never returns to an earlier phase. A late step
// therefore cannot reopen a finished restore and overwrite what clients wrote afterwards.
//
// Both the beginning and the end give every partition a new lineage and a new epoch, so that no write in flight can
// cross either of them, and cursors from before the restore are told to resync. A rejected restore has written
// nothing, so it needs no second lineage.
//
// The beginning is also a fence. A node that has missed it learns the new epochs from its peers, and would otherwise
// let its clients read a part of the backup.

// SetRestore begins restoring the data from a backup, records the progress, or ends the restore.
type SetRestore struct {
	Step partition.RestoreStep
	Mask uint32 // the NewLineage.Mask to use if the step changes the lineages
}

// earlierPhases maps each phase that a step can request to the phases that it may follow.
var earlierPhases = map[partition.RestorePhase][]partition.RestorePhase{
	partition.RestoreChecking: {},
	partition.RestoreWriting:  {partition.RestoreChecking, partition.RestoreWriting},
	partition.RestoreComplete: {partition.RestoreWriting},
	partition.RestoreRejected: {partition.RestoreChecking},
	partition.RestoreAborted: {
		partition.RestoreChecking, partition.RestoreWriting, partition.RestoreFollowing, partition.RestoreUnknown,
	},
}

func (t *txn) setRestore(c SetRestore) error {
	current := t.old.Restore
	next := c.Step.Restore
	switch {
	case !isValidRestore(&next):
		return fmt.Errorf("%w: want the IDs of a restore and a backup, of 1 to %d bytes, "+
			"a number of partitions, and a phase", ErrInvalid, partition.MaxNameSize)
	case t.old.Application != DataNodeApplication:
		return fmt.Errorf("%w: the cluster serves application %q, and has no data nodes", ErrInvalid, t.old.Application)
	case !t.old.Placed():
		return ErrNotPlaced
	case t.old.Closure.IsClosed:
		return closedError(t.old.Closure)
	case t.old.IsStandby() && t.old.Standby.Promotion.IsRunning:
		return conflictf("the standby is being promoted; first run holdfast backup promote --cancel")
	}

	isNew := next.ID != current.ID || next.Backup != current.Backup
	mayBegin := next.Phase == partition.RestoreChecking && !current.IsRunning() && c.Step.Previous == current.ID
	switch {
	case isNew && !mayBegin:
		return fmt.Errorf("%w: the cluster has had another restore meanwhile, or is another cluster; "+
			"see holdfast events", ErrStale)
	case isNew:
		// The restore begins.
	case next.Phase == current.Phase && next.Partitions <= current.Partitions:
		return nil // the step is late or a duplicate
	case !slices.Contains(earlierPhases[next.Phase], current.Phase):
		return fmt.Errorf("%w: the restore of backup %s is in the phase %q", ErrStale, current.Backup, current.Phase)
	}

	needsNewLineage := next.Phase != partition.RestoreWriting && next.Phase != partition.RestoreRejected
	if needsNewLineage {
		if err := t.newLineage(NewLineage{Mask: c.Mask}); err != nil {
			return err
		}
	}
	if isNew && t.old.ClusterVersion >= partition.ClusterVersion5 {
		for _, p := range t.partitions {
			p.Epoch += partition.FenceEpochGap
			t.setPartition(p)
		}
	}
	t.restore = &next
	t.forgetStandby()
	t.setPassive(false)
	return nil
}

// isValidRestore reports whether the restore of a step is well-formed.
func isValidRestore(r *partition.Restore) bool {
	_, isPhase := earlierPhases[r.Phase]
	hasValidIDs := r.ID != "" && r.Backup != "" && max(len(r.ID), len(r.Backup)) <= partition.MaxNameSize
	return isPhase && hasValidIDs && r.Partitions >= 0
}

// recoverRestore keeps a restore from continuing with a recovered map. The restore may have ended in the
// lost history, and would then overwrite what clients have written since.
//
// If only the nodes remember that the cluster is passive, it stays closed until an operator aborts the restore.
func (t *txn) recoverRestore() {
	if t.settings.IsPassive && !t.old.BlocksClients() {
		t.restore = &partition.Restore{Backup: "unknown", ID: "unknown", Phase: partition.RestoreUnknown}
	}
	if r := t.old.Restore; r.IsRunning() {
		r.Phase = partition.RestoreUnknown
		t.restore = &r
	}
}

// restartRestore makes a running restore begin again, because an unsafe recovery may have lost restored keys. The new
// ID stops the commands that have verified those keys already.
func (t *txn) restartRestore(lineage uint32) {
	if r := t.old.Restore; r.IsRunning() {
		r.ID = fmt.Sprintf("%08x-%d", lineage, t.index)
		r.Partitions = 0
		t.restore = &r
		t.reloadStandby()
	}
}

// describeRestore returns the text of a step's event. It returns "" for mere progress, which has no event.
func describeRestore(old, next partition.Restore) string {
	switch {
	case old.IsRunning() == next.IsRunning():
		return ""
	case next.IsRunning():
		return fmt.Sprintf("The restore of backup %s began, so the cluster serves no clients", next.Backup)
	}
	return fmt.Sprintf("The restore of backup %s ended as %s, so the cluster serves clients", next.Backup, next.Phase)
}
