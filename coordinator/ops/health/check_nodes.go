package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const nodeUnknownCode = "node-unknown"

// checkUnknownNodes reports the nodes that the coordinators consider neither live nor down yet.
func checkUnknownNodes(v *view, l *ledger) findings {
	nodes := v.nodesWhere(func(n *node) bool {
		return n.State == mapjson.NodeUnknown && !n.isReplaced() && !l.explainedNodes[n.ID]
	})
	if len(nodes) == 0 {
		return nil
	}

	return l.explain(v, findings{{
		Code:     nodeUnknownCode,
		Severity: status.Warning,
		Nodes:    nodes,
		Runbook:  "A process died",
		Title: fmt.Sprintf("The coordinators do not know yet whether %s %s.",
			list(nodes), english.PluralWord(len(nodes), "runs", "run")),
		Detail: "They wait for a first heartbeat after the start of a node or coordinator, and after an election.",
		ToDo:   "Wait a few seconds.",
		Wait:   "Within 10 s, each node counts as live or as down.",
	}})
}

// checkAbsentNodes reports all nodes that are not live in one finding, with the partitions that they leave
// under-replicated.
func checkAbsentNodes(v *view, l *ledger) (found findings) {
	absent := v.nodesWhere(func(n *node) bool { return n.State != mapjson.NodeLive && !l.explainedNodes[n.ID] })
	affected := l.takePartitions(v, absent)

	// A node counts as replaced only if no partition depends on it any more.
	needed := map[partition.NodeID]bool{}
	for _, p := range affected {
		for _, r := range slices.Concat(p.Learners, p.Eligible, p.Unavailable) {
			needed[r.Node] = true
		}
	}

	var down, replaced []partition.NodeID
	for _, id := range absent {
		if n := v.byID[id]; n.Membership == partition.Replaced && n.Replicas == 0 && !needed[id] {
			replaced = append(replaced, id)
		} else {
			down = append(down, id)
		}
	}

	if len(down) > 0 {
		found = append(found, withEffects(v, nodesDownFinding(v, down, affected), affected))
	}
	if len(replaced) > 0 {
		removals := v.eachNode(replaced, func(n *node) string {
			return fmt.Sprintf("If %s will not return: `holdfast remove %[1]s --lost`.", n.ID)
		})
		found = append(found, status.Finding{
			Code:     "node-replaced",
			Severity: status.Info,
			Nodes:    replaced,
			Runbook:  "A machine was replaced",
			Title:    nodesAre(replaced) + " down, and other nodes have " + itsOrTheir(replaced) + " replicas.",
			ToDo:     cmp.Or(v.ifSilent(replaced, removals), "Nothing."),
			Wait:     "A node that returns gets replicas again.",
		})
	}
	return found
}

// nodesDownFinding returns the finding about nodes that are down. The advice depends on the affected partitions.
func nodesDownFinding(v *view, down []partition.NodeID, affected []underReplicatedPartition) status.Finding {
	directoryAdvice := ", with the same data directory"
	if v.Map.Settings.Ephemeral {
		directoryAdvice = "" // the nodes keep nothing on disk
	}

	f := status.Finding{
		Code:     state.NodeDownCode,
		Severity: status.Warning,
		Nodes:    down,
		Title:    nodesAre(down) + " down.",
		Runbook:  "A process died",
		Detail:   v.eachNode(down, v.describeAbsence),
		Wait:     describeReplacement(v, down),
		ToDo: fmt.Sprintf("Start %s again%s. If the process runs, check its log and its network.",
			v.listWithHosts(down), directoryAdvice),
	}

	switch {
	case !v.hasLeader():
		f.ToDo = sentences("Start a majority of the coordinators first.", f.ToDo)
	case slices.ContainsFunc(affected, func(p underReplicatedPartition) bool { return !p.canRead }):
		f.Runbook = "A partition has no primary"
	case v.isAllServed():
		removal := fmt.Sprintf("If the machine is permanently gone: `holdfast remove %s --lost`.",
			english.PluralWord(len(down), string(down[0]), "NODE"))
		f.ToDo = sentences(f.ToDo, v.ifSilent(down, removal))
	}

	if s := v.Map.Settings; s.MinInSync == s.ReplicationFactor && s.MinInSync > 1 {
		f.Detail += fmt.Sprintf(" `min-in-sync` is %d, so a write needs every replica.", s.MinInSync)
	}
	return f
}

