package health

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	backupFailedCode  = "backup-failed"
	backupOverdueCode = "backup-overdue"
)

// staysOverdue reports whether a warning about the schedule must outlast a change of its URL or its interval. Such a
// change restarts the wait for the next backup, and a new URL also clears the failure, but neither protects any data.
func (v *view) staysOverdue(now time.Time) bool {
	m := v.Map
	isRecorded := func(code string) bool { return !v.recordedStart(code, nil /* nodes */).IsZero() }
	hasWarned := isRecorded(backupOverdueCode) || (isRecorded(backupFailedCode) && m.Backups.Failure == "")
	return hasWarned && m.IsBackupOverdueSince(m.Backups.Last.Time, now)
}

// checkSchedule names no node in its finding, because a lasting failure moves from node to node.
func checkSchedule(v *view) findings {
	b := v.Backups
	if b == nil {
		return nil
	}

	f := status.Finding{
		Severity: status.Warning,
		Runbook:  "Backups fail",
		Detail:   "The schedule has made no backup yet.",
		ToDo: fmt.Sprintf("Read the log of node %s, and check its clock. "+
			"If a backup takes longer than the interval, "+
			"raise `--rate` or `--every` with `holdfast backup schedule set`.", b.Node),
		Risk: "If the cluster is lost, so are the writes since the last backup.",
	}
	if b.Last != nil {
		f.Detail = fmt.Sprintf("The last backup is %s, from %s.", b.Last.Name, v.clusterAgo(b.Last.Time))
	}

	if b.IsStale {
		f.Detail += " Later attempts are unknown until the coordinators record them."
	}

	if attempt := v.Map.Backups; attempt.Failure != "" {
		f.Code = backupFailedCode
		f.Title = "The scheduled backup fails."
		f.Detail += sentence(fmt.Sprintf(" Node %s reports: %s", attempt.FailedNode, attempt.Failure))
		f.ToDo = accessAdvice(b.Schedule.URL)
		f.Wait = "The nodes retry in turn."
	}

	if b.IsOverdue {
		f.Code = backupOverdueCode
		f.Title = "The scheduled backup is overdue."
	}

	if f.Code != "" { // without a code, the backup has neither failed nor become overdue
		return findings{f}
	}
	return nil
}

// accessAdvice says what to check after a node has failed to use a backup URL.
func accessAdvice(url string) string {
	return fmt.Sprintf("Check that the nodes can read, write and delete all files in %s, "+
		"and that there is free space.", url)
}

// checkChangeFiles finds a continuous backup that fails, or cannot keep up.
func checkChangeFiles(v *view) findings {
	if !v.Map.Settings.Backup.IsContinuous() {
		return nil
	}

	c := v.Backups.Continuous
	attempt := v.Map.Backups.Continuous
	if !c.IsBehind && attempt.Failure == "" {
		return nil
	}

	f := status.Finding{
		Code:     status.BackupBehindCode,
		Severity: status.Warning,
		Title:    "The continuous backup is falling behind.",
		Runbook:  "The continuous backup is behind",
		Detail:   "It has stored no change file yet.",
		ToDo: fmt.Sprintf("Check that all partitions accept writes. "+
			"Then check the log of node %s, its CPU, and its bandwidth to the backup URL.", c.Node),
		Risk: "If the cluster is lost, so are the writes since the newest recovery point.",
	}
	if !c.NewestPoint.IsZero() {
		f.Detail = fmt.Sprintf("Its newest recovery point is from %s.", v.clusterAgo(c.NewestPoint))
	}
	if v.Backups.IsStale {
		f.Detail += " Later attempts are unknown until the coordinators record them."
	}
	if attempt.Failure != "" {
		f.Detail += sentence(fmt.Sprintf(" Node %s reports: %s", attempt.FailedNode, attempt.Failure))
		f.ToDo = accessAdvice(v.Map.Settings.Backup.URL)
		f.Wait = "The nodes retry in turn, and the backup resumes by itself."
	}
	return findings{f}
}

