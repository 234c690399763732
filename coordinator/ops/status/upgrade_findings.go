package status

import (
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const upgradeCode = "upgrade"

// checkUpgrade reports which processes are behind, and until when a rollback is possible.
func (d *diagnosis) checkUpgrade() {
	clusterVersion := d.out.Cluster.ClusterVersion
	u := d.out.Cluster.Upgrade
	if u == nil || d.report.FrozenMap != nil { // the recovery of a frozen map takes the cluster version from the nodes
		return
	}

	if u.HighestClusterVersion == clusterVersion { // no upgrade is available, but "holdfast upgrade hold" is in effect
		d.add(Finding{
			Code:     upgradeCode,
			Severity: Info,
			Title:    fmt.Sprintf("The cluster version is held at %d.", clusterVersion),
			ToDo:     "Nothing, if you finish upgrades by hand. `holdfast upgrade finish` ends the hold.",
		})
		return
	}
	d.add(d.upgradeFinding(u))
}

// upgradeFinding returns the note about an upgrade that is under way.
func (d *diagnosis) upgradeFinding(u *mapjson.Upgrade) Finding {
	f := Finding{
		Code:     upgradeCode,
		Severity: Info,
		Title: fmt.Sprintf("An upgrade from cluster version %d to %d is under way.",
			d.out.Cluster.ClusterVersion, u.HighestClusterVersion),
		Detail: fmt.Sprintf("All processes know cluster version %d.", u.HighestClusterVersion),
		ToDo:   "To raise the cluster version now: `holdfast upgrade finish`.",
		Risk:   "Once the cluster version is raised, a rollback needs a backup.",
	}
	if n := len(u.Behind); n > 0 {
		f.Detail = fmt.Sprintf("%s %s behind.", list(u.Behind), english.PluralWord(n, "is", "are"))
		f.ToDo = fmt.Sprintf("Restart %s with the new release, one process after another. "+
			"A process that is gone counts until it is removed.", list(u.Behind))
	}

	switch {
	case u.Held:
		f.Wait = "The cluster version is held, so a rollback stays possible until `holdfast upgrade finish`."
	case u.RaiseAt.IsZero():
		f.Wait = "A rollback stays possible until a day after the last process has the new release."
	default:
		f.ToDo += " To keep it: `holdfast upgrade hold`."
		f.Wait = fmt.Sprintf("A rollback is possible until %s, for %s. Then the cluster version is raised.",
			u.RaiseAt.Format("2006-01-02 15:04 UTC"), duration(u.RaiseAt.Sub(d.now)))
	}
	return f
}
