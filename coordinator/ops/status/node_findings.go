package status

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// nodesAre returns the beginning of a sentence: "Nodes n1 and n2 are".
func nodesAre(ids []partition.NodeID) string {
	return listInto(ids, "Node %s is", "Nodes %s are")
}

func itsOrTheir(ids []partition.NodeID) string { return english.PluralWord(len(ids), "its", "their") }

// withHost returns a text such as "n1 on 10.0.0.1".
func (n *Node) withHost() string {
	if host, _, err := net.SplitHostPort(cmp.Or(n.PeerAddr, n.HTTPAddr)); err == nil {
		return string(n.ID) + " on " + host
	}
	return string(n.ID)
}

// listWithHosts returns the nodes with their hosts, for a sentence.
func (d *diagnosis) listWithHosts(ids []partition.NodeID) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = d.byID[id].withHost()
	}
	return list(names)
}

// checkUnknownNodes reports the nodes that the coordinators consider neither live nor down yet.
func (d *diagnosis) checkUnknownNodes() {
	nodes := d.nodesWhere(func(n *Node) bool { return n.State == stateUnknown && !d.explained[n.ID] })
	if len(nodes) == 0 {
		return
	}

	d.addCause(Finding{
		Code:     nodeUnknownCode,
		Severity: Warning,
		Nodes:    nodes,
		Runbook:  "A process died",
		Title: fmt.Sprintf("The coordinators do not know yet whether %s %s.",
			list(nodes), english.PluralWord(len(nodes), "runs", "run")),
		Detail: "They wait for a first heartbeat after the start of a node or coordinator, and after an election.",
		ToDo:   "Wait a few seconds.",
		Wait:   "Within 10 s, each node counts as live or as down.",
	})
}

// nodeUnknownCode is the code of the finding of checkUnknownNodes.
const nodeUnknownCode = "node-unknown"

// checkAbsentNodes reports all nodes that are not live in one finding, with the partitions that they leave
// under-replicated.
func (d *diagnosis) checkAbsentNodes() {
	absent := d.nodesWhere(func(n *Node) bool { return n.State != stateLive && !d.explained[n.ID] })
	affected := d.takeUnderReplicated(absent)
	down, replaced := d.splitAbsent(absent, affected)

	if len(down) > 0 {
		d.add(d.withEffects(d.nodesDownFinding(down, affected), affected))
	}
	if len(replaced) > 0 {
		d.add(d.nodesReplacedFinding(replaced))
	}
}

// splitAbsent separates the absent nodes that are merely down from those that have been replaced. A node counts as
// replaced only if no partition depends on it any more.
func (d *diagnosis) splitAbsent(
	absent []partition.NodeID, affected []underReplicatedPartition,
) (down, replaced []partition.NodeID) {
	needed := map[partition.NodeID]bool{}
	for _, p := range affected {
		for _, r := range slices.Concat(p.Learners, p.Eligible, p.Unavailable) {
			needed[r.Node] = true
		}
	}

	for _, id := range absent {
		if n := d.byID[id]; n.Membership == partition.Replaced && n.Replicas == 0 && !needed[id] {
			replaced = append(replaced, id)
		} else {
			down = append(down, id)
		}
	}
	return down, replaced
}

// nodesReplacedFinding returns the note about nodes that are down, but on which no partition depends any more.
func (d *diagnosis) nodesReplacedFinding(replaced []partition.NodeID) Finding {
	removals := d.eachNode(replaced, func(n *Node) string {
		return fmt.Sprintf("If %s will not return: `holdfast remove %[1]s --lost`.", n.ID)
	})
	return Finding{
		Code:     "node-replaced",
		Severity: Info,
		Nodes:    replaced,
		Runbook:  "A machine was replaced",
		Title:    nodesAre(replaced) + " down, and other nodes have " + itsOrTheir(replaced) + " replicas.",
		ToDo:     cmp.Or(d.ifSilent(replaced, removals), "Nothing."),
		Wait:     "A node that returns gets replicas again.",
	}
}

// nodesDownFinding returns the finding about nodes that are down. The advice depends on the affected partitions.
func (d *diagnosis) nodesDownFinding(down []partition.NodeID, affected []underReplicatedPartition) Finding {
	directoryAdvice := ", with the same data directory"
	if d.local.Map.Settings.Ephemeral {
		directoryAdvice = "" // the nodes keep nothing on disk
	}

	f := Finding{
		Code:     "node-down",
		Severity: Warning,
		Nodes:    down,
		Title:    nodesAre(down) + " down.",
		Runbook:  "A process died",
		Detail:   d.eachNode(down, d.describeAbsence),
		Wait:     d.describeReplacement(down),
		ToDo: fmt.Sprintf("Start %s again%s. If the process runs, check its log and its network.",
			d.listWithHosts(down), directoryAdvice),
	}

	switch {
	case !d.hasLeader():
		f.ToDo = sentences("Start a majority of the coordinators first.", f.ToDo)
	case slices.ContainsFunc(affected, func(p underReplicatedPartition) bool { return !p.canRead }):
		f.Runbook = "A partition has no primary"
	case d.isAllServed():
		removal := fmt.Sprintf("If the machine is permanently gone: `holdfast remove %s --lost`.",
			english.PluralWord(len(down), string(down[0]), "NODE"))
		f.ToDo = sentences(f.ToDo, d.ifSilent(down, removal))
	}

	if s := d.local.Map.Settings; s.MinInSync == s.ReplicationFactor && s.MinInSync > 1 {
		f.Detail += fmt.Sprintf(" `min-in-sync` is %d, so a write needs every replica.", s.MinInSync)
	}
	return f
}