// describeAbsence describes how and when the absence of a node was noticed.
func (v *view) describeAbsence(n *node) string {
	if n.State == mapjson.NodeUnreachable {
		return fmt.Sprintf("%s cannot connect to %s.", v.self, n.ID)
	}

	text := fmt.Sprintf("%s is %s.", n.ID, n.StateText())
	since, isKnown := downSince(v, n)
	if !isKnown {
		return text
	}

	text += fmt.Sprintf(" That began %s.", v.ago(since))
	if n.Reason.Code == mapjson.ReasonNoHeartbeat {
		text = fmt.Sprintf("The heartbeats of %s stopped %s.", n.ID, v.ago(since))
	}

	for i := range v.events.Events {
		e := &v.events.Events[i]
		isFailover := e.Kind == partition.EventFailover && e.Subject == string(n.ID) && e.Took > 0
		// The failover belongs to this absence unless it was recorded more than a second earlier.
		if isFailover && e.Time.After(since.Add(-time.Second)) {
			took := time.Duration(e.Took)
			return text + fmt.Sprintf(" Other nodes took over its primaries in %.1f s.", took.Seconds())
		}
	}
	return text
}

// downSince returns when the coordinators began to suspect a node, unless a later event shows that it has returned.
func downSince(v *view, n *node) (since time.Time, isKnown bool) {
	// The events are ordered newest first, so the first match decides.
	for i := range v.events.Events {
		switch e := &v.events.Events[i]; {
		case e.Subject != string(n.ID):
			continue
		case e.Code == state.NodeDownCode && e.Kind == partition.EventNode:
			return e.Time, true
		case e.Kind == partition.EventRestart || (e.Kind == partition.EventNode && e.Took > 0): // the node has returned
			return time.Time{}, false
		}
	}
	return time.Time{}, false
}

// describeReplacement puts the rebalancer's forecast for nodes that stay down into words. It returns "" for nodes
// that the coordinators do not suspect yet.
func describeReplacement(v *view, down []partition.NodeID) string {
	forecast := v.report.Moves.Forecast
	switch {
	case !v.canChangeMap():
		return "No other node takes over while the partition map cannot change."
	case !v.Map.Placed() || forecast == nil:
		return ""
	case v.Rebalance.Paused:
		return "No other node gets copies while moves are paused."
	}

	nodes := map[partition.Outcome][]partition.NodeID{}
	var untilReplaced, untilRepaired time.Duration // the longest waits
	for _, f := range forecast.Nodes {
		if !slices.Contains(down, f.Node) {
			continue
		}
		if n := v.byID[f.Node]; n.Membership != partition.Active && n.Replicas+n.Learners == 0 {
			continue // the node is drained, so nothing is left to copy
		}

		nodes[f.Outcome] = append(nodes[f.Outcome], f.Node)
		if f.Outcome == partition.OutcomeReplaced {
			untilReplaced = max(untilReplaced, time.Duration(f.In))
		} else {
			untilRepaired = max(untilRepaired, time.Duration(f.In))
		}
	}

	text := describeWriteRepairs(forecast.WriteRepairs, untilRepaired)
	if ids := nodes[partition.OutcomeReplaced]; len(ids) > 0 {
		copies := "copies of " + itsOrTheir(ids) + " replicas"
		if len(ids) < len(down) {
			copies = "copies of the replicas of " + list(ids)
		}
		text = sentences(text, otherNodesGet(copies, untilReplaced))
	}

	if ids := nodes[partition.OutcomeNoSpareNode]; len(ids) > 0 {
		text = sentences(text, "No node is free to take over all replicas of "+list(ids)+".")
	}

	if ids := nodes[partition.OutcomeLargeLoss]; len(ids) > 0 {
		slices.SortFunc(ids, compareNodes)
		advice := fmt.Sprintf("If %s will not return, and the others have free space: "+
			"`holdfast remove NODE` for each.", list(ids))
		text = sentences(text,
			"So many nodes are down together that partitions which accept writes get no copies automatically.", advice)
	}
	return text
}

// otherNodesGet returns a sentence about when copying begins.
func otherNodesGet(copies string, in time.Duration) string {
	if in == 0 {
		return "Other nodes are getting " + copies + "."
	}
	return fmt.Sprintf("In %s, other nodes get %s.", duration(in), copies)
}

// describeWriteRepairs describes what happens to the partitions that reject writes.
func describeWriteRepairs(r partition.WriteRepairs, in time.Duration) (text string) {
	partitions := func(n int) string {
		return plural(n, "partition that rejects", "partitions that reject") + " writes"
	}

	if r.Planned > 0 {
		text = otherNodesGet("copies of "+partitions(r.Planned), in)
	}
	if r.NoTarget > 0 {
		text = sentences(text,
			"No live node can take a copy of "+partitions(r.NoTarget)+": add a node, or free disk space.")
	}
	return text
}

