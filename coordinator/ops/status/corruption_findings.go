package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// corruptionRetention is how long a corrupt replica is still reported after its replacement, as the cause may persist.
const corruptionRetention = time.Hour

const hardwareAdvice = "Check the disk and the memory of %s, for example with `smartctl -a DEVICE` and `dmesg`."

// checkCorruptReplicas reports the nodes that hold corrupt replicas, and those that recently did.
func (d *diagnosis) checkCorruptReplicas() {
	d.checkCurrentCorruption()
	d.checkRecentCorruption()
}

// newCorruptionFinding returns the parts that both findings about corruption share.
func newCorruptionFinding() Finding {
	return Finding{
		Code:    "corrupt-replica",
		Runbook: "A replica is corrupt",
		Risk:    "A machine that has changed data once may do so again.",
	}
}

func (d *diagnosis) checkCurrentCorruption() {
	f := newCorruptionFinding()
	f.Nodes = d.nodesWhere(func(n *Node) bool { return len(n.CorruptReplicas) > 0 })
	if len(f.Nodes) == 0 {
		return
	}

	f.Severity = Warning
	f.Title = listInto(f.Nodes, "Node %s has", "Nodes %s have") + " corrupt data."
	f.Detail = d.eachNode(f.Nodes, func(n *Node) string {
		count := plural(len(n.CorruptReplicas), "corrupt replica", "corrupt replicas")
		return fmt.Sprintf("%s has %s: %s.", n.ID, count, list(n.CorruptReplicas))
	})
	f.ToDo = fmt.Sprintf(hardwareAdvice+" If other nodes are down, start them. "+
		"`holdfast partitions --partition %v` shows the other replicas. "+
		"If all are corrupt, keep their directories for `holdfast recover salvage`.",
		d.listWithHosts(f.Nodes), d.byID[f.Nodes[0]].CorruptReplicas[0])
	f.Wait = "A corrupt replica is replaced as soon as an intact one with all writes is live. " +
		"The last copy is kept."
	if ids := d.withoutIntactReplica(); len(ids) > 0 {
		f.Severity = Critical
		f.Title = sentences(f.Title, partitionsHave(ids, "no intact replica"))
		f.Wait = "Requests for the damaged keys fail. No repair starts without an intact replica."
	}
	d.addCause(f)
}

// checkRecentCorruption reports the nodes whose corrupt replicas are gone, but were found within corruptionRetention.
func (d *diagnosis) checkRecentCorruption() {
	f := newCorruptionFinding()
	var past []*mapjson.Event
	for _, e := range d.recentEvents(f.Code, corruptionRetention) {
		if n := d.byID[partition.NodeID(e.Subject)]; n != nil && len(n.CorruptReplicas) == 0 {
			past = append(past, e)
			if !slices.Contains(f.Nodes, n.ID) {
				f.Nodes = append(f.Nodes, n.ID)
			}
		}
	}
	if len(past) == 0 {
		return
	}

	f.Severity = Info
	f.Title = listInto(f.Nodes, "Node %s", "Nodes %s") + " had corrupt data in the last hour."
	f.Detail = each(past, func(e *mapjson.Event) string {
		return fmt.Sprintf("%s found it %s, in %s.", e.Subject, d.ago(e.Time), list(e.Partitions))
	})
	f.ToDo = fmt.Sprintf(hardwareAdvice+" To see the damaged files: `holdfast quarantine list --server %s`.",
		d.listWithHosts(f.Nodes), d.byID[f.Nodes[0]].HTTPAddr)
	f.Wait = "The damaged replicas have been removed, unless a recovery with `--allow-data-loss` has accepted " +
		"them. A last copy stays in the quarantine for `holdfast recover salvage`. This note ends after an hour."
	d.addCause(f)
}
