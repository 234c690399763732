package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// awaitedComparisons returns the partitions of the unverified replicas on the given nodes, and the other nodes whose
// logs these replicas could be compared with.
func (d *diagnosis) awaitedComparisons(nodes []partition.NodeID) (waiting []partition.ID, awaited []partition.NodeID) {
	for _, node := range nodes {
		for _, id := range d.byID[node].UnverifiedReplicas {
			if c, placed := d.local.Map.Partition(id); placed {
				waiting = append(waiting, id)
				awaited = append(awaited, partition.NodeIDs(c.Complete())...)
			}
		}
	}

	slices.Sort(awaited)
	awaited = slices.DeleteFunc(slices.Compact(awaited), func(id partition.NodeID) bool {
		return slices.Contains(nodes, id)
	})
	return waiting, awaited
}

// checkUnverifiedReplicas finds restarted nodes that wait for another log to compare theirs with.
func (d *diagnosis) checkUnverifiedReplicas() {
	nodes := d.nodesWhere(func(n *Node) bool { return len(n.UnverifiedReplicas) > 0 })
	if len(nodes) == 0 {
		return
	}
	waiting, awaited := d.awaitedComparisons(nodes)

	// This finding explains the waiting partitions, so no other one should claim that they are catching up.
	d.underReplicated = slices.DeleteFunc(d.underReplicated, func(p underReplicatedPartition) bool {
		return slices.Contains(waiting, p.ID)
	})
	d.add(d.unverifiedReplicasFinding(nodes, waiting, awaited))
}

// unverifiedReplicasFinding returns the finding for the results of awaitedComparisons. Its advice is milder if no WAL
// shows signs of damage.
func (d *diagnosis) unverifiedReplicasFinding(
	nodes []partition.NodeID, waiting []partition.ID, awaited []partition.NodeID,
) Finding {
	start := fmt.Sprintf("Start %s. One more replica of each partition is enough.", list(awaited))
	giveUp := d.ifStatesKnown("If they are permanently gone, accept the risk: " +
		"`holdfast recover partition --all --allow-data-loss`, which asks first.")
	f := Finding{
		Code:     "unverified-replica",
		Severity: Critical,
		Nodes:    nodes,
		Runbook:  "A restarted node waits for another replica",
		Title: listInto(nodes, "Node %s has restarted, and waits", "Nodes %s have restarted, and wait") +
			" for another replica.",
		Detail: sentences("A node cannot tell whether its WAL has lost the last writes.",
			partitionsHave(waiting, "no in-sync or eligible replica to compare it with")),
		ToDo: sentences(start, giveUp),
		Wait: "These partitions serve nothing.",
		Risk: "If the end of the WAL is damaged, `--allow-data-loss` loses the last acknowledged writes.",
	}

	suspect := d.nodesWhere(func(n *Node) bool { return len(n.UnverifiedReplicas) > 0 && !n.IntactWAL })
	switch {
	case len(suspect) == 0:
		f.ToDo = sentences(start, d.ifStatesKnown("Or end the wait now: `holdfast recover partition --all`."))
		f.Wait = fmt.Sprintf("These partitions serve nothing. If enough nodes run for writes, "+
			"the wait ends %v after the restart.", time.Duration(d.report.ReplaceAfter))
		f.Risk = "The WAL shows no sign of damage. " +
			"The end of the wait loses writes only if the disk has silently lost synced data."
	case d.local.Map.ClusterVersion >= partition.ClusterVersion3:
		f.Detail = sentences(f.Detail, fmt.Sprintf("The WAL of %s may be damaged, so the wait does not end by itself.",
			list(suspect)))
	}
	return f
}

// checkPreservedReplicas finds the nodes that have returned with writes that their partitions lack (rule T5).
func (d *diagnosis) checkPreservedReplicas() {
	nodes := d.nodesWhere(func(n *Node) bool { return n.Stats != nil && n.Stats.PreservedReplicas > 0 })
	if len(nodes) == 0 {
		return
	}

	count := 0
	for _, node := range nodes {
		count += d.byID[node].Stats.PreservedReplicas
	}

	d.add(Finding{
		Code:     "preserved-replica",
		Severity: Warning,
		Nodes:    nodes,
		Runbook:  "A node returns with writes that a partition lacks",
		Title:    nodesAre(nodes) + " back with writes that the cluster lacks. They may never have been acknowledged.",
		Detail: plural(count, "replica is", "replicas are") +
			" preserved in the quarantine. `holdfast quarantine list` names the partitions.",
		ToDo: fmt.Sprintf("Read the copies with `holdfast recover salvage`, and write again what you need. "+
			"Then run `holdfast quarantine empty` on %s.", list(nodes)),
		Wait: "The copies keep their disk space.",
		Risk: "Usually these writes were in progress at the crash. " +
			"Otherwise another disk has lost acknowledged writes.",
	})
}