// checkSlowNodes finds the nodes that delay writes, and those whose disks have stalled.
func checkSlowNodes(v *view) findings {
	isStalled := func(n *node) bool { return n.Reason.Code == mapjson.ReasonSlowFsync }
	isReportedSlow := func(n *node) bool { return n.State == mapjson.NodeLive && len(n.ReportedSlowBy) > 0 }
	slow := v.nodesWhere(func(n *node) bool { return isStalled(n) || isReportedSlow(n) })
	if len(slow) == 0 {
		return nil
	}

	todo := fmt.Sprintf("Check the disk and the load of %s, for example with `iostat -x 1`.", v.listWithHosts(slow))
	if len(v.nodesWhere(isReportedSlow)) > 0 {
		todo += " The network may be the cause too: compare the round trips between the nodes with `ping`."
	}
	others := v.nodesWhere(func(n *node) bool { return n.Membership == partition.Active && n.ID != slow[0] })
	receiving := v.nodesWhere(func(n *node) bool {
		return isReportedSlow(n) && slices.ContainsFunc(v.Map.Moves, func(m partition.Move) bool { return m.To == n.ID })
	})
	if len(receiving) > 0 {
		todo = fmt.Sprintf("The copies to %s may fill the network link: lower their rate with `holdfast moves throttle`. %s",
			list(receiving), todo)
	} else if len(others) >= v.Map.Settings.ReplicationFactor { // otherwise the coordinators reject the drain
		todo += fmt.Sprintf(" To move the replicas away: `holdfast drain %s`.", slow[0])
	}

	return findings{{
		Code:     "slow-node",
		Severity: status.Warning,
		Nodes:    slow,
		Title:    nodesAre(slow) + " slow.",
		Runbook:  "A node is slow",
		Detail: v.eachNode(slow, func(n *node) string {
			if isStalled(n) {
				return fmt.Sprintf("The disk of %s stalls: %s.", n.ID, n.Reason.Text)
			}
			return fmt.Sprintf("%s %s that %s delays writes.",
				list(n.ReportedSlowBy), english.PluralWord(len(n.ReportedSlowBy), "reports", "report"), n.ID)
		}),
		ToDo: todo,
		Wait: "Writes do not wait for a slow node if enough other replicas are in sync. " +
			"Its primaries move, unless most of its zone is slow too. The node returns by itself when it is fast again.",
	}}
}

// checkPeerAddresses finds the live nodes that other nodes cannot reach, or that cannot reach the others.
func checkPeerAddresses(v *view) findings {
	targets := map[partition.NodeID][]partition.NodeID{} // the nodes to which a node cannot connect
	for _, id := range v.nodesWhere(func(n *node) bool { return len(n.UnreachableFrom) > 0 }) {
		for _, from := range v.byID[id].UnreachableFrom {
			targets[from] = append(targets[from], id)
		}
	}
	if len(targets) == 0 {
		return nil
	}

	// Of the two ends of a broken link, the one with more broken links is the likely cause.
	isCallerAtFault := func(from, to partition.NodeID) bool { return len(targets[from]) > len(v.byID[to].UnreachableFrom) }
	cutOff := v.nodesWhere(func(n *node) bool {
		return slices.ContainsFunc(n.UnreachableFrom, func(from partition.NodeID) bool { return !isCallerAtFault(from, n.ID) })
	})
	blocked := v.nodesWhere(func(n *node) bool {
		return slices.ContainsFunc(targets[n.ID], func(to partition.NodeID) bool { return isCallerAtFault(n.ID, to) })
	})

	f := status.Finding{
		Code:     "node-unreachable",
		Severity: status.Warning,
		Nodes:    v.nodesWhere(func(n *node) bool { return slices.Contains(cutOff, n.ID) || slices.Contains(blocked, n.ID) }),
		Runbook:  "Other nodes cannot reach a node",
		Wait: "The nodes keep retrying. Primaries move to nodes that everyone can reach; " +
			"until then, requests that need the link fail.",
	}
	if len(cutOff) > 0 {
		f.Title = nodesAre(cutOff) + " live, but other nodes cannot connect."
		f.Detail = v.eachNode(cutOff, func(n *node) string {
			return fmt.Sprintf("%s cannot connect to %s at %s.", list(n.UnreachableFrom), n.ID, n.PeerAddr)
		})
		f.ToDo = fmt.Sprintf("Check the `--advertise-peer-addr` of %s, the firewall and the network.", list(cutOff))
	}
	if len(blocked) > 0 {
		f.Title = sentences(f.Title, nodesAre(blocked)+" live, but cannot connect to other nodes.")
		f.Detail = sentences(f.Detail, v.eachNode(blocked, func(n *node) string {
			return fmt.Sprintf("%s cannot connect to %s.", n.ID, list(targets[n.ID]))
		}))
		f.ToDo = sentences(f.ToDo, fmt.Sprintf("Check the firewall for outgoing connections, the routes and the DNS of %s.",
			v.listWithHosts(blocked)))
	}
	return findings{f}
}

