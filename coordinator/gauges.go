package coordinator

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/admin"
	"github.com/holdfast-io/holdfast/coordinator/internal/loops"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// addGauges adds the metrics that are computed when they are read.
func (c *Coordinator) addGauges(detector *loops.Detector) {
	c.addOwnGauges()
	c.addServerGauges(detector)
	c.addPartitionGauges()
	c.addMaintenanceGauges()
	c.addStandbyGauges()
}

// addOwnGauges adds the gauges that describe this coordinator and its map.
func (c *Coordinator) addOwnGauges() {
	m := c.metrics
	m.Gauge("leading", "1 if this coordinator leads.",
		func() float64 { return boolValue(c.member.Leading()) })
	m.Gauge("clock_offset_seconds",
		"How far this server's wall clock is ahead of the cluster time; negative if it is behind.",
		func() float64 { return c.clock.Offset().Seconds() })
	m.Gauge("followers", "Nodes and followers that receive the map from this coordinator.",
		func() float64 { return float64(c.streams.Followers()) })

	m.Gauge("map_frozen",
		"1 while the map is frozen, because nodes have a newer one or the coordinators were restored.",
		func() float64 { return boolValue(c.fsm.IsFrozen()) })
	m.Gauge("map_version", "Version of the newest map applied here.",
		func() float64 { return float64(c.Map().Version) })
	m.Gauge("cluster_version", "Cluster version in the newest map applied here.",
		func() float64 { return float64(c.Map().ClusterVersion) })
}

// addServerGauges adds the gauges that describe the health of the nodes and coordinators.
func (c *Coordinator) addServerGauges(detector *loops.Detector) {
	m := c.metrics
	m.Gauge("nodes", "Nodes in the map.",
		func() float64 { return float64(len(c.Map().Nodes)) })
	m.Gauge("suspected_nodes", "Nodes that this coordinator suspects, except replaced ones without replicas.",
		func() float64 { return float64(len(detector.SuspectedNodes(c.remainingMap()))) })
	m.Gauge("corrupt_replicas", "Corrupt replicas in the nodes' last heartbeats.",
		func() float64 { return float64(countCorruptReplicas(c.remainingMap(), detector)) })
	m.Gauge("rejected_processes",
		"Nodes and coordinators that were rejected because of their settings, cluster or address, "+
			"in the last ten minutes.",
		func() float64 { return float64(len(admin.RejectedProcesses(c.fsm))) })

	isMachineRisk := func(f *status.Finding) bool { return f.Code == status.MachineRisk }
	m.Gauge("machine_risk",
		"1 at the leader while the loss of one machine would stop writes, "+
			"or leave the coordinators without a majority.",
		func() float64 { return countIf(c.http.Findings(), isMachineRisk) })

	// Only the leader reports faults, because a coordinator that is cut off would find one in every other process.
	const nodeFaultHelp = "1 for each node that the leader finds suspected, slow or unreachable."
	m.Faults("node_fault", nodeFaultHelp, "node", func(report func(node, fault string)) {
		if c.member.Leading() {
			reportNodeFaults(c.loops.PlanState().WithoutExcusedReports(detector.Health(c.remainingMap())), report)
		}
	})

	const memberFaultHelp = "1 for each coordinator that the leader finds unreachable, lagging, joining or empty, " +
		"and for the leader of an even number of voters."
	m.Faults("member_fault", memberFaultHelp, "member", func(report func(member, fault string)) {
		if c.member.Leading() {
			reportMemberFaults(c.member.Coordinators(), report)
		}
	})
}

// addPartitionGauges adds the gauges that count partitions.
func (c *Coordinator) addPartitionGauges() {
	isOwned := func(o *state.Owner) bool { return !o.IsZero() }
	lacksPrimary := func(p *partition.Configuration) bool { return p.Primary == "" }
	rejectsWrites := func(p *partition.Configuration) bool { return len(p.Replicas) < p.MinInSync }

	m := c.metrics
	m.Gauge("partitions", "Partitions that are placed.",
		func() float64 { return float64(len(c.Map().Partitions)) })
	m.Gauge("owned_partitions", "Partitions that a process owns alone.",
		func() float64 { return countIf(c.fsm.Owners(), isOwned) })
	m.Gauge("partitions_without_primary", "Partitions without a primary.",
		func() float64 { return countIf(c.Map().Partitions, lacksPrimary) })
	m.Gauge("partitions_below_min_in_sync", "Partitions with too few replicas in sync for writes.",
		func() float64 { return countIf(c.Map().Partitions, rejectsWrites) })
	m.Gauge("partitions_under_replicated", "Partitions with fewer replicas in sync than the replication factor.",
		func() float64 { return countUnderReplicated(c.Map()) })
}

