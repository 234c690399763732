package status

import (
	"cmp"
	"slices"
	"time"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// fillCluster takes the coordinators' states from the leader, because only it knows the members of the Raft group.
func (d *diagnosis) fillCluster() {
	cluster := d.local.Cluster
	cluster.ForeignNodes = nil
	cluster.BootstrapBlocked = ""
	cluster.Rejected = d.report.Cluster.Rejected
	if d.hasReport() {
		cluster.ClusterVersion = d.report.Cluster.ClusterVersion
		cluster.Upgrade = d.report.Cluster.Upgrade
	}

	for _, r := range reportsOf(d.coordinators) {
		cluster.BootstrapBlocked = cmp.Or(cluster.BootstrapBlocked, r.Cluster.BootstrapBlocked)
		if r.Cluster.ID == "" && r.Cluster.BootstrapBlocked == "" {
			continue // the coordinator waits to be added or replaced, and all nodes are foreign to it
		}
		for _, n := range r.Cluster.ForeignNodes {
			if !slices.Contains(cluster.ForeignNodes, n) {
				cluster.ForeignNodes = append(cluster.ForeignNodes, n)
			}
		}
	}

	d.out.MapTime = d.local.LeaderAt.UTC().Truncate(time.Millisecond)
	if cluster.Leader != "" {
		d.out.MapTime = d.now
		if d.report.ID == cluster.Leader && d.report.isFromLeader() {
			cluster.Coordinators = d.report.Cluster.Coordinators
			d.out.PlannedMoves = d.report.PlannedMoves
		}
	}

	cluster.Coordinators = slices.Clone(cluster.Coordinators) // the reports are shared
	slices.SortStableFunc(cluster.Coordinators, func(a, b mapjson.Coordinator) int {
		return sortorder.NaturalCompare(a.ID, b.ID)
	})
	d.out.Cluster = cluster
}

// fillNodes combines the server's own view of the nodes with what the coordinators know from heartbeats and what
// the nodes report themselves. If the coordinators suspect a node, their view of its state wins. Otherwise the state
// tells whether this server can reach the node.
func (d *diagnosis) fillNodes() {
	own := mapjson.NodesOf(d.local.Map, d.local.NodeState).Nodes
	slices.SortFunc(own, func(a, b mapjson.Node) int { return compareNodes(a.ID, b.ID) })
	d.out.Nodes = make([]Node, len(own))
	for i := range own {
		n := &d.out.Nodes[i]
		n.Node = own[i]
		n.Reason = d.local.NodeReasons[n.ID]
		d.byID[own[i].ID] = n
		if report := d.nodeReport(n.ID); report != nil {
			n.Stats = &report.Stats
		}
	}

	d.addHeartbeatDetails()
	d.addStateChangeTimes()
}

// addHeartbeatDetails completes the nodes with what the best coordinator's report knows about them.
func (d *diagnosis) addHeartbeatDetails() {
	for i := range d.report.Nodes {
		known := &d.report.Nodes[i]
		if n := d.byID[known.ID]; n != nil {
			n.CorruptReplicas = known.CorruptReplicas
			n.DiskFree = known.DiskFree
			n.DiskFull = known.DiskFull
			n.UnreachableFrom = known.UnreachableFrom
			n.ReportedSlowBy = known.ReportedSlowBy
			n.DivergedReplicas = known.DivergedReplicas
			n.UnverifiedReplicas = known.UnverifiedReplicas
			n.IntactWAL = known.IntactWAL
			if known.State != stateLive || len(known.UnreachableFrom) > 0 {
				n.State = known.State
				n.Reason = known.Reason
			}
		}
	}
}

// addStateChangeTimes records since when each node has been in its state.
func (d *diagnosis) addStateChangeTimes() {
	// The events are ordered newest first, so the first match is the latest change of a node's state.
	for i := range d.events.Events {
		e := &d.events.Events[i]
		changesState := e.Kind == "node" || e.Kind == "restart"
		if n := d.byID[partition.NodeID(e.Subject)]; changesState && n != nil && n.Since.IsZero() {
			n.Since = e.Time
		}
	}
}

// fillMoves takes the moves from a coordinator if possible, because the map does not record their progress.
func (d *diagnosis) fillMoves() {
	moves := d.report.Moves.Moves
	if d.report.Cluster.ID == "" { // no coordinator that knows the map has responded
		noProgress := func(partition.ID, partition.NodeID) mapjson.Progress { return mapjson.Progress{} }
		moves = mapjson.MovesOf(d.local.Map, noProgress).Moves
	}

	d.out.Moves = make([]Move, len(moves))
	for i := range moves {
		d.out.Moves[i].Move = moves[i]
	}
}

// fillWaitingStarts lists the node processes that need an operator's approval to join, because their address has
// changed or their history conflicts with the map. No decision is needed if another process of the node is live. While
// the map is frozen, only the preview of its recovery knows which of the new addresses need approval.
func (d *diagnosis) fillWaitingStarts() {
	d.out.WaitingStarts = []state.UnsettledIncarnation{}
	for _, start := range d.report.Unsettled {
		n := d.byID[start.Node]
		frozen := d.report.FrozenMap
		moved := start.AddressChanged && (frozen == nil || slices.Contains(frozen.UnapprovedNodes, start.Node))
		needsApproval := (start.Conflicting || moved) && !start.Approved
		if needsApproval && (n == nil || n.State != stateLive) {
			d.out.WaitingStarts = append(d.out.WaitingStarts, start)
		}
	}

	slices.SortStableFunc(d.out.WaitingStarts, func(a, b state.UnsettledIncarnation) int {
		return compareNodes(a.Node, b.Node)
	})
}
