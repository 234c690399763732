package state

import (
	"cmp"

	"github.com/holdfast-io/holdfast/partition"
)

// Operators rely on the recorded window, so it must never span a gap. A new chain therefore ends the window at once,
// and only a report about that same chain begins the next one. Only the assigned node can change the record,
// because a node that was paused may report on a chain that has long ended.

// recordContinuousBackup records a report about the change files or about their window.
func (t *txn) recordContinuousBackup(r partition.BackupReport) {
	if !t.old.Settings.Backup.IsContinuous() {
		return
	}

	next := t.old.Backups
	if r.Changes != nil && r.Node == t.old.ChangesNode() {
		t.recordChanges(&next.Continuous, r.Node, r.Changes)
	}
	if r.Window != nil && r.Node == t.old.BackupNode() && r.Window.Chain == next.Continuous.Chain {
		recordWindow(&next.Continuous, r.Window)
	}
	if next != t.old.Backups {
		t.backups = &next
	}
}

// recordChanges records the report of the assigned node. The report replaces even a newer point, because a
// point that a wrong clock has dated in the future must not hide that the backup has stopped.
func (t *txn) recordChanges(c *partition.ContinuousBackup, node partition.NodeID, r *partition.ChangesReport) {
	c.Failure = r.Failure
	if r.Failure != "" {
		c.Turn = t.old.NextBackupNode(node)
		c.FailedNode = node
		return
	}

	if r.Chain != c.Chain {
		endWindow(c, c.Newest)
	}
	c.Turn = node
	c.FailedNode = ""
	c.Chain = r.Chain
	c.Newest = r.Newest
}

func recordWindow(c *partition.ContinuousBackup, r *partition.WindowReport) {
	if r.From == 0 {
		// Unless a change file is missing, the base backups are, and with them the whole window.
		endWindow(c, cmp.Or(r.LastGood, c.WindowFrom))
		return
	}

	c.WindowFrom = r.From
	switch {
	case r.From <= c.GapFrom: // the missing files were put back
		c.GapFrom = 0
		c.GapTo = 0
	case c.HasOpenGap():
		c.GapTo = r.From
	}
}

// endWindow begins a gap, unless there is no window.
func endWindow(c *partition.ContinuousBackup, at int64) {
	if c.WindowFrom != 0 {
		c.WindowFrom = 0
		c.GapFrom = at
		c.GapTo = 0
	}
}
