package status

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// checkBackups finds a restore that is not complete, and scheduled backups that fail.
func (d *diagnosis) checkBackups() {
	if r := d.local.Map.Restore; r.IsRunning() {
		d.add(Finding{
			Code: "restoring", Severity: Critical, Title: "The cluster serves no clients, because a restore is not complete.", Runbook: "A restore is not complete",
			Detail: fmt.Sprintf("So far it has the keys of %s of backup %s.", plural(r.Partitions, "partition", "partitions"), r.Backup),
			ToDo:   "Nothing, while `holdfast backup restore` runs. If the command has exited, rerun it: the restore continues, or the command says why it cannot.",
			Wait:   "Requests for keys get status 503.",
		})
	}
	for i := range d.out.Nodes {
		if n := &d.out.Nodes[i]; n.Stats != nil && n.Stats.BackupFailure != "" {
			d.add(Finding{
				Code: "backup-failed", Severity: Warning, Nodes: []partition.NodeID{n.ID}, Title: "The scheduled backup fails.", Runbook: "Backups fail",
				Detail: sentence(fmt.Sprintf("Node %s reports: %s", n.ID, n.Stats.BackupFailure)),
				ToDo:   fmt.Sprintf("Check that %s can write to its `--backup-url`, and that there is free space.", n.ID),
				Wait:   "The node retries every minute.",
				Risk:   "If the cluster is lost, so are the writes since the last backup.",
			})
		}
	}
}
