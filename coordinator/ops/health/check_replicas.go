package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// checkOtherPartitions reports the under-replicated partitions that no finding about a node explains.
func checkOtherPartitions(v *view, l *ledger) findings {
	if len(l.unexplained) == 0 {
		return nil
	}

	f := status.Finding{
		Code:     "under-replicated",
		Severity: status.Warning,
		Title:    "Replicas are catching up.",
		Runbook:  "A replica does not catch up",
		ToDo: "If this persists, check the network between the nodes. `holdfast partitions` lists the learners, " +
			"and `holdfast moves throttle RATE` lets them copy faster.",
		Wait: "Each replica is in sync as soon as it has all writes.",
	}

	active := v.nodesWhere(func(n *node) bool { return n.Membership == partition.Active })
	switch factor := v.Map.Settings.ReplicationFactor; {
	case slices.ContainsFunc(l.unexplained, v.hasNoSuccessor):
		f.Code = "no-primary"
		f.Title = "No replica can become primary."
		f.Runbook = "A partition has no primary"
		const giveUp = "If their data is lost: `holdfast recover partition --all --allow-data-loss`, which asks first."
		f.ToDo = sentences("Start the nodes that had the partitions without a primary. "+
			"If their files are damaged, save the rest with `holdfast recover salvage`.", v.ifStatesKnown(giveUp))
		f.Wait = "Only a replica that has every acknowledged write becomes primary without an operator."
	case len(active) < factor:
		f.Title = fmt.Sprintf("The cluster has %s for %d replicas of each partition.",
			plural(len(active), "active node", "active nodes"), factor)
		f.ToDo = "Add a node, or end a drain with `holdfast undrain NODE`."
		f.Wait = "Nothing changes."
	}
	return findings{withEffects(v, f, l.unexplained)}
}

// hasNoSuccessor reports whether a partition has no primary, and no replica that the coordinators will promote.
func (v *view) hasNoSuccessor(p underReplicatedPartition) bool {
	return p.Primary == "" && !slices.ContainsFunc(p.Eligible, func(r partition.Replica) bool {
		n := v.byID[r.Node]
		return n != nil && !isDown(n.State) && !slices.Contains(n.DivergedReplicas, p.ID)
	})
}

// checkPlacement finds a cluster that waits for its first nodes.
func checkPlacement(v *view) findings {
	m := v.Map
	if m.Placed() || m.ClusterID == "" || v.report.FrozenMap != nil {
		return nil
	}

	down := v.nodesWhere(func(n *node) bool { return isDown(n.State) })
	f := status.Finding{
		Code:     "not-placed",
		Severity: status.Critical,
		Title:    "No partition is placed yet.",
		Runbook:  "A node does not become ready",
		Detail:   "The cluster " + m.PlacementStatus(down) + ".",
		ToDo:     "Wait a few seconds.",
		Wait:     "Requests for keys get status 503.",
	}
	if len(m.Nodes)-len(down) < m.Settings.ExpectNodes {
		f.ToDo = fmt.Sprintf("Start nodes until %d run. `holdfast settings set expect-nodes N` changes this number.",
			m.Settings.ExpectNodes)
	}
	return findings{f}
}

