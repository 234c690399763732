package health

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// facts are the inputs from which a status is computed.
type facts struct {
	now           time.Time
	clockOffset   time.Duration // how far now is ahead of the cluster time
	knowsTime     bool          // other servers have confirmed that offset
	self          string        // the ID of this server
	local         Local
	coordinators  map[string]response[CoordinatorReport] // by ID
	nodeResponses map[string]response[status.Report]
	events        mapjson.Events
	certificates  status.CertificateExpiry // the expiry times of this server's certificates
	isShortWait   bool                     // the caller has not waited long for responses, and polls again soon
	isBehind      bool                     // the server lacks a map that a coordinator has reported
}

// clusterTime returns the median of the servers' wall clocks, by which the credentials of clients expire.
func (f *facts) clusterTime() time.Time { return f.now.Add(-f.clockOffset) }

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

// isDown reports whether a node in this state serves nothing, as far as a server knows.
func isDown(nodeState mapjson.NodeState) bool {
	return nodeState == mapjson.NodeUnreachable || nodeState == mapjson.NodeSuspected
}

// view combines the facts into one picture of the cluster, which the checks read and never modify.
type view struct {
	*facts
	status.Status // complete except for the findings and the summary

	Map             *partition.Map
	report          *CoordinatorReport // the result of bestReport; see hasReport
	nodes           []*node            // in natural order
	byID            map[partition.NodeID]*node
	underReplicated []underReplicatedPartition
	needsFullDisk   bool // a partition cannot take writes without a full node
}

type node struct {
	*status.Node
	report *status.Report // nil if the node has not responded
}

func newView(f *facts) *view {
	m := f.local.Map
	v := &view{facts: f, Map: m, report: f.bestReport(), byID: map[partition.NodeID]*node{}}
	v.Status = status.Status{
		Time:      f.now,
		Via:       f.self,
		Source:    v.report.ID,
		Rebalance: m.Rebalance,
		LastEvent: f.events.LastEvent,
	}

	v.fillCluster()
	v.fillNodes()
	v.fillBlockedCommands()
	v.fillMoves()
	v.fillWaitingStarts()
	v.fillBackups()
	v.countPartitions()
	return v
}