const silentRunbook = "A server is silent over HTTP"

// silenceLimit is how long a live node may fail to respond over HTTP before that is a finding. The delay is needed
// because a node that has just died also counts as live until the coordinators notice.
const silenceLimit = 5 * time.Second

// checkHTTPAddresses finds the live nodes that do not respond at their advertised addresses.
func checkHTTPAddresses(v *view) findings {
	const code = "node-silent"
	// A caller that asks only once sees a single failure, so it relies on the leader's record of the condition.
	isRecorded := !v.recordedStart(code, nil).IsZero()
	silent := v.nodesWhere(func(n *node) bool {
		r := v.nodeResponses[string(n.ID)]
		isFailing := n.State == mapjson.NodeLive && r.err != nil && !isAtLimit(r.err)
		return isFailing && (isRecorded || r.at.Sub(r.failingSince) >= silenceLimit)
	})

	if len(silent) > 0 {
		return findings{{
			Code:     code,
			Severity: status.Info,
			Nodes:    silent,
			Title:    nodesAre(silent) + " live, but silent over HTTP.",
			Runbook:  silentRunbook,
			Detail: v.eachNode(silent, func(n *node) string {
				return sentence(fmt.Sprintf("%s cannot ask %v", v.self, v.nodeResponses[string(n.ID)].err))
			}),
			ToDo: fmt.Sprintf("Check the `--advertise-http-addr` of %s, and the firewall.", list(silent)),
			Risk: "Clients may not reach that address either. The stats of the cluster leave the node out.",
		}}
	}
	return nil
}

// checkRejections finds the processes that the coordinators reject.
func checkRejections(v *view, l *ledger) (found findings) {
	if v.Cluster.BootstrapBlocked != "" {
		return nil // the fault lies with the coordinators, which checkLeader reports
	}

	// If a node with the name of the process is absent, the rejection is the cause. Otherwise the cluster lacks
	// nothing, and the process may have exited long ago.
	add := func(name string, f status.Finding) {
		f.Code = "wrong-settings"
		f.Runbook = "Settings do not match"
		f.Wait = "The process stays outside the cluster, and changes no data. " +
			"This message ends ten minutes after its last attempt to join."

		if n := v.byID[partition.NodeID(name)]; n != nil && n.State != mapjson.NodeLive {
			f.Nodes = []partition.NodeID{n.ID}
			f.Severity = status.Warning
			f.Detail = sentences(f.Detail, v.describeAbsence(n))
		}
		found = append(found, l.explain(v, findings{f})...)
	}

	isForeign := map[string]bool{}
	for _, n := range v.Cluster.ForeignNodes {
		isForeign[n.Node] = true
		add(n.Node, status.Finding{
			Severity: status.Warning,
			Title: fmt.Sprintf("Node %s belongs to another cluster, and is rejected.",
				cmp.Or(n.Node, "without a name")),
			Detail: fmt.Sprintf("Its data directory belongs to cluster %s. This cluster is %s.",
				n.ClusterID, v.Cluster.ID),
			ToDo: "Correct its `--coordinators` or its `--data-dir`, and start it again.",
		})
	}

	for _, p := range v.Cluster.Rejected {
		if isForeign[p.Name] || l.explainedNodes[partition.NodeID(p.Name)] {
			continue
		}

		f := status.Finding{
			Severity: status.Info,
			Title:    fmt.Sprintf("The coordinators reject %s, because its settings do not match.", p.Name),
			Detail:   fmt.Sprintf("%s That began %s.", sentence(p.Reason), v.ago(p.Since)),
			ToDo: fmt.Sprintf("Correct the flags or the data directory of %s, and start it again. "+
				"Its log also explains the rejection.", p.Name),
		}
		if slices.Contains(v.coordinatorsIn(mapjson.CoordinatorUnreachable), p.Name) {
			f.Severity = status.Warning
		}
		add(p.Name, f)
	}
	return found
}

