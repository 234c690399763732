package status

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// facts are the inputs from which a status is computed.
type facts struct {
	now          time.Time
	clockOffset  time.Duration // how far now is ahead of the cluster time
	self         string        // the ID of this server
	local        Local
	coordinators map[string]response[CoordinatorReport] // by ID
	nodes        map[string]response[Report]
	events       mapjson.Events
	certificates CertificateExpiry // the expiry times of this server's certificates
	isShortWait  bool              // the caller has not waited long for responses, and polls again soon
	isBehind     bool              // the server lacks a map that a coordinator has reported
}

// diagnosis is a Status under construction.
type diagnosis struct {
	*facts // never nil

	out             *Status
	report          *CoordinatorReport // the result of bestReport; see hasReport
	byID            map[partition.NodeID]*Node
	underReplicated []underReplicatedPartition // the partitions that no finding has explained yet
	needsFullDisk   bool                       // a partition cannot take writes without a full node
	// explained holds the absent nodes for which a finding gives better advice than to start them.
	explained map[partition.NodeID]bool
}

// diagnose returns the status that follows from the facts. It is a pure function.
func diagnose(f *facts) *Status {
	d := &diagnosis{
		facts:     f,
		report:    f.bestReport(),
		byID:      map[partition.NodeID]*Node{},
		explained: map[partition.NodeID]bool{},
	}
	d.out = &Status{
		Time:      f.now,
		Via:       f.self,
		Source:    d.report.ID,
		Findings:  []Finding{},
		Rebalance: f.local.Map.Rebalance,
		LastEvent: f.events.LastEvent,
	}

	d.fillCluster()
	d.fillNodes()
	d.fillMoves()
	d.fillWaitingStarts()
	d.countPartitions()

	// Causes come before their effects: the first finding that explains an absent node or an under-replicated
	// partition reports it.
	for _, check := range []func(){
		d.checkFrozenMap,
		d.checkUnverifiedReplicas,
		d.checkPreservedReplicas,
		d.checkWaitingStarts,
		d.checkRejections,
		d.checkCertificates,
		d.checkSlowNodes,
		d.checkUnknownNodes,
		d.checkAbsentNodes,
		d.checkLeader,
		d.checkOwnMap,
		d.checkCoordinators,
		d.checkReports,
		d.checkPlacement,
		d.checkPeerAddresses,
		d.checkDisks,
		d.checkSpace,
		d.checkCorruptReplicas,
		d.checkConnections,
		d.checkOtherPartitions,
		d.checkOldLocks,
		d.checkDiskSaturation,
		d.checkSlowerDisks,
		d.checkMoves,
		d.checkHotKeys,
		d.checkBackups,
		d.checkHTTPAddresses,
		d.checkSettings,
		d.checkUpgrade,
		d.checkFailingRequests,
		d.checkMachines,
		d.checkZones,
		d.checkLoadBalance,
		d.checkEqualSettings,
		d.checkUnsupportedCommands,
		d.checkLargeCollections,
		d.checkRBACPolicy,
		d.checkKeyRefreshes,
		d.checkUnknownKeys,
		d.checkCredentials,
		d.checkClocks,
	} {
		check()
	}

	order := []Severity{Critical, Warning, Info}
	slices.SortStableFunc(d.out.Findings, func(a, b Finding) int {
		return slices.Index(order, a.Severity) - slices.Index(order, b.Severity)
	})
	if !d.out.IsDegraded() {
		d.out.Summary = "Healthy: every partition has a primary, and all replicas are in sync."
	}
	return d.out
}

// hasReport reports whether any coordinator has responded. If none has, d.report is empty.
func (d *diagnosis) hasReport() bool { return d.report.ID != "" }

// hasLeaderReport reports whether d.report comes from a coordinator that considers itself the leader.
func (d *diagnosis) hasLeaderReport() bool { return d.hasReport() && d.report.isFromLeader() }

// hasLeader reports whether this server knows of a leading coordinator.
func (d *diagnosis) hasLeader() bool { return d.out.Cluster.Leader != "" }

// add appends a finding to the status. Its start defaults to the one that the coordinators have recorded.
func (d *diagnosis) add(f Finding) {
	f.Nodes = append([]partition.NodeID{}, f.Nodes...) // the copy is never nil, so the JSON always contains a list
	if f.Since.IsZero() {
		f.Since = d.recordedStart(&f)
	}
	d.out.Findings = append(d.out.Findings, f)
}

