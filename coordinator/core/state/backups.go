package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// The map has the last scheduled backup, and the node whose turn is next. Alerts rely on it, so it must not hide that
// backups have stopped. A report counts only for the schedule's present URL, and no backup is recorded as later than
// its log entry.
//
// A report may come late or twice. So an older backup does not replace a newer one, and only the node that has the turn
// can pass it on.

// RecordBackup records a node's attempt at a scheduled backup. A failure passes the turn to the next node, which may
// have the mount or the credentials that this one lacks.
type RecordBackup struct{ Report partition.BackupReport }

func (t *txn) recordBackup(r partition.BackupReport) error {
	if s := t.old.Settings.Backup; !s.IsSet() || r.URL != s.URL {
		return fmt.Errorf("%w: the backup schedule has another URL", ErrStale)
	}
	next := t.old.Backups
	r.Made.Time = min(r.Made.Time, t.unixMilli()) // a node's fast clock must not hide that backups stop
	next.Since = min(next.Since, t.unixMilli())   // the same holds for the clock of an earlier leader
	isNewer := r.Made.Time >= next.Last.Time || next.Last.Time > t.unixMilli()
	if r.Made.Name != "" && r.Made.Name != next.Last.Name && isNewer {
		next.Last = r.Made
	}
	if r.Node == t.old.BackupNode() {
		next.Turn = r.Node
		next.Failure = r.Failure
		next.FailedNode = ""
		if r.Failure != "" {
			next.Turn = t.old.NextBackupNode(r.Node)
			next.FailedNode = r.Node
		}
	}
	if next != t.old.Backups {
		t.backups = &next
	}
	return nil
}

// restartBackups begins the wait for a schedule's next backup. The state of another URL says nothing about this one.
func (t *txn) restartBackups(s partition.BackupSchedule) {
	t.backups = &partition.Backups{}
	if s.URL == t.old.Settings.Backup.URL {
		*t.backups = t.old.Backups
	}
	if s.IsSet() {
		t.backups.Since = t.unixMilli()
	}
}

// unixMilli returns the time of the command, by the leader's clock.
func (t *txn) unixMilli() int64 { return int64(t.bookkeeping.Events.Now) }

func describeSchedule(s partition.BackupSchedule) string {
	if !s.IsSet() {
		return s.String()
	}
	return fmt.Sprintf("(%v; rate: %s)", s, describeRate(s.Rate))
}
