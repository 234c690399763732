package status

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// closedGapShownFor is how long a status mentions a gap after a base backup has ended it.
const closedGapShownFor = 24 * time.Hour

// ContinuousBackup is the state of the continuous backup.
type ContinuousBackup struct {
	Node partition.NodeID `json:"node"` // the node that writes the change files
	// WindowFrom and NewestPoint bound the times that can be restored. WindowFrom is zero without a base backup.
	WindowFrom  time.Time `json:"window_from,omitzero"`
	NewestPoint time.Time `json:"newest_point,omitzero"`
	// GapFrom and GapTo bound the latest period that cannot be restored. GapTo is zero until a base backup ends it.
	GapFrom  time.Time `json:"gap_from,omitzero"`
	GapTo    time.Time `json:"gap_to,omitzero"`
	IsBehind bool      `json:"behind"`
}

func continuousBackupOf(m *partition.Map, now time.Time) *ContinuousBackup {
	timeOf := func(unixMilli int64) time.Time {
		if unixMilli == 0 {
			return time.Time{}
		}
		return time.UnixMilli(unixMilli).UTC()
	}

	c := m.Backups.Continuous
	return &ContinuousBackup{
		Node:        m.ChangesNode(),
		WindowFrom:  timeOf(c.WindowFrom),
		NewestPoint: timeOf(max(c.Newest, c.WindowFrom)), // a base backup is a point too
		GapFrom:     timeOf(c.GapFrom),
		GapTo:       timeOf(c.GapTo),
		IsBehind:    m.IsContinuousBackupBehind(now),
	}
}

// checkChangeFiles finds a continuous backup that fails, or cannot keep up.
func (d *diagnosis) checkChangeFiles(c *ContinuousBackup) {
	attempt := d.local.Map.Backups.Continuous
	if !c.IsBehind && attempt.Failure == "" {
		return
	}

	f := Finding{
		Code:     "backup-behind",
		Severity: Warning,
		Title:    "The continuous backup is falling behind.",
		Runbook:  "The continuous backup is behind",
		Detail:   "It has stored no change file yet.",
		ToDo: fmt.Sprintf("Check that all partitions accept writes. "+
			"Then check the log of node %s, its CPU, and its bandwidth to the backup URL.", c.Node),
		Risk: "If the cluster is lost, so are the writes since the newest point.",
	}
	if !c.NewestPoint.IsZero() {
		f.Detail = fmt.Sprintf("Its newest point is from %s.", d.ago(c.NewestPoint))
	}
	if attempt.Failure != "" {
		f.Detail += sentence(fmt.Sprintf(" Node %s reports: %s", attempt.FailedNode, attempt.Failure))
		f.ToDo = fmt.Sprintf("Check that the nodes can write to %s, and that there is free space.",
			d.local.Map.Settings.Backup.URL)
		f.Wait = "The nodes retry in turn, and the backup resumes by itself."
	}
	d.add(f)
}

// checkGap finds a period to which the cluster cannot be restored.
func (d *diagnosis) checkGap(c *ContinuousBackup) {
	f := Finding{
		Code:    "backup-gap",
		Title:   "The continuous backup has a gap.",
		Runbook: "The continuous backup has a gap",
		ToDo:    "Find the cause in the nodes' logs. If gaps recur, raise `--watch-history`.",
	}
	from := c.GapFrom.Format(time.RFC3339)

	switch {
	case d.local.Map.Backups.Continuous.HasOpenGap():
		f.Severity = Warning
		f.Detail = fmt.Sprintf("No point after %s can be restored.", from)
		f.Wait = "The cluster makes a base backup, which begins a new window."
		f.Risk = "If the cluster is lost before then, so are the writes since the gap began."
	case d.now.Sub(c.GapTo) < closedGapShownFor:
		f.Severity = Info
		f.Detail = fmt.Sprintf("No point between %s and %s can be restored.", from, c.GapTo.Format(time.RFC3339))
		f.Wait = "The backup has resumed, and this note ends a day after the gap."
	default:
		return
	}
	d.add(f)
}