// closedGapShownFor is how long a status mentions a gap after a base backup has ended it.
const closedGapShownFor = 24 * time.Hour

// checkGap finds a period to which the cluster cannot be restored.
func checkGap(v *view) findings {
	if !v.Map.Settings.Backup.IsContinuous() {
		return nil
	}

	c := v.Backups.Continuous
	f := status.Finding{
		Code:    status.BackupGapCode,
		Title:   "The continuous backup has a gap.",
		Runbook: "The continuous backup has a gap",
		ToDo:    "Find the cause in the nodes' logs. If gaps recur, raise `--watch-history`.",
	}
	from := c.GapFrom.Format(time.RFC3339)

	switch {
	case v.Map.Backups.Continuous.HasOpenGap():
		f.Severity = status.Warning
		f.Detail = fmt.Sprintf("No recovery point after %s can be restored.", from)
		f.Wait = "The cluster makes a base backup, which begins a new window."
		f.Risk = "If the cluster is lost before then, so are the writes since the gap began."
	case v.clusterTime().Sub(c.GapTo) < closedGapShownFor:
		f.Severity = status.Info
		f.Detail = fmt.Sprintf("No recovery point between %s and %s can be restored.",
			from, c.GapTo.Format(time.RFC3339))
		f.Wait = "The backup has resumed, and this note ends a day after the gap."
	default:
		return nil
	}
	return findings{f}
}

// checkStandby returns one finding about a standby, which is only a note while the standby keeps up.
func checkStandby(v *view) findings {
	if v.Standby == nil {
		return nil
	}

	s := &v.Map.Standby
	detail := fmt.Sprintf("It has the writes of cluster %s up to %s.",
		s.Source.ClusterID, v.clusterAgo(s.Progress.Point.UTC()))
	if v.Standby.IsStale {
		detail += " Later progress is unknown until the coordinators record it."
	}
	if !s.Progress.Point.IsSet() {
		detail = fmt.Sprintf("So far it has loaded %s.", plural(s.Progress.Partitions, "partition", "partitions"))
	}
	if s.Failure != "" {
		detail += sentence(fmt.Sprintf(" Node %s reports: %s", s.FailedNode, s.Failure))
	}

	f := status.Finding{
		Severity: status.Warning,
		Runbook:  "A standby is behind",
		Detail:   detail,
		Risk:     "If the old cluster is lost, a promotion takes longer or lacks more writes.",
	}

	switch {
	case s.Promotion.IsRunning:
		f.Code = "standby-promoting"
		f.Title = "The promotion of this standby is not finished."
		f.Runbook = "A switch was interrupted"
		f.ToDo = "Nothing, while `holdfast backup promote` runs. If it has exited, rerun it, or add `--cancel`."
		f.Risk = "The standby stops following at the last recovery point, and the old cluster may be closed."
	case s.Failure != "":
		f.Code = "standby-failed"
		f.Title = "The standby cannot apply the backup."
		f.ToDo = fmt.Sprintf("Check that the nodes can read %s, and run `holdfast backup verify` for it.", s.Source.URL)
		f.Wait = "The nodes retry in turn."
	case !s.Progress.Point.IsSet():
		f.Code = "standby-loading"
		f.Title = "The standby is loading a base backup."
		f.ToDo = "Nothing. It can be promoted once the backup is loaded."
	case s.Progress.Fence != "":
		f.Code = "standby-source-closed"
		f.Title = "The cluster that this standby follows is closed."
		f.Runbook = "The source of a standby is closed"
		f.Detail += fmt.Sprintf(" That cluster was then closed for a switch to cluster %s.",
			partition.StandbyOfFence(s.Progress.Fence))
		f.ToDo = "If the switch is finished, replace this standby by an empty one that follows the new cluster. " +
			"Otherwise finish or cancel the switch."
		f.Risk = "This standby receives none of the new cluster's writes."
	case v.Standby.IsBehind:
		f.Code = "standby-behind"
		f.Title = "The standby is behind."
		f.ToDo = "It has found no newer recovery point. Run `holdfast status` in the old cluster, " +
			"and check the clocks."
		if s.Progress.Newest > s.Progress.Point.Time {
			f.ToDo = "It is applying newer recovery points. If the lag keeps growing, give the standby faster nodes."
		}
	default:
		f.Code = "standby"
		f.Severity = status.Info
		f.Title = "The cluster is a standby, and serves no clients."
		f.ToDo = "Nothing. To open it to clients, run `holdfast backup promote`."
		f.Runbook = ""
		f.Risk = ""
	}
	return findings{f}
}

