package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// The map records the last scheduled backup, and the node that is assigned to make the next one. Alerts rely on this
// record, so it must never hide that backups have stopped. A report therefore counts only for the schedule's current
// URL, and no backup is dated later than its log entry.
//
// Because a report may arrive late or twice, an older backup never replaces a newer one, and only the assigned node
// can pass the assignment on.

// RecordBackup records a node's attempt at a scheduled backup. A failure passes the assignment to the next node, which
// may have the mount or the credentials that this one lacks.
type RecordBackup struct{ Report partition.BackupReport }

func (t *txn) recordBackup(r partition.BackupReport) error {
	if s := t.old.Settings.Backup; !s.IsSet() || r.URL != s.URL {
		return fmt.Errorf("%w: the backup schedule has another URL", ErrStale)
	}

	if r.IsContinuous() {
		t.recordContinuousBackup(r)
		return nil
	}

	// Neither the fast clock of a node nor that of an earlier leader may hide that backups have stopped.
	now := t.unixMilli()
	next := t.old.Backups
	r.Made.Time = min(r.Made.Time, now)
	next.Since = min(next.Since, now)

	isAnotherBackup := r.Made.Name != "" && r.Made.Name != next.Last.Name
	isNewer := r.Made.Time >= next.Last.Time
	lastIsMisdated := next.Last.Time > now
	if isAnotherBackup && (isNewer || lastIsMisdated) {
		next.Last = r.Made
	}

	if r.Node == t.old.BackupNode() {
		next.Failure = r.Failure
		if r.Failure == "" {
			next.Turn = r.Node
			next.FailedNode = ""
		} else {
			next.Turn = t.old.NextBackupNode(r.Node)
			next.FailedNode = r.Node
		}
	}

	if next != t.old.Backups {
		t.backups = &next
	}
	return nil
}

// restartBackups starts waiting for the next backup of a changed schedule. The recorded state is kept only if the URL
// stays the same.
func (t *txn) restartBackups(s partition.BackupSchedule) {
	t.backups = &partition.Backups{}
	if s.URL == t.old.Settings.Backup.URL {
		*t.backups = t.old.Backups
	}
	if !s.IsContinuous() {
		t.backups.Continuous = partition.ContinuousBackup{}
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