// fillCluster takes the coordinators' states from the leader, because only it knows the members of the Raft group.
// Without its report, the server's own view applies.
func (v *view) fillCluster() {
	cluster := v.local.Cluster
	if v.knowsTime {
		cluster.Time = v.clusterTime()
	}
	cluster.ForeignNodes = nil
	cluster.BootstrapBlocked = ""
	cluster.Rejected = v.report.Cluster.Rejected
	if v.hasReport() {
		cluster.ClusterVersion = v.report.Cluster.ClusterVersion
		cluster.Upgrade = v.report.Cluster.Upgrade
	}

	for _, r := range reportsOf(v.coordinators) {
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

	v.MapTime = v.local.LeaderAt.UTC().Truncate(time.Millisecond)
	if cluster.Leader != "" {
		v.MapTime = v.now
		if v.report.ID == cluster.Leader && v.report.isFromLeader() {
			cluster.Coordinators = v.report.Cluster.Coordinators
			v.PlannedMoves = v.report.PlannedMoves
			v.AreMovesThrottled = v.report.Moves.IsThrottled
		} else {
			cluster.Coordinators = withNonvoters(cluster.Coordinators, v.report.Cluster.Coordinators)
		}
	}

	cluster.Coordinators = slices.Clone(cluster.Coordinators) // the reports are shared
	slices.SortStableFunc(cluster.Coordinators, func(a, b mapjson.Coordinator) int {
		return sortorder.NaturalCompare(a.ID, b.ID)
	})
	v.Cluster = cluster
}

// withNonvoters returns the server's own view of the coordinators, except for those that are reported to have no vote.
// A node cannot tell them from followers, because it sees only its connections.
func withNonvoters(own, reported []mapjson.Coordinator) []mapjson.Coordinator {
	merged := slices.Clone(own)
	for _, r := range reported {
		i := slices.IndexFunc(merged, func(c mapjson.Coordinator) bool { return c.ID == r.ID })
		if i >= 0 && (r.State == mapjson.CoordinatorEmpty || r.State == mapjson.CoordinatorJoining) {
			merged[i] = r
		}
	}
	return merged
}

// fillNodes combines the server's own view of the nodes with what the coordinators know from heartbeats and what
// the nodes report themselves. If the coordinators suspect a node, their view of its state wins. Otherwise the state
// tells whether this server can reach the node.
func (v *view) fillNodes() {
	own := mapjson.NodesOf(v.Map, v.local.NodeState).Nodes
	slices.SortFunc(own, func(a, b mapjson.Node) int { return compareNodes(a.ID, b.ID) })
	v.Nodes = make([]status.Node, len(own))
	for i := range own {
		v.Nodes[i].Node = own[i]
		n := &node{Node: &v.Nodes[i], report: v.nodeResponses[string(own[i].ID)].value}
		n.Reason = v.local.NodeReasons[n.ID]
		v.nodes = append(v.nodes, n)
		v.byID[n.ID] = n
		if n.report != nil {
			n.Stats = &n.report.Stats
		}
	}

	for i := range v.report.Nodes {
		known := &v.report.Nodes[i]
		if n := v.byID[known.ID]; n != nil {
			n.CorruptReplicas = known.CorruptReplicas
			n.DiskFree = known.DiskFree
			n.DiskFull = known.DiskFull
			n.UnreachableFrom = known.UnreachableFrom
			n.ReportedSlowBy = known.ReportedSlowBy
			n.DivergedReplicas = known.DivergedReplicas
			n.UnverifiedReplicas = known.UnverifiedReplicas
			n.IntactWAL = known.IntactWAL
			if known.State != mapjson.NodeLive || len(known.UnreachableFrom) > 0 {
				n.State = known.State
				n.Reason = known.Reason
			}
		}
	}

	// The events are ordered newest first, so the first match is the latest change of a node's state.
	for i := range v.events.Events {
		e := &v.events.Events[i]
		changesState := e.Kind == partition.EventNode || e.Kind == partition.EventRestart
		if n := v.byID[partition.NodeID(e.Subject)]; changesState && n != nil && n.Since.IsZero() {
			n.Since = e.Time
		}
	}
}

// fillBlockedCommands predicts which commands for nodes and moves the coordinators would reject.
func (v *view) fillBlockedCommands() {
	switch {
	case !v.hasLeader():
		v.CommandsBlocked = "No coordinator leads."
	case v.report.FrozenMap != nil:
		v.CommandsBlocked = "The map is frozen until `holdfast recover map`."
	}

	for _, n := range v.nodes {
		if state.CheckRemainingNodes(v.Map, n.ID) != nil {
			n.DrainBlocked = fmt.Sprintf("Too few active nodes would remain for %s of each partition. "+
				"Start another node first.", plural(v.Map.Settings.ReplicationFactor, "replica", "replicas"))
		}
	}
}

// fillMoves takes the moves from a coordinator if possible, because the map does not record their progress.
func (v *view) fillMoves() {
	moves := v.report.Moves.Moves
	if v.report.Cluster.ID == "" { // no coordinator that knows the map has responded
		noProgress := func(partition.ID, partition.NodeID) mapjson.Progress { return mapjson.Progress{} }
		moves = mapjson.MovesOf(v.Map, noProgress).Moves
	}

	v.Moves = make([]status.Move, len(moves))
	for i := range moves {
		v.Moves[i].Move = moves[i]
	}
}

// fillWaitingStarts lists the node processes that need an operator's approval to join, because their address has
// changed or their history conflicts with the map. No decision is needed if another process of the node is live. While
// the map is frozen, only the preview of its recovery knows which of the new addresses need approval.
func (v *view) fillWaitingStarts() {
	v.WaitingStarts = []status.WaitingStart{}
	for _, start := range v.report.Unsettled {
		n := v.byID[start.Node]
		frozen := v.report.FrozenMap
		moved := start.AddressChanged && (frozen == nil || slices.Contains(frozen.UnapprovedNodes, start.Node))
		needsApproval := (start.Conflicting || moved) && !start.Approved
		if needsApproval && (n == nil || n.State != mapjson.NodeLive) {
			v.WaitingStarts = append(v.WaitingStarts, status.WaitingStart(start))
		}
	}

	slices.SortStableFunc(v.WaitingStarts, func(a, b status.WaitingStart) int {
		return compareNodes(a.Node, b.Node)
	})
}

// fillBackups describes the backups and the standby. The nodes record their progress in the map, and keep working while
// the map cannot change. An old record then proves no delay.
func (v *view) fillBackups() {
	m := v.Map
	now := v.clusterTime()
	isStale := !v.canChangeMap() || v.isBehind
	if m.IsStandby() {
		v.Standby = status.StandbyOf(&m.Standby, now)
		v.Standby.Node = m.StandbyNode()
		v.Standby.IsStale = isStale
		v.Standby.IsBehind = v.Standby.IsBehind && !isStale
	}

	if m.Settings.Backup.IsSet() {
		v.Backups = &status.Backups{Schedule: m.Settings.Backup, Node: m.BackupNode(), IsStale: isStale}
		v.Backups.IsOverdue = !isStale && (m.IsBackupOverdue(now) || v.staysOverdue(now))
		if last := m.Backups.Last; last.Name != "" {
			v.Backups.Last = &status.Backup{Name: last.Name, Time: time.UnixMilli(last.Time).UTC(), Bytes: last.Bytes}
		}
	}

	if m.Settings.Backup.IsContinuous() {
		timeOf := func(unixMilli int64) time.Time {
			if unixMilli == 0 {
				return time.Time{}
			}
			return time.UnixMilli(unixMilli).UTC()
		}

		c := m.Backups.Continuous
		v.Backups.Continuous = &status.ContinuousBackup{
			Node:        m.ChangesNode(),
			WindowFrom:  timeOf(c.WindowFrom),
			NewestPoint: timeOf(max(c.Newest, c.WindowFrom)), // a base backup is a point too
			GapFrom:     timeOf(c.GapFrom),
			GapTo:       timeOf(c.GapTo),
			IsBehind:    !isStale && m.IsContinuousBackupBehind(now),
		}
	}
}

// underReplicatedPartition is a partition with fewer replicas in sync than it should have, or without a primary.
type underReplicatedPartition struct {
	*partition.Configuration
	inSync            int // excludes replicas on nodes that are down
	canRead, canWrite bool
}

// countPartitions counts each node's replicas and the served partitions, and finds the under-replicated ones.
// It does not rely on the map to show that a node is down, because without a leader the map never changes.
func (v *view) countPartitions() {
	m := v.Map
	served := &v.Served
	served.Partitions = len(m.Partitions)
	served.Replicas = len(m.Partitions) * m.Settings.ReplicationFactor
	served.IsClosed = m.BlocksClients() || m.Settings.IsPassive

	damaged := v.withoutIntactReplica()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if n := v.byID[c.Primary]; n != nil {
			n.Primaries++
		}
		for _, r := range c.Learners {
			if n := v.byID[r.Node]; n != nil {
				n.Learners++
			}
		}

		p := underReplicatedPartition{Configuration: c}
		fullDisks := 0
		for _, r := range c.Replicas {
			n := v.byID[r.Node]
			if n == nil {
				continue
			}
			n.Replicas++
			if !isDown(n.State) {
				p.inSync++
				if n.DiskFull {
					fullDisks++
				}
			}
		}

		// A primary needs leases from all in-sync replicas, and only a new map takes one out of the set.
		canGetLeases := p.inSync > 0 && (v.canChangeMap() || p.inSync == len(p.Replicas))
		p.canRead = p.Primary != "" && canGetLeases && !v.isBlocked(p.Configuration)
		p.canWrite = p.canRead && p.inSync >= p.MinInSync
		served.ReplicasInSync += min(p.inSync, m.Settings.ReplicationFactor)
		if p.canRead {
			served.Readable++
		}

		// The next write removes full replicas, unless the partition needs them (rule C11).
		needsFullDisk := fullDisks > 0 && (p.inSync-fullDisks < p.MinInSync || !v.canChangeMap())
		v.needsFullDisk = v.needsFullDisk || needsFullDisk
		if p.canWrite && !needsFullDisk {
			served.Writable++
		}

		if !p.canWrite || p.inSync < m.Settings.ReplicationFactor {
			v.underReplicated = append(v.underReplicated, p)
		}

		_, isDamaged := slices.BinarySearch(damaged, c.ID)
		if condition, detail := v.conditionOf(p, needsFullDisk, isDamaged); condition != "" {
			v.addImpaired(c.ID, condition, detail)
		}
	}

	order := []status.PartitionCondition{status.Unavailable, status.ReadOnly, status.Damaged, status.UnderReplicated}
	slices.SortStableFunc(v.Impaired, func(a, b status.ImpairedPartitions) int {
		return slices.Index(order, a.Condition) - slices.Index(order, b.Condition)
	})
}