// missingScheduleWarnedFor is how long the lack of a schedule is a warning after a promotion. It then becomes a note,
// because the operator may have chosen to make backups in another way.
const missingScheduleWarnedFor = 7 * 24 * time.Hour

// checkMissingSchedule finds a promoted standby that has no backup schedule, or whose schedule has yet to make a backup.
func checkMissingSchedule(v *view) findings {
	s := &v.Map.Standby
	hasBackup := v.Backups != nil && v.Map.Backups.Last.Time >= s.ReachedAt
	if hasBackup || !s.IsPromoted(v.Map.Restore) {
		return nil
	}

	f := status.Finding{
		Code:     "no-backup-schedule",
		Severity: status.Warning,
		Title:    "The cluster makes no backups.",
		Runbook:  "A promoted cluster makes no backups",
		Detail:   fmt.Sprintf("It has replaced cluster %s, but a promotion does not copy the schedule.", s.Source.ClusterID),
		ToDo:     "Run `holdfast backup schedule set`, for which you can reuse the old URL.",
		Risk:     "If the cluster is lost, so are all writes since its promotion.",
	}
	if v.Backups != nil {
		f.Title = "The cluster has no backup yet."
		f.Detail = fmt.Sprintf("It has replaced cluster %s, and the first backup of its schedule is not complete.",
			s.Source.ClusterID)
		f.ToDo = fmt.Sprintf("Nothing, while node %s makes that backup.", v.Backups.Node)
	}
	if v.clusterTime().Sub(time.UnixMilli(s.ReachedAt)) > missingScheduleWarnedFor {
		f.Severity = status.Info
	}
	return findings{f}
}

// checkClosure finds the reasons other than being a standby for which a cluster is closed to clients.
func checkClosure(v *view) findings {
	if v.Standby != nil {
		return nil
	}

	if v.Map.Settings.IsPassive || v.Map.Closure.IsClosed {
		f := status.Finding{
			Code:     "closed",
			Severity: status.Critical,
			Title:    "The cluster serves no clients, because another one may be serving them.",
			Runbook:  "A switch was interrupted",
			Detail:   "Before its map was recovered, it was a standby or was closed for a switch.",
			ToDo:     "Stop it. Only if no other cluster has the data, open it with `holdfast backup restore URL --abort`.",
			Wait:     "Requests for keys get status 503.",
		}
		if c := v.Map.Closure; c.IsClosed {
			f.Detail = fmt.Sprintf("It was closed for a switch to cluster %s.", c.Switch.Standby)
			f.ToDo = "If that cluster serves, stop this one. " +
				"Otherwise rerun `holdfast backup promote --from`, or add `--cancel` to reopen this cluster."
		}
		return findings{f}
	}

	if r := v.Map.Restore; r.IsRunning() {
		return findings{{
			Code:     "restoring",
			Severity: status.Critical,
			Title:    "The cluster serves no clients, because a restore is not complete.",
			Runbook:  "A restore is not complete",
			Detail: fmt.Sprintf("So far it has restored %s of backup %s.",
				plural(r.Partitions, "partition", "partitions"), r.Backup),
			ToDo: "Nothing, while `holdfast backup restore` runs. If the command has exited, rerun it: " +
				"the restore continues, or the command says why it cannot.",
			Wait: "Requests for keys get status 503.",
		}}
	}
	return nil
}
