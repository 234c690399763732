package liveness

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// State is a node's state in the view of one detector.
type State uint8

const (
	// Unknown means that no heartbeat has arrived since the timeouts restarted, and that it is too
	// early to suspect the node. The node is neither removed nor promoted.
	Unknown State = iota
	// Live means that heartbeats arrive and report no fault.
	Live
	// Suspected means that no heartbeats arrive, or that the node reports a fault.
	Suspected
	// Leaving means that heartbeats arrive and report that the node is shutting down.
	Leaving
)

// String returns the state's name in lower case.
func (s State) String() string { return [...]string{"unknown", "live", "suspected", "leaving"}[s] }

// Health is a node's state, together with what heartbeats report about the node.
type Health struct {
	State  State
	Reason string // the human-readable reason
	// NoHeartbeat and SlowFsync give two of the reasons in a form that code can test.
	NoHeartbeat, SlowFsync bool

	// DiskFull means that the free space is below the node's reserve. The node accepts no writes,
	// so it should be given neither replicas nor primary roles.
	DiskFull bool
	// These fields are copied from the node's Load. Callers must not change LargestReplicas.
	FreeBytes, StoredBytes, HeadroomBytes, ReserveBytes uint64
	LargestReplicas                                     []ReplicaSize
	Operations                                          uint64

	// UnreachableFrom lists the live nodes that cannot connect to this live node.
	UnreachableFrom []partition.NodeID
	// ReportedSlowBy lists the live nodes that find this live node slow. The list may include the node itself.
	ReportedSlowBy []partition.NodeID

	// Learners is the progress of the node's learners. Callers must not change it.
	Learners []Learner
	// CorruptReplicas and UnverifiedReplicas come from the node's Report. Callers must not change them.
	CorruptReplicas    []CorruptReplica
	UnverifiedReplicas []partition.ID
	// IntactWAL, waitingLogs and hasResigned are from that Report too.
	IntactWAL   bool
	waitingLogs []WaitingLog
	hasResigned bool

	// isStalled means that the node is suspected only because of an fsync that may finish soon.
	isStalled bool
	// hasRecentHeartbeat means that the last heartbeat is newer than aliveWithin. A live node without one may have
	// failed together with a node that is already suspected.
	hasRecentHeartbeat bool
	// heardFor is how long heartbeats of the registered incarnation have been arriving without a gap.
	heardFor time.Duration
	// failedFor is how long the fault has lasted.
	failedFor time.Duration
}

// Mark returns the kind of corruption that the node reports for its replica of a partition, or partition.Unmarked.
func (h Health) Mark(id partition.ID) partition.Mark { return h.corruptReplica(id).Mark }

// IsCorrupt reports whether the node's replica of a partition is marked as damaged or diverged.
func (h Health) IsCorrupt(id partition.ID) bool { return h.Mark(id) != partition.Unmarked }

// IsUnverified reports whether the node's log of a partition may have lost its tail (rule T4).
func (h Health) IsUnverified(id partition.ID) bool {
	_, found := slices.BinarySearch(h.UnverifiedReplicas, id)
	return found
}

// HasNoSpaceFor reports whether the node's learner of a partition lacks the disk space to catch up.
func (h Health) HasNoSpaceFor(id partition.ID) bool {
	return h.DiskFull || slices.ContainsFunc(h.Learners, func(l Learner) bool { return l.NoSpace && l.Partition == id })
}

// CanBeLastCopy reports whether the map may rely on the node's replica alone: it is live, intact and verified.
func (h Health) CanBeLastCopy(id partition.ID) bool {
	return h.State == Live && !h.IsCorrupt(id) && !h.IsUnverified(id)
}

// corruptReplica returns the node's report about its replica of a partition, or the zero value if it is not corrupt.
func (h Health) corruptReplica(id partition.ID) CorruptReplica {
	i, found := slices.BinarySearchFunc(h.CorruptReplicas, id, func(c CorruptReplica, id partition.ID) int {
		return cmp.Compare(c.Partition, id)
	})
	if !found {
		return CorruptReplica{}
	}
	return h.CorruptReplicas[i]
}

// Suspicion returns the condition of a suspected node, for its event. It returns nil in any other state.
func (h Health) Suspicion(n *partition.Node) *state.Condition {
	if h.State != Suspected {
		return nil
	}

	c := &state.Condition{
		Kind:              state.NodeDown,
		Subject:           string(n.ID),
		IncarnationNumber: n.IncarnationNumber,
		Text:              "Suspected: " + h.Reason,
	}
	if h.SlowFsync {
		c.Kind = state.NodeSlow
	}
	return c
}