// conditionOf puts what countPartitions has found into words. It returns "" for a healthy partition.
func (v *view) conditionOf(
	p underReplicatedPartition, needsFullDisk, isDamaged bool,
) (condition status.PartitionCondition, detail string) {
	factor := v.Map.Settings.ReplicationFactor
	inSync := func() string { return fmt.Sprintf("%d of %d replicas in sync.", p.inSync, factor) }
	const allFail = " Reads and writes fail."

	switch {
	case v.isBlocked(p.Configuration):
		return status.Unavailable, "Its replica may lack writes or have wrong data, and waits for another one." + allFail
	case p.Primary == "" || p.inSync == 0:
		return status.Unavailable, "No live primary." + allFail
	case !p.canRead:
		return status.Unavailable, "An in-sync replica is down, and the coordinators cannot change the map." + allFail
	case !p.canWrite && v.Cluster.Application == state.DataNodeApplication:
		return status.ReadOnly, inSync() + " Writes fail, and lists and transactions can fail too."
	case !p.canWrite:
		return status.ReadOnly, inSync() + " Writes fail."
	case needsFullDisk:
		return status.ReadOnly, "It needs a replica whose disk is full. Writes fail."
	case isDamaged:
		return status.Damaged, "No replica is intact. Requests for the damaged keys fail."
	case p.inSync < factor:
		return status.UnderReplicated, inSync()
	}
	return "", ""
}

