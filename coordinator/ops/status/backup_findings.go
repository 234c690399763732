package status

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// checkBackups finds a restore that is not complete, and scheduled backups that fail.
func (d *diagnosis) checkBackups() {
	if d.local.Map.IsStandby() {
		d.checkStandby()
	} else if d.local.Map.Settings.IsPassive || d.local.Map.Closure.IsClosed {
		d.checkClosure()
	} else if r := d.local.Map.Restore; r.IsRunning() {
		d.add(Finding{
			Code:     "restoring",
			Severity: Critical,
			Title:    "The cluster serves no clients, because a restore is not complete.",
			Runbook:  "A restore is not complete",
			Detail: fmt.Sprintf("So far it has restored %s of backup %s.",
				plural(r.Partitions, "partition", "partitions"), r.Backup),
			ToDo: "Nothing, while `holdfast backup restore` runs. If the command has exited, rerun it: " +
				"the restore continues, or the command says why it cannot.",
			Wait: "Requests for keys get status 503.",
		})
	}

	if d.local.Map.Settings.Backup.IsSet() {
		d.out.Backups = backupsOf(d.local.Map, d.clusterTime())
		d.checkSchedule(d.out.Backups)
	} else if d.local.Map.Standby.IsPromoted(d.local.Map.Restore) {
		d.addMissingSchedule()
	}
	if d.local.Map.Settings.Backup.IsContinuous() {
		d.out.Backups.Continuous = continuousBackupOf(d.local.Map, d.clusterTime())
		d.checkChangeFiles(d.out.Backups.Continuous)
		d.checkGap(d.out.Backups.Continuous)
	}
}

// Backups is the state of the backup schedule.
type Backups struct {
	Schedule  partition.BackupSchedule `json:"schedule"`
	Node      partition.NodeID         `json:"node"`           // the node that makes the next backup
	Last      *Backup                  `json:"last,omitempty"` // nil before the first backup
	IsOverdue bool                     `json:"overdue"`

	Continuous *ContinuousBackup `json:"continuous,omitempty"` // nil unless the schedule stores changes
}

// Backup is a scheduled backup.
type Backup struct {
	Name  string    `json:"name"`
	Time  time.Time `json:"time"`
	Bytes int64     `json:"bytes"`
}

func backupsOf(m *partition.Map, now time.Time) *Backups {
	b := &Backups{Schedule: m.Settings.Backup, Node: m.BackupNode(), IsOverdue: m.IsBackupOverdue(now)}
	if last := m.Backups.Last; last.Name != "" {
		b.Last = &Backup{Name: last.Name, Time: time.UnixMilli(last.Time).UTC(), Bytes: last.Bytes}
	}
	return b
}

// checkSchedule adds at most one finding. The finding names no node, because a lasting failure moves from node to node.
func (d *diagnosis) checkSchedule(b *Backups) {
	f := Finding{
		Severity: Warning,
		Runbook:  "Backups fail",
		Detail:   "The schedule has made no backup yet.",
		ToDo: fmt.Sprintf("Read the log of node %s, and check its clock. "+
			"If a backup takes longer than the interval, "+
			"raise `--rate` or `--every` with `holdfast backup schedule set`.", b.Node),
		Risk: "If the cluster is lost, so are the writes since the last backup.",
	}
	if b.Last != nil {
		f.Detail = fmt.Sprintf("The last backup is %s, from %s.", b.Last.Name, d.ago(b.Last.Time))
	}

	if attempt := d.local.Map.Backups; attempt.Failure != "" {
		f.Code = "backup-failed"
		f.Title = "The scheduled backup fails."
		f.Detail += sentence(fmt.Sprintf(" Node %s reports: %s", attempt.FailedNode, attempt.Failure))
		f.ToDo = fmt.Sprintf("Check that the nodes can write to %s, and that there is free space.", b.Schedule.URL)
		f.Wait = "The nodes retry in turn."
	}

	if b.IsOverdue {
		// Record which code this one replaces, so that no event announces the end of the failure.
		d.out.superseded = append(d.out.superseded, f.Code)
		f.Code = "backup-overdue"
		f.Title = "The scheduled backup is overdue."
	}

	if f.Code != "" { // without a code, the backup has neither failed nor become overdue
		d.add(f)
	}
}