// checkUnverifiedReplicas finds restarted nodes that wait for another log to compare theirs with.
func checkUnverifiedReplicas(v *view, l *ledger) findings {
	nodes := v.nodesWhere(func(n *node) bool { return len(n.UnverifiedReplicas) > 0 })
	if len(nodes) == 0 {
		return nil
	}

	var waiting []partition.ID
	var awaited []partition.NodeID // the other nodes, whose logs would allow a comparison
	for _, restarted := range nodes {
		for _, id := range v.byID[restarted].UnverifiedReplicas {
			if c, placed := v.Map.Partition(id); placed {
				waiting = append(waiting, id)
				awaited = append(awaited, partition.NodeIDs(c.Complete())...)
			}
		}
	}

	slices.Sort(awaited)
	awaited = slices.DeleteFunc(slices.Compact(awaited), func(id partition.NodeID) bool {
		return slices.Contains(nodes, id)
	})

	// This finding explains the waiting partitions, so no other one should claim that they are catching up.
	l.unexplained = slices.DeleteFunc(l.unexplained, func(p underReplicatedPartition) bool {
		return slices.Contains(waiting, p.ID)
	})

	start := fmt.Sprintf("Start %s. One more replica of each partition is enough.", list(awaited))
	giveUp := v.ifStatesKnown("If they are permanently gone, accept the risk: " +
		"`holdfast recover partition --all --allow-data-loss`, which asks first.")
	f := status.Finding{
		Code:     "unverified-replica",
		Severity: status.Critical,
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

	// The advice is milder if no WAL shows signs of damage.
	suspect := v.nodesWhere(func(n *node) bool { return len(n.UnverifiedReplicas) > 0 && !n.IntactWAL })
	if len(suspect) == 0 {
		f.ToDo = sentences(start, v.ifStatesKnown("Or end the wait now: `holdfast recover partition --all`."))
		f.Wait = fmt.Sprintf("These partitions serve nothing. If enough nodes run for writes, "+
			"the wait ends %v after the restart.", time.Duration(v.report.ReplaceAfter))
		f.Risk = "The WAL shows no sign of damage. " +
			"The end of the wait loses writes only if the disk has silently lost synced data."
	} else {
		f.Detail = sentences(f.Detail, fmt.Sprintf("The WAL of %s may be damaged, so the wait does not end by itself.",
			list(suspect)))
	}
	return findings{f}
}

// checkPreservedReplicas finds the nodes that have returned with writes that their partitions lack (rule T5).
func checkPreservedReplicas(v *view) findings {
	nodes := v.nodesWhere(func(n *node) bool { return n.Stats != nil && n.Stats.PreservedReplicas > 0 })
	if len(nodes) == 0 {
		return nil
	}

	count := 0
	for _, id := range nodes {
		count += v.byID[id].Stats.PreservedReplicas
	}

	return findings{{
		Code:     "preserved-replica",
		Severity: status.Warning,
		Nodes:    nodes,
		Runbook:  "A node returns with writes that a partition lacks",
		Title:    nodesAre(nodes) + " back with writes that the cluster lacks. They may never have been acknowledged.",
		Detail: plural(count, "replica is", "replicas are") +
			" preserved in the quarantine. `holdfast quarantine list` lists the partitions.",
		ToDo: fmt.Sprintf("Read the copies with `holdfast recover salvage`, and write again what you need. "+
			"Then run `holdfast quarantine empty` on %s.", list(nodes)),
		Wait: "The copies keep their disk space.",
		Risk: "Usually these writes were in progress at the crash. " +
			"Otherwise another disk has lost acknowledged writes.",
	}}
}

// corruptionRetention is how long a corrupt replica is still reported after its replacement, as the cause may persist.
const corruptionRetention = time.Hour

const hardwareAdvice = "Check the disk and the memory of %s, for example with `smartctl -a DEVICE` and `dmesg`."

// newCorruptionFinding returns the parts that both findings about corruption share.
func newCorruptionFinding() status.Finding {
	return status.Finding{
		Code:    "corrupt-replica",
		Runbook: "A replica is corrupt",
		Risk:    "A machine that has changed data once may do so again.",
	}
}

func checkCurrentCorruption(v *view) findings {
	f := newCorruptionFinding()
	f.Nodes = v.nodesWhere(func(n *node) bool { return len(n.CorruptReplicas) > 0 && !n.isReplaced() })
	if len(f.Nodes) == 0 {
		return nil
	}

	f.Severity = status.Warning
	f.Title = listInto(f.Nodes, "Node %s has", "Nodes %s have") + " corrupt data."
	f.Detail = v.eachNode(f.Nodes, func(n *node) string {
		count := plural(len(n.CorruptReplicas), "corrupt replica", "corrupt replicas")
		return fmt.Sprintf("%s has %s: %s.", n.ID, count, list(n.CorruptReplicas))
	})
	f.ToDo = fmt.Sprintf(hardwareAdvice+" If other nodes are down, start them. "+
		"`holdfast partitions --partition %v` shows the other replicas. "+
		"If all are corrupt, keep their directories for `holdfast recover salvage`.",
		v.listWithHosts(f.Nodes), v.byID[f.Nodes[0]].CorruptReplicas[0])
	f.Wait = "A corrupt replica is replaced as soon as an intact one with all writes is live. " +
		"The last copy is kept."
	if ids := v.withoutIntactReplica(); len(ids) > 0 {
		f.Severity = status.Critical
		f.Title = sentences(f.Title, partitionsHave(ids, "no intact replica"))
		f.Wait = "Requests for the damaged keys fail. No repair starts without an intact replica."
	}
	return findings{f}
}

// checkRecentCorruption reports the nodes whose corrupt replicas are gone, but were found within corruptionRetention.
func checkRecentCorruption(v *view) findings {
	f := newCorruptionFinding()
	var past []*mapjson.Event
	for i := range v.events.Events {
		e := &v.events.Events[i]
		isRecent := e.Code == f.Code && v.now.Sub(e.Time) < corruptionRetention
		if n := v.byID[partition.NodeID(e.Subject)]; isRecent && n != nil && len(n.CorruptReplicas) == 0 {
			past = append(past, e)
			if !slices.Contains(f.Nodes, n.ID) {
				f.Nodes = append(f.Nodes, n.ID)
			}
		}
	}
	if len(past) == 0 {
		return nil
	}

	f.Severity = status.Info
	f.Title = listInto(f.Nodes, "Node %s", "Nodes %s") + " had corrupt data in the last hour."
	f.Detail = each(past, func(e *mapjson.Event) string {
		return fmt.Sprintf("%s found it %s, in %s.", e.Subject, v.ago(e.Time), list(e.Partitions))
	})
	f.ToDo = fmt.Sprintf(hardwareAdvice+" To see the damaged files: `holdfast quarantine list --server %s`.",
		v.listWithHosts(f.Nodes), shellword.Quote(v.byID[f.Nodes[0]].HTTPAddr))
	f.Wait = "The damaged replicas have been removed, unless a recovery with `--allow-data-loss` has accepted " +
		"them. A last copy stays in the quarantine for `holdfast recover salvage`. This note ends after an hour."
	return findings{f}
}

const movesRunbook = "A move is stuck"

func checkStuckMoves(v *view) findings {
	stuck := slices.DeleteFunc(slices.Clone(v.Moves), func(m status.Move) bool { return m.StuckReason == "" })
	if len(stuck) == 0 {
		return nil
	}

	f := status.Finding{
		Code:     "stuck-move",
		Severity: status.Warning,
		Title:    plural(len(stuck), "move is", "moves are") + " stuck.",
		Runbook:  movesRunbook,
		Detail:   each(stuck, func(m status.Move) string { return fmt.Sprintf("%v: %s.", m.Move.Move, m.StuckReason) }),
		Wait:     "A stuck move is cancelled after 10 minutes, and planned again.",
		Risk:     "No data is at risk. Other moves and repairs may wait for the same nodes.",
	}

	command := "holdfast moves cancel"
	for _, m := range stuck[:min(len(stuck), maxListed)] {
		command += " " + m.Partition.String()
		if n := m.To; n != "" && !slices.Contains(f.Nodes, n) {
			f.Nodes = append(f.Nodes, n)
		}
	}

	if len(f.Nodes) > 0 {
		f.ToDo = fmt.Sprintf("Check the disk and the network of %s.", list(f.Nodes))
	}
	f.ToDo = sentences(f.ToDo, "`holdfast moves` shows the progress and the throttle. "+
		"To cancel now: `"+command+"`.")
	return findings{f}
}

func checkPausedMoves(v *view) findings {
	if v.Rebalance.Paused {
		return findings{{
			Code:     "moves-paused",
			Severity: status.Info,
			Title:    "Moves are paused.",
			ToDo:     "To end the pause: `holdfast moves resume`.",
			Wait:     "Moves in progress finish, and no new one begins.",
			Runbook:  movesRunbook,
		}}
	}
	return nil
}

// checkMoveLimits finds the limits that allow no move at all.
func checkMoveLimits(v *view) findings {
	m := v.Map
	if r := m.Rebalance; m.Placed() && (r.MaxConcurrentMoves == 0 || r.MaxConcurrentMovesPerNode == 0) {
		usual := partition.DefaultRebalance
		return findings{{
			Code:     "moves-paused",
			Severity: status.Info,
			Title:    "No move can begin, because a limit of moves is 0.",
			Runbook:  movesRunbook,
			ToDo: fmt.Sprintf("To allow moves again: "+
				"`holdfast moves throttle %s --max-concurrent-moves %d --max-concurrent-moves-per-node %d`.",
				sizeArgument(r.Throttle), usual.MaxConcurrentMoves, usual.MaxConcurrentMovesPerNode),
		}}
	}
	return nil
}