// Live returns the live nodes of the map, sorted.
func (d *Detector) Live(now time.Duration, m *partition.Map) []partition.NodeID {
	health := d.Survey(now, m)
	var live []partition.NodeID
	for i := range m.Nodes {
		if id := m.Nodes[i].ID; health[id].State == Live {
			live = append(live, id)
		}
	}
	return live
}

// Survey computes the health of all nodes of the map. It also starts the timeouts of any map version, incarnation or
// unserved partition that it sees for the first time.
func (d *Detector) Survey(now time.Duration, m *partition.Map) map[partition.NodeID]Health {
	d.resetAfterPause(now)
	d.observe(now, m)

	health := make(map[partition.NodeID]Health, len(m.Nodes))
	for i := range m.Nodes {
		health[m.Nodes[i].ID] = d.evaluateHeartbeats(now, &m.Nodes[i])
	}

	// Whether a primary is to blame for not serving depends on the states of the other nodes, so this comes second.
	for id, reason := range d.trackUnserved(now, m, health) {
		health[id] = Health{State: Suspected, Reason: reason}
	}

	d.addReports(now, m, health)
	return health
}

// withReport returns h with what the node reports about itself.
func (d *Detector) withReport(now time.Duration, n *partition.Node, h Health) Health {
	process := d.incarnations[IncarnationOf(n)]
	if process == nil {
		return h
	}

	h.hasRecentHeartbeat = now-process.lastHeartbeat < aliveWithin
	if known := d.nodes[n.ID]; known != nil {
		h.heardFor = now - max(process.continuousSince, known.registeredAt)
	}

	h.DiskFull = process.report.Load.DiskFull
	h.Operations = process.report.Load.Operations
	h.FreeBytes = process.report.Load.FreeBytes
	h.StoredBytes = process.report.Load.StoredBytes
	h.HeadroomBytes = process.report.Load.HeadroomBytes
	h.ReserveBytes = process.report.Load.ReserveBytes
	h.LargestReplicas = process.report.Load.LargestReplicas

	h.Learners = process.report.Learners
	h.CorruptReplicas = process.report.CorruptReplicas
	h.UnverifiedReplicas = process.report.UnverifiedReplicas
	h.IntactWAL = process.report.IntactWAL
	h.waitingLogs = process.report.WaitingLogs
	h.hasResigned = process.report.Resigned
	return h
}

// addReports adds to each node's health what it reports about itself, and what live nodes report
// about it.
func (d *Detector) addReports(now time.Duration, m *partition.Map, health map[partition.NodeID]Health) {
	for i := range m.Nodes {
		n := &m.Nodes[i]
		health[n.ID] = d.withReport(now, n, health[n.ID])
	}

	for i := range m.Nodes {
		if n := &m.Nodes[i]; health[n.ID].State == Live {
			// A live node has sent a heartbeat, so its incarnation is known.
			addComplaints(health, n.ID, &d.incarnations[IncarnationOf(n)].report)
		}
	}
	dropReportsOfSlowerNodes(m, health)
}

// dropReportsOfSlowerNodes discards the report that a node is slow if more nodes find the reporter slow. A node with a
// slow network measures its own delay in every response, and may blame all the others. The reporter must also stand out
// in its own zone, because two distant zones rightly report each other.
func dropReportsOfSlowerNodes(m *partition.Map, health map[partition.NodeID]Health) {
	zones := map[string][]partition.NodeID{} // the reported nodes of each zone
	reports := map[partition.NodeID]int{}
	for i := range m.Nodes {
		if n := &m.Nodes[i]; len(health[n.ID].ReportedSlowBy) > 0 {
			zones[n.Zone] = append(zones[n.Zone], n.ID)
			reports[n.ID] = len(health[n.ID].ReportedSlowBy)
		}
	}

	standsOut := map[partition.NodeID]bool{}
	for _, ids := range zones {
		slices.SortFunc(ids, func(a, b partition.NodeID) int { return reports[b] - reports[a] })
		standsOut[ids[0]] = len(ids) == 1 || reports[ids[0]] > reports[ids[1]]
	}

	for id, count := range reports {
		h := health[id]
		h.ReportedSlowBy = slices.DeleteFunc(h.ReportedSlowBy, func(by partition.NodeID) bool {
			return standsOut[by] && reports[by] > count
		})
		health[id] = h
	}
}