// describeAbsence describes how and when the absence of a node was noticed.
func (d *diagnosis) describeAbsence(n *Node) string {
	if n.State == stateUnreachable {
		return fmt.Sprintf("%s cannot connect to %s.", d.self, n.ID)
	}

	text := fmt.Sprintf("%s is %s.", n.ID, n.StateText())
	since, isKnown := d.downSince(n)
	if !isKnown {
		return text
	}

	text += fmt.Sprintf(" That began %s.", d.ago(since))
	if n.Reason.Code == mapjson.ReasonNoHeartbeat {
		text = fmt.Sprintf("The heartbeats of %s stopped %s.", n.ID, d.ago(since))
	}

	if took, isKnown := d.failoverTime(n, since); isKnown {
		text += fmt.Sprintf(" Other nodes took over its primaries in %.1f s.", took.Seconds())
	}
	return text
}

// failoverTime returns how long the failover took for a node that has been absent since the given time.
func (d *diagnosis) failoverTime(n *Node, since time.Time) (took time.Duration, isKnown bool) {
	for i := range d.events.Events {
		e := &d.events.Events[i]
		isFailover := e.Kind == "failover" && e.Subject == string(n.ID) && e.Took > 0
		// The failover belongs to this absence unless it was recorded more than a second earlier.
		if isFailover && e.Time.After(since.Add(-time.Second)) {
			return time.Duration(e.Took), true
		}
	}
	return 0, false
}

// downSince returns when the coordinators began to suspect a node, unless a later event shows that it has returned.
func (d *diagnosis) downSince(n *Node) (since time.Time, isKnown bool) {
	// The events are ordered newest first, so the first match decides.
	for i := range d.events.Events {
		switch e := &d.events.Events[i]; {
		case e.Subject != string(n.ID):
			continue
		case e.Code == "node-down" && e.Kind == "node":
			return e.Time, true
		case e.Kind == "restart" || (e.Kind == "node" && e.Took > 0): // the node has returned
			return time.Time{}, false
		}
	}
	return time.Time{}, false
}

// checkSlowNodes finds the nodes that delay writes, and those whose disks have stalled.
func (d *diagnosis) checkSlowNodes() {
	isStalled := func(n *Node) bool { return n.Reason.Code == mapjson.ReasonSlowFsync }
	isReportedSlow := func(n *Node) bool { return n.State == stateLive && len(n.ReportedSlowBy) > 0 }
	slow := d.nodesWhere(func(n *Node) bool { return isStalled(n) || isReportedSlow(n) })
	if len(slow) == 0 {
		return
	}

	todo := fmt.Sprintf("Check the disk and the load of %s, for example with `iostat -x 1`.", d.listWithHosts(slow))
	others := d.nodesWhere(func(n *Node) bool { return n.Membership == partition.Active && n.ID != slow[0] })
	if len(others) >= d.local.Map.Settings.ReplicationFactor { // otherwise the coordinators reject the drain
		todo += fmt.Sprintf(" To move the replicas away: `holdfast drain %s`.", slow[0])
	}

	d.addCause(Finding{
		Code:     "slow-node",
		Severity: Warning,
		Nodes:    slow,
		Title:    nodesAre(slow) + " slow.",
		Runbook:  "A node is slow",
		Detail: d.eachNode(slow, func(n *Node) string {
			if isStalled(n) {
				return fmt.Sprintf("The disk of %s stalls: %s.", n.ID, n.Reason.Text)
			}
			return fmt.Sprintf("%s %s that %s delays writes.",
				list(n.ReportedSlowBy), english.PluralWord(len(n.ReportedSlowBy), "reports", "report"), n.ID)
		}),
		ToDo: todo,
		Wait: "Writes do not wait for a slow node if enough other replicas are in sync. " +
			"The node returns by itself when it is fast again.",
	})
}

// checkPeerAddresses finds the live nodes that other nodes cannot reach.
func (d *diagnosis) checkPeerAddresses() {
	cutOff := d.nodesWhere(func(n *Node) bool { return len(n.UnreachableFrom) > 0 })
	if len(cutOff) == 0 {
		return
	}

	d.addCause(Finding{
		Code:     "node-unreachable",
		Severity: Warning,
		Nodes:    cutOff,
		Runbook:  "Other nodes cannot reach a node",
		Title:    nodesAre(cutOff) + " live, but other nodes cannot connect.",
		Detail: d.eachNode(cutOff, func(n *Node) string {
			return fmt.Sprintf("%s cannot connect to %s at %s.", list(n.UnreachableFrom), n.ID, n.PeerAddr)
		}),
		ToDo: fmt.Sprintf("Check the `--advertise-peer-addr` of %s, the firewall and the network.", list(cutOff)),
		Wait: "The other nodes keep retrying. Primaries move to nodes that everyone can reach; " +
			"until then, requests that need the link fail.",
	})
}