// addMaintenanceGauges adds the gauges that describe moves and scheduled backups.
func (c *Coordinator) addMaintenanceGauges() {
	m := c.metrics
	m.Gauge("moves_in_progress", "Moves of replicas and primaries in progress.",
		func() float64 { return float64(len(c.Map().Moves)) })
	m.Gauge("moves_stuck", "Moves that make no progress.",
		func() float64 { return float64(len(c.loops.PlanState().StuckMoves)) })
	m.Gauge("moves_paused", "1 while an operator has paused the moves.",
		func() float64 { return boolValue(c.Map().Rebalance.Paused) })

	const millisPerSecond = 1000
	m.Gauge("backup_overdue", "1 while the scheduled backup is overdue.",
		func() float64 { return boolValue(c.hasLeader() && c.Map().IsBackupOverdue(c.clock.Now())) })
	m.Gauge("backup_last_timestamp_seconds", "Point in time of the last scheduled backup; 0 before the first.",
		func() float64 { return float64(c.Map().Backups.Last.Time) / millisPerSecond })
	m.Gauge("backup_behind", "1 while the next change file of the continuous backup is overdue.",
		func() float64 { return boolValue(c.hasLeader() && c.Map().IsContinuousBackupBehind(c.clock.Now())) })
	m.Gauge("backup_gap", "1 during a gap in the continuous backup, and for 10 minutes after it.",
		func() float64 {
			const shownFor = 10 * time.Minute // a small cluster may end a gap between two scrapes
			backup := c.Map().Backups.Continuous
			return boolValue(backup.HasOpenGap() || c.clock.Now().Sub(time.UnixMilli(backup.GapTo)) < shownFor)
		})
	m.Gauge("backup_newest_point_timestamp_seconds",
		"Newest recovery point of the continuous backup; 0 before the first.",
		func() float64 { return float64(c.Map().Backups.Continuous.Newest) / millisPerSecond })
	m.Gauge("backup_window_start_timestamp_seconds", "Start of the continuous backup's window; 0 without a window.",
		func() float64 { return float64(c.Map().Backups.Continuous.WindowFrom) / millisPerSecond })
}

func (c *Coordinator) addStandbyGauges() {
	c.metrics.Gauge("standby_lag_seconds", "Age of a standby's data; 0 if the cluster is not a standby.",
		func() float64 {
			if m := c.Map(); m.IsStandby() {
				return m.Standby.Lag(c.clock.Now()).Seconds()
			}
			return 0
		})
	c.metrics.Gauge("standby_behind", "1 while a standby is behind, or is loading a base backup for long.",
		func() float64 {
			m := c.Map()
			return boolValue(c.hasLeader() && m.IsStandby() && m.Standby.IsBehind(c.clock.Now()))
		})
}

// hasLeader reports whether the nodes can record their backups. They keep making them without a leader, so an old
// record then proves no delay.
func (c *Coordinator) hasLeader() bool { return c.member.Leader() != "" }

// remainingMap returns a copy of the map without the nodes that were replaced, whose alerts would otherwise never end.
func (c *Coordinator) remainingMap() *partition.Map {
	m := *c.Map()
	m.Nodes = m.RemainingNodes()
	return &m
}

// reportNodeFaults calls report for each fault of each node. A node may have several faults at once.
func reportNodeFaults(health map[partition.NodeID]liveness.Health, report func(node, fault string)) {
	for id, h := range health {
		if h.State == liveness.Suspected {
			report(string(id), "suspected")
		}
		if len(h.ReportedSlowBy) > 0 {
			report(string(id), "slow")
		}
		if len(h.UnreachableFrom) > 0 {
			report(string(id), "unreachable")
		}
	}
}

// reportMemberFaults calls report for each coordinator that is neither the leader nor a healthy follower.
func reportMemberFaults(members []mapjson.Coordinator, report func(member, fault string)) {
	voters := len(members)
	leader := ""
	for _, member := range members {
		switch member.State {
		case mapjson.CoordinatorLeader:
			leader = member.ID
		case mapjson.CoordinatorFollower:
			// The member is healthy.
		case mapjson.CoordinatorJoining:
			voters-- // a joining member does not vote yet
			report(member.ID, string(member.State))
		default:
			report(member.ID, string(member.State))
		}
	}

	// An even number of voters tolerates no more failures than one voter fewer would. This fault belongs to the whole
	// group, so it is reported under the leader's name.
	if voters%2 == 0 && leader != "" {
		report(leader, "even-group")
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// countIf returns how many items match.
func countIf[T any](items []T, matches func(*T) bool) (n float64) {
	for i := range items {
		if matches(&items[i]) {
			n++
		}
	}
	return n
}

func countUnderReplicated(m *partition.Map) float64 {
	return countIf(m.Partitions, func(p *partition.Configuration) bool {
		return len(p.Replicas) < m.Settings.ReplicationFactor
	})
}

// countCorruptReplicas counts the corrupt replicas of all nodes.
func countCorruptReplicas(m *partition.Map, detector *loops.Detector) (count int) {
	for i := range m.Nodes {
		count += len(detector.Report(&m.Nodes[i]).CorruptReplicas)
	}
	return count
}