// addComplaints adds a reporter to the health of the live nodes that it finds unreachable or slow.
func addComplaints(health map[partition.NodeID]Health, reporter partition.NodeID, report *Report) {
	for _, other := range report.UnreachableNodes {
		if h := health[other]; h.State == Live {
			h.UnreachableFrom = append(h.UnreachableFrom, reporter)
			health[other] = h
		}
	}
	for _, other := range report.SlowNodes {
		if h := health[other]; h.State == Live {
			h.ReportedSlowBy = append(h.ReportedSlowBy, reporter)
			health[other] = h
		}
	}
}

// evaluateHeartbeats returns a node's state according to its own heartbeats.
func (d *Detector) evaluateHeartbeats(now time.Duration, mapNode *partition.Node) Health {
	n := d.nodes[mapNode.ID]
	process := d.incarnations[IncarnationOf(mapNode)]
	if process == nil || process.lastHeartbeat < d.resetAt {
		h := d.evaluateUnheard(now, n)
		if process != nil {
			h.failedFor = now - process.lastHeartbeat
		}
		return h
	}

	if silent := now - process.lastHeartbeat; silent > suspectAfter {
		reason := fmt.Sprintf("no heartbeat for over %v", suspectAfter)
		return Health{State: Suspected, NoHeartbeat: true, Reason: reason, failedFor: silent}
	}
	return d.evaluateReport(now, process, n)
}

// evaluateReport returns the state of a node whose heartbeats arrive, according to what they report.
func (d *Detector) evaluateReport(now time.Duration, process *incarnationState, n *nodeState) Health {
	// After a pause, a process reports a slow fsync or seems stuck for a moment. These reports therefore count only
	// once heartbeats are steady.
	isSteady := now-process.continuousSince > suspectAfter
	if isSteady && process.report.OldestFsync > suspectAfter {
		return Health{
			State:     Suspected,
			Reason:    fmt.Sprintf("an fsync takes over %v", suspectAfter),
			SlowFsync: true,
			isStalled: process.report.OldestFsync < diskFailedAfter,
			failedFor: process.report.OldestFsync,
		}
	}
	if isSteady && process.report.Stuck {
		return Health{State: Suspected, Reason: "its replicas are stuck"}
	}

	if reason := d.mapLagReason(process, n); reason != "" {
		return Health{State: Suspected, Reason: reason}
	}

	if process.report.Leaving {
		return Health{State: Leaving, Reason: "it is shutting down"}
	}
	return Health{State: Live, Reason: "heartbeats arrive"}
}

// evaluateUnheard returns the state of an incarnation without a heartbeat since the timeouts restarted.
func (d *Detector) evaluateUnheard(now time.Duration, n *nodeState) Health {
	if now-max(d.resetAt, n.registeredAt) <= suspectAfter {
		return Health{State: Unknown, NoHeartbeat: true, Reason: "no heartbeat yet"}
	}

	if n.everHeard {
		reason := fmt.Sprintf("no heartbeat for over %v", suspectAfter)
		return Health{State: Suspected, NoHeartbeat: true, Reason: reason}
	}

	if now-max(d.runningSince, n.registeredAt) <= neverHeardAfter {
		return Health{State: Unknown, NoHeartbeat: true, Reason: "no heartbeat yet"}
	}
	reason := fmt.Sprintf("no heartbeat in the first %v", neverHeardAfter)
	return Health{State: Suspected, NoHeartbeat: true, Reason: reason}
}

// mapLagReason returns the reason to suspect a node that has not applied the newest map, or "" if there is none.
//
// The map may not have reached the node because the coordinator that it follows is behind. In that
// case the node is given time to find another coordinator. Maps from before the incarnation
// registered do not count.
func (d *Detector) mapLagReason(process *incarnationState, n *nodeState) string {
	since, behind := d.newerVersionSince(process.report.MapVersion)
	if !behind {
		return ""
	}

	switch lag := process.lastHeartbeat - max(since, n.registeredAt); {
	case lag > suspectAfter && process.report.MapPending > suspectAfter:
		return fmt.Sprintf("it has not applied the newest map for over %v", suspectAfter)
	case lag > mapUnreachedAfter:
		return fmt.Sprintf("no newer map has reached it for over %v", mapUnreachedAfter)
	}
	return ""
}
