package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// SetRestore begins the restore of a backup of the data, records its progress, or ends it. The end gives every
// partition a new lineage and a new epoch. So a write of the restore that is still under way cannot follow
// the writes of clients, and cursors from before the restore get a resync.
type SetRestore struct {
	Step partition.RestoreStep
	Mask uint32 // the mask of the NewLineage at the end
}

func (t *txn) setRestore(c SetRestore) error {
	current, next := t.old.Restore, c.Step.Restore
	switch {
	case !next.IsRunning() || len(next.Backup) > partition.MaxNameSize || next.Partitions < 0 || c.Step.Begins && c.Step.Ends:
		return fmt.Errorf("%w: want the ID of a backup, of 1 to %d bytes, a number of partitions, and at most one of begins and ends", ErrInvalid, partition.MaxNameSize)
	case t.old.Application != DataNodeApplication:
		return fmt.Errorf("%w: the cluster serves application %q, and has no data nodes", ErrInvalid, t.old.Application)
	case !t.old.Placed():
		return ErrNotPlaced
	case c.Step.Begins && current.IsRunning():
		return fmt.Errorf("%w: the restore of backup %s has begun already", ErrStale, current.Backup)
	case !c.Step.Begins && current.Backup != next.Backup:
		return fmt.Errorf("%w: the cluster does not restore backup %s any more", ErrStale, next.Backup)
	case c.Step.Ends:
		if err := t.newLineage(NewLineage{Mask: c.Mask}); err != nil {
			return err
		}
		t.restore = &partition.Restore{}
	case c.Step.Begins || next.Partitions > current.Partitions:
		t.restore = &next
	}
	return nil
}

// describe returns the text of the command's event. Progress has no event, and the text "".
func (c SetRestore) describe() string {
	switch {
	case c.Step.Begins:
		return fmt.Sprintf("The restore of backup %s began, so the cluster serves no clients", c.Step.Restore.Backup)
	case c.Step.Ends:
		return fmt.Sprintf("The restore of backup %s ended, so the cluster serves clients", c.Step.Restore.Backup)
	}
	return ""
}
