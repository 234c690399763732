package status

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Standby is the state of a cluster that follows the continuous backup of another one.
type Standby struct {
	Source partition.StandbySource `json:"source"`
	Node   partition.NodeID        `json:"node"`          // the node that applies the changes
	Time   time.Time               `json:"time,omitzero"` // the last applied point; zero while a base backup is loaded
	// LoadedPartitions counts the partitions of the base backup that are loaded.
	LoadedPartitions int     `json:"loaded_partitions"`
	LagSeconds       float64 `json:"lag_seconds"`
	IsBehind         bool    `json:"behind"`
}

// StandbyOf summarizes the state in the map.
func StandbyOf(s *partition.Standby, now time.Time) *Standby {
	out := &Standby{
		Source:           s.Source,
		LoadedPartitions: s.Progress.Partitions,
		LagSeconds:       s.Lag(now).Round(time.Millisecond).Seconds(),
		IsBehind:         s.IsBehind(now),
	}
	if s.Progress.Point.IsSet() {
		out.Time = s.Progress.Point.UTC()
	}
	return out
}

// String describes the standby in one line.
func (s *Standby) String() string {
	if s.Time.IsZero() {
		return fmt.Sprintf("loading a base backup from %s, %s done",
			s.Source.URL, plural(s.LoadedPartitions, "partition", "partitions"))
	}
	lag := time.Duration(s.LagSeconds * float64(time.Second)).Round(time.Second / 10)
	return fmt.Sprintf("lag %v, at %s; follows %s", lag, s.Time.Format(time.RFC3339), s.Source.URL)
}

// checkStandby adds one finding about a standby, which is only a note while the standby keeps up.
func (d *diagnosis) checkStandby() {
	s := &d.local.Map.Standby
	d.out.Standby = StandbyOf(s, d.clusterTime())
	d.out.Standby.Node = d.local.Map.StandbyNode()
	f := Finding{
		Severity: Warning,
		Runbook:  "A standby is behind",
		Detail:   d.describeStandby(s),
		Risk:     "If the old cluster is lost, a promotion takes longer or lacks more writes.",
	}

	switch {
	case s.Promotion.IsRunning:
		f.Code = "standby-promoting"
		f.Title = "The promotion of this standby is not finished."
		f.Runbook = "A switch was interrupted"
		f.ToDo = "Nothing, while `holdfast backup promote` runs. If it has exited, rerun it, or add `--cancel`."
		f.Risk = "The standby stops following at the last point, and the old cluster may be closed."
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
	case d.out.Standby.IsBehind:
		f.Code = "standby-behind"
		f.Title = "The standby is behind."
		f.ToDo = "It has found no newer point. Run `holdfast status` in the old cluster, and check the clocks."
		if s.Progress.Newest > s.Progress.Point.Time {
			f.ToDo = "It is applying newer points. If the lag keeps growing, give the standby faster nodes."
		}
	default:
		f.Code = "standby"
		f.Severity = Info
		f.Title = "The cluster is a standby, and serves no clients."
		f.ToDo = "Nothing. To open it to clients, run `holdfast backup promote`."
		f.Runbook = ""
		f.Risk = ""
	}
	d.add(f)
}

func (d *diagnosis) describeStandby(s *partition.Standby) string {
	text := fmt.Sprintf("It has the writes of cluster %s up to %s.", s.Source.ClusterID, d.ago(s.Progress.Point.UTC()))
	if !s.Progress.Point.IsSet() {
		text = fmt.Sprintf("So far it has loaded %s.", plural(s.Progress.Partitions, "partition", "partitions"))
	}
	if s.Failure != "" {
		text += sentence(fmt.Sprintf(" Node %s reports: %s", s.FailedNode, s.Failure))
	}
	return text
}

// missingScheduleWarnedFor is how long the lack of a schedule is a warning after a promotion. It then becomes a note,
// because the operator may have chosen to make backups in another way.
const missingScheduleWarnedFor = 7 * 24 * time.Hour

// addMissingSchedule adds the finding of a promoted standby that has no backup schedule.
func (d *diagnosis) addMissingSchedule() {
	s := &d.local.Map.Standby
	f := Finding{
		Code:     "no-backup-schedule",
		Severity: Warning,
		Title:    "The cluster makes no backups.",
		Runbook:  "A promoted cluster makes no backups",
		Detail:   fmt.Sprintf("It has replaced cluster %s, but a promotion does not copy the schedule.", s.Source.ClusterID),
		ToDo:     "Run `holdfast backup schedule set`, for which you can reuse the old URL.",
		Risk:     "If the cluster is lost, so are all writes since its promotion.",
	}
	if d.now.Sub(time.UnixMilli(s.ReachedAt)) > missingScheduleWarnedFor {
		f.Severity = Info
	}
	d.add(f)
}

// checkClosure adds the finding of a passive cluster that is not a working standby.
func (d *diagnosis) checkClosure() {
	f := Finding{
		Code:     "closed",
		Severity: Critical,
		Title:    "The cluster serves no clients, because another one may be serving them.",
		Runbook:  "A switch was interrupted",
		Detail:   "Before its map was recovered, it was a standby or was closed for a switch.",
		ToDo:     "Stop it. Only if no other cluster has the data, open it with `holdfast backup restore URL --abort`.",
		Wait:     "Requests for keys get status 503.",
	}
	if c := d.local.Map.Closure; c.IsClosed {
		f.Detail = fmt.Sprintf("It was closed for a switch to cluster %s.", c.Switch.Standby)
		f.ToDo = "If that cluster serves, stop this one. " +
			"Otherwise rerun `holdfast backup promote --from`, or add `--cancel` to reopen this cluster."
	}
	d.add(f)
}