// nodeReport returns the report of a node, or nil if the node has not responded.
func (f *facts) nodeReport(id partition.NodeID) *Report { return f.nodes[string(id)].value }

// reportsOf returns the reports of the coordinators that have responded, sorted by ID.
func reportsOf(responses map[string]response[CoordinatorReport]) (all []*CoordinatorReport) {
	for _, id := range slices.Sorted(maps.Keys(responses)) {
		if r := responses[id].value; r != nil {
			all = append(all, r)
		}
	}
	return all
}

// bestReport prefers the leader's report, then the one with the newest map, and then the server's own. It returns an
// empty report if no coordinator has responded.
func (f *facts) bestReport() *CoordinatorReport {
	const otherRank, ownRank, leaderRank = 0, 1, 2
	rank := func(r *CoordinatorReport) int {
		switch {
		case r.isFromLeader() && r.ID == f.local.Cluster.Leader:
			return leaderRank
		case r.ID == f.self:
			return ownRank
		}
		return otherRank
	}

	reports := reportsOf(f.coordinators)
	if len(reports) == 0 {
		return &CoordinatorReport{}
	}
	return slices.MaxFunc(reports, func(a, b *CoordinatorReport) int {
		byRank := cmp.Compare(rank(a), rank(b))
		byVersion := cmp.Compare(a.Cluster.MapVersion, b.Cluster.MapVersion)
		if rank(a) == leaderRank || rank(b) == leaderRank {
			return cmp.Or(byRank, byVersion)
		}
		return cmp.Or(byVersion, byRank)
	})
}

// These are the states of nodes and coordinators that the checks distinguish.
const (
	stateLive        = "live"        // the node works
	stateUnknown     = "unknown"     // a new leader or a restarted coordinator awaits the node's first heartbeat
	stateSuspected   = "suspected"   // the coordinators believe that the node has failed
	stateUnreachable = "unreachable" // the reporting server cannot connect to the node or coordinator
	stateEmpty       = "empty"       // the coordinator runs with an empty data directory
	stateLagging     = "lagging"     // the coordinator is seconds behind the leader
	stateJoining     = "joining"     // the coordinator is being added, and has no vote yet
)

// ifStatesKnown returns advice if the leader has determined the state of every node, and otherwise "". It guards advice
// to give up a node or data, because a node may be running although this server cannot reach it or a new leader has not
// heard from it yet.
func (d *diagnosis) ifStatesKnown(advice string) string {
	isUndecided := func(n *Node) bool { return n.State == stateUnknown || n.State == stateUnreachable }
	isCurrent := d.hasLeaderReport() && d.canChangeMap() && !d.isBehind
	if !isCurrent || len(d.nodesWhere(isUndecided)) > 0 {
		return ""
	}
	return advice
}

// ifSilent is like ifStatesKnown, but also returns "" if one of the nodes may send heartbeats, and so is not lost.
func (d *diagnosis) ifSilent(nodes []partition.NodeID, advice string) string {
	maySendHeartbeats := func(id partition.NodeID) bool { return d.byID[id].Reason.Code != mapjson.ReasonNoHeartbeat }
	if slices.ContainsFunc(nodes, maySendHeartbeats) {
		return ""
	}
	return d.ifStatesKnown(advice)
}

// isDown reports whether a node in this state serves nothing, as far as a server knows.
func isDown(state string) bool {
	return state == stateUnreachable || state == stateSuspected
}

// nodesWhere returns the IDs of the nodes that meet a condition.
func (d *diagnosis) nodesWhere(meets func(*Node) bool) (ids []partition.NodeID) {
	for i := range d.out.Nodes {
		if n := &d.out.Nodes[i]; meets(n) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// eachNode joins the descriptions of up to maxListed nodes.
func (d *diagnosis) eachNode(ids []partition.NodeID, describe func(*Node) string) string {
	return each(ids, func(id partition.NodeID) string { return describe(d.byID[id]) })
}

// recentEvents returns the events that carry a finding's code and are younger than age, newest first.
func (d *diagnosis) recentEvents(code string, age time.Duration) (found []*mapjson.Event) {
	for i := range d.events.Events {
		if e := &d.events.Events[i]; e.Code == code && d.now.Sub(e.Time) < age {
			found = append(found, e)
		}
	}
	return found
}

// ago returns a text such as "12 s ago".
func (d *diagnosis) ago(t time.Time) string { return duration(d.now.Sub(t)) + " ago" }
