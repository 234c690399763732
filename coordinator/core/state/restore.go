package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A cluster has one restore of its data at a time, and the phase of a restore never goes back. So a late step cannot
// reopen a restore, and overwrite what clients have written since its end.
//
// The beginning and the end give every partition a new lineage and a new epoch. So a write that is still under way
// cannot cross either of them, and cursors from before the restore get a resync. A restore that is rejected has written
// nothing, and needs no second lineage.

// SetRestore begins the restore of a backup of the data, records its progress, or ends it.
type SetRestore struct {
	Step partition.RestoreStep
	Mask uint32 // the mask of the NewLineage
}

// earlierPhases has the phases that a step can ask for, each with the phases that it can follow.
var earlierPhases = map[partition.RestorePhase][]partition.RestorePhase{
	partition.RestoreChecking: {},
	partition.RestoreWriting:  {partition.RestoreChecking, partition.RestoreWriting},
	partition.RestoreComplete: {partition.RestoreWriting},
	partition.RestoreRejected: {partition.RestoreChecking},
	partition.RestoreAborted:  {partition.RestoreChecking, partition.RestoreWriting, partition.RestoreUnknown},
}

func (t *txn) setRestore(c SetRestore) error {
	current := t.old.Restore
	next := c.Step.Restore
	earlier, isPhase := earlierPhases[next.Phase]
	isOther := next.ID != current.ID || next.Backup != current.Backup
	switch {
	case !isPhase || next.ID == "" || next.Backup == "" || max(len(next.ID), len(next.Backup)) > partition.MaxNameSize || next.Partitions < 0:
		return fmt.Errorf("%w: want the IDs of a restore and a backup, of 1 to %d bytes, a number of partitions, and a phase", ErrInvalid, partition.MaxNameSize)
	case t.old.Application != DataNodeApplication:
		return fmt.Errorf("%w: the cluster serves application %q, and has no data nodes", ErrInvalid, t.old.Application)
	case !t.old.Placed():
		return ErrNotPlaced
	case isOther && (next.Phase != partition.RestoreChecking || current.IsRunning() || c.Step.Previous != current.ID):
		return fmt.Errorf("%w: the cluster has had another restore meanwhile, or is another cluster; see holdfast events", ErrStale)
	case isOther: // the restore begins
	case next.Phase == current.Phase && next.Partitions <= current.Partitions:
		return nil
	case !slices.Contains(earlier, current.Phase):
		return fmt.Errorf("%w: the restore of backup %s is in the phase %q", ErrStale, current.Backup, current.Phase)
	}
	if next.Phase != partition.RestoreWriting && next.Phase != partition.RestoreRejected {
		if err := t.newLineage(NewLineage{Mask: c.Mask}); err != nil {
			return err
		}
	}
	t.restore = &next
	return nil
}

// recoverRestore keeps a restore from continuing with a recovered map. The restore may have ended in the
// lost history, and would then overwrite what clients have written since.
func (t *txn) recoverRestore() {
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