func (v *view) addImpaired(id partition.ID, condition status.PartitionCondition, detail string) {
	i := slices.IndexFunc(v.Impaired, func(group status.ImpairedPartitions) bool { return group.Detail == detail })
	if i < 0 {
		i = len(v.Impaired)
		v.Impaired = append(v.Impaired, status.ImpairedPartitions{Condition: condition, Detail: detail})
	}
	v.Impaired[i].Partitions = append(v.Impaired[i].Partitions, id)
}

// isBlocked reports whether a partition cannot serve although it has a running replica. That happens in three cases:
//   - Its only running replica is unverified, so it may have lost the end of its log in a crash (rule T4).
//   - Its primary is diverged, which means that the data is wrong although the checksums match (rule C9).
//   - Its primary is damaged, and an eligible replica could replace it (rule C9). An eligible replica is no longer in
//     sync, but still has every acknowledged write.
func (v *view) isBlocked(c *partition.Configuration) bool {
	return slices.ContainsFunc(c.Replicas, func(r partition.Replica) bool {
		n := v.byID[r.Node]
		if n == nil {
			return false
		}

		_, isUnverified := slices.BinarySearch(n.UnverifiedReplicas, c.ID)
		mayBeReplaced := len(c.Eligible) > 0 && slices.Contains(n.CorruptReplicas, c.ID)
		cannotLead := mayBeReplaced || slices.Contains(n.DivergedReplicas, c.ID)
		return isUnverified || (n.ID == c.Primary && cannotLead)
	})
}