// checkWaitingStarts finds the nodes that have started and are waiting for the operator's approval.
func checkWaitingStarts(v *view) (found findings) {
	var moved []partition.NodeID
	for _, start := range v.WaitingStarts {
		if !start.Conflicting {
			moved = append(moved, start.Node)
		}
	}

	// If several nodes have merely moved, they share one finding.
	if len(moved) > 1 {
		f := approvalFinding(v, moved, "If this is the original, and the earlier processes are stopped: "+
			"`holdfast recover node --all`.")
		f.Title = fmt.Sprintf("%d nodes run at new addresses, and wait for approval.", len(moved))
		f.Detail = fmt.Sprintf("They are %s. A copy of a cluster looks the same.", list(moved))
		found = append(found, f)
	}
	for _, start := range v.WaitingStarts {
		if !start.Conflicting && len(moved) > 1 {
			continue
		}

		advice := fmt.Sprintf("If the data directory is the right one, and the earlier process is stopped: "+
			"`holdfast recover node %s --store %v`.", start.Node, start.Store)
		f := approvalFinding(v, []partition.NodeID{start.Node}, advice)
		f.Title = fmt.Sprintf("Node %s waits for approval.", start.Node)

		if start.Conflicting {
			f.Detail = "Its data directory and the partition map have different histories."
		} else {
			f.Detail = fmt.Sprintf("It runs at a new address, %s, and no other live node has an in-sync replica of some "+
				"of its partitions.", start.PeerAddr)
		}
		found = append(found, f)
	}
	return found
}

// approvalFinding returns the parts that all findings about waiting nodes share.
func approvalFinding(v *view, nodes []partition.NodeID, advice string) status.Finding {
	// The coordinators may still hear from an earlier process. ifStatesKnown does not fit here, because it withholds
	// all advice while the map is frozen, and starts need approval then too.
	isUnknown := func(id partition.NodeID) bool { return v.byID[id] != nil && v.byID[id].State == mapjson.NodeUnknown }
	if slices.ContainsFunc(nodes, isUnknown) {
		advice = "Wait a few seconds: the coordinators do not know yet whether an earlier process runs."
	}

	return status.Finding{
		Code:     "start-waits",
		Severity: status.Warning,
		Nodes:    nodes,
		Runbook:  "Restored, copied and moved directories",
		ToDo:     advice,
		Wait:     "A node that waits serves nothing.",
		Risk:     "If you approve a copy while the original runs, acknowledged writes can be lost.",
	}
}

// These are the clock offsets that cause a note and a warning. NTP stays well below both.
const (
	skewNote    = 100 * time.Millisecond
	skewWarning = time.Second
)

// skewedClock is the wall clock of a server that differs from the cluster time.
type skewedClock struct {
	server, machine string
	offset          time.Duration
}

func (c skewedClock) describe() string {
	owner := c.server
	if c.machine != "" {
		owner += " on machine " + c.machine
	}

	amount := duration(c.offset.Abs().Round(time.Second))
	if c.offset.Abs() < 10*time.Second {
		amount = fmt.Sprintf("%.2f s", c.offset.Abs().Seconds())
	}

	direction := "ahead"
	if c.offset < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("The clock of %s is %s %s.", owner, amount, direction)
}

func checkClocks(v *view) findings {
	var clocks []skewedClock
	var nodes []partition.NodeID
	toDuration := func(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }
	for _, n := range v.nodes {
		if n.report == nil {
			continue
		}
		if offset := toDuration(n.report.ClockOffset); offset.Abs() >= skewNote {
			clocks = append(clocks, skewedClock{server: "node " + string(n.ID), machine: n.Machine, offset: offset})
			nodes = append(nodes, n.ID)
		}
	}

	for _, r := range reportsOf(v.coordinators) {
		if offset := toDuration(r.ClockOffset); offset.Abs() >= skewNote {
			clocks = append(clocks, skewedClock{server: "coordinator " + r.ID, machine: r.Machine, offset: offset})
		}
	}

	slices.SortStableFunc(clocks, func(a, b skewedClock) int { return cmp.Compare(b.offset.Abs(), a.offset.Abs()) })
	if len(clocks) == 0 {
		return nil
	}

	f := status.Finding{
		Code:     "clock-skew",
		Severity: status.Info,
		Nodes:    nodes,
		Runbook:  "A clock is wrong",
		Title:    clocks[0].describe(),
		Detail: sentences(each(clocks[1:], skewedClock.describe),
			"The reference is the median of all servers' clocks."),
		ToDo: "Check the machine's time synchronization with `timedatectl`. No restart is needed.",
		Wait: "The server keeps working, and uses the median for TIME, absolute expiries and tokens.",
		Risk: "If other servers stop, the wrong clock may become the median. TLS and logs use it already.",
	}
	if clocks[0].offset.Abs() >= skewWarning {
		f.Severity = status.Warning
	}
	return findings{f}
}