// withoutIntactReplica returns the partitions whose in-sync and eligible replicas are all corrupt.
func (v *view) withoutIntactReplica() (ids []partition.ID) {
	for i := range v.Map.Partitions {
		c := &v.Map.Partitions[i]
		mayBeIntact := func(r partition.Replica) bool {
			n := v.byID[r.Node]
			return n == nil || !slices.Contains(n.CorruptReplicas, c.ID)
		}
		if complete := c.Complete(); len(complete) > 0 && !slices.ContainsFunc(complete, mayBeIntact) {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// canChangeMap reports whether other nodes can take over from one that fails.
func (v *view) canChangeMap() bool {
	return v.hasLeader() && v.report.FrozenMap == nil
}

// isAllServed reports whether all partitions are known to take reads and writes. A frozen map may be out of date.
func (v *view) isAllServed() bool {
	served := v.Served
	if served.Partitions == 0 || served.Writable != served.Partitions || v.report.FrozenMap != nil {
		return false
	}
	return len(v.withoutIntactReplica()) == 0 && len(v.failingNodes()) == 0 && len(v.nodesWhere(blocksRequests)) == 0
}

// blocksRequests reports whether requests may fail because of a node that has not caused a failover yet. Either some
// nodes cannot reach its primaries, or restarted coordinators are still waiting for its first heartbeat.
func blocksRequests(n *node) bool {
	isUnreachablePrimary := n.Primaries > 0 && len(n.UnreachableFrom) > 0
	return isUnreachablePrimary || (n.Replicas > 0 && n.State == mapjson.NodeUnknown)
}

// failingNodes returns the nodes whose clients keep getting errors.
func (v *view) failingNodes() []partition.NodeID {
	return v.nodesWhere(func(n *node) bool { return n.Stats != nil && n.Stats.Failures != nil })
}

func (v *view) coordinatorsIn(wantedState mapjson.CoordinatorState) (names []string) {
	for _, c := range v.Cluster.Coordinators {
		if c.State == wantedState {
			names = append(names, cmp.Or(c.ID, c.PeerAddr))
		}
	}
	return names
}

// hasReport reports whether any coordinator has responded. If none has, v.report is empty.
func (v *view) hasReport() bool { return v.report.ID != "" }

// hasLeaderReport reports whether v.report comes from a coordinator that considers itself the leader.
func (v *view) hasLeaderReport() bool { return v.hasReport() && v.report.isFromLeader() }

func (v *view) hasLeader() bool { return v.Cluster.Leader != "" }

// ifStatesKnown returns advice if the leader has determined the state of every node, and otherwise "". It guards advice
// to give up a node or data, because a node may be running although this server cannot reach it or a new leader has not
// heard from it yet.
func (v *view) ifStatesKnown(advice string) string {
	isUndecided := func(n *node) bool { return n.State == mapjson.NodeUnknown || n.State == mapjson.NodeUnreachable }
	isCurrent := v.hasLeaderReport() && v.canChangeMap() && !v.isBehind
	if !isCurrent || len(v.nodesWhere(isUndecided)) > 0 {
		return ""
	}
	return advice
}

// ifSilent is like ifStatesKnown, but also returns "" if one of the nodes may send heartbeats, and so is not lost.
func (v *view) ifSilent(nodes []partition.NodeID, advice string) string {
	maySendHeartbeats := func(id partition.NodeID) bool { return v.byID[id].Reason.Code != mapjson.ReasonNoHeartbeat }
	if slices.ContainsFunc(nodes, maySendHeartbeats) {
		return ""
	}
	return v.ifStatesKnown(advice)
}

// isReplaced reports whether other nodes have taken over all replicas of a node that stayed down.
func (n *node) isReplaced() bool {
	return n.Membership == partition.Replaced && n.Replicas+n.Learners == 0
}

func (v *view) nodesWhere(meets func(*node) bool) (ids []partition.NodeID) {
	for _, n := range v.nodes {
		if meets(n) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// eachNode joins the descriptions of up to maxListed nodes.
func (v *view) eachNode(ids []partition.NodeID, describe func(*node) string) string {
	return each(ids, func(id partition.NodeID) string { return describe(v.byID[id]) })
}

// ago returns a text such as "12 s ago".
func (v *view) ago(t time.Time) string { return duration(v.now.Sub(t)) + " ago" }

// clusterAgo is like ago for the times of backups, which are cluster times.
func (v *view) clusterAgo(t time.Time) string { return duration(v.clusterTime().Sub(t)) + " ago" }

// listWithHosts returns a text such as "n1 on 10.0.0.1 and n2 on 10.0.0.2".
func (v *view) listWithHosts(ids []partition.NodeID) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		n := v.byID[id]
		names[i] = string(id)
		if host, _, err := net.SplitHostPort(cmp.Or(n.PeerAddr, n.HTTPAddr)); err == nil {
			names[i] += " on " + host
		}
	}
	return list(names)
}

// recordedStart returns the start of the oldest condition of a finding, or zero.
func (v *view) recordedStart(code string, nodes []partition.NodeID) (since time.Time) {
	for _, c := range v.report.Conditions {
		matchesNodes := c.Subject == "" || len(nodes) == 0 || slices.Contains(nodes, partition.NodeID(c.Subject))
		isOlder := since.IsZero() || c.Since.Before(since)
		if c.Code == code && matchesNodes && isOlder {
			since = c.Since
		}
	}
	return since
}
