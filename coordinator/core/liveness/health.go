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
	// Unknown means that no heartbeat has come since the timeouts restarted, and that it is too
	// early to suspect the node. The node is neither removed nor promoted.
	Unknown State = iota
	// Live means that heartbeats arrive and report no fault.
	Live
	// Suspected means that no heartbeats arrive, or that the node reports a fault.
	Suspected
	// Leaving means that heartbeats arrive and say that the node is shutting down.
	Leaving
)

// String returns the state's name in lower case.
func (s State) String() string { return [...]string{"unknown", "live", "suspected", "leaving"}[s] }

// Health is a node's state, and what heartbeats say about the node.
type Health struct {
	State  State
	Reason string // the human-readable reason
	// NoHeartbeat and SlowFsync give two of the reasons in a form that code can test.
	NoHeartbeat, SlowFsync bool
	// DiskFull says that the disk has less free space than the node's reserve. The node takes no writes,
	// so it should get no replica and no primary role.
	DiskFull bool
	// These are the fields of the node's Load. Callers must not change LargestReplicas.
	FreeBytes, StoredBytes, HeadroomBytes, ReserveBytes uint64
	LargestReplicas                                     []ReplicaSize
	Operations                                          uint64
	// UnreachableFrom lists the live nodes that cannot connect to this live node.
	UnreachableFrom []partition.NodeID
	// ReportedSlowBy lists the live nodes that find this live node slow. It may list itself.
	ReportedSlowBy []partition.NodeID
	// Learners is the progress of the node's learners. Callers must not change it.
	Learners []Learner
	// CorruptReplicas and UnverifiedReplicas are those of the node's Report. Callers must not change them.
	CorruptReplicas    []CorruptReplica
	UnverifiedReplicas []partition.ID
	// IntactWAL, waitingLogs and hasResigned are from that Report too.
	IntactWAL   bool
	waitingLogs []WaitingLog
	hasResigned bool

	// isStalled says that the node is suspected only because of an fsync that may end soon.
	isStalled bool
	// hasRecentHeartbeat says that the last heartbeat is newer than aliveWithin. A live node without one may have
	// failed together with a node that is already suspected.
	hasRecentHeartbeat bool
	// heardFor is how long heartbeats of the registered incarnation have come without a gap.
	heardFor time.Duration
	// failedFor is how long the fault has lasted.
	failedFor time.Duration
}

// Mark returns the mark that the node has reported for its replica of a partition.
func (h Health) Mark(id partition.ID) partition.Mark { return h.corruptReplica(id).Mark }

// IsCorrupt reports whether the node has reported a mark for its replica of a partition.
func (h Health) IsCorrupt(id partition.ID) bool { return h.Mark(id) != partition.Unmarked }

// IsUnverified reports whether the node's log of a partition may have lost its end (rule T4).
func (h Health) IsUnverified(id partition.ID) bool {
	_, found := slices.BinarySearch(h.UnverifiedReplicas, id)
	return found
}

// HasNoSpaceFor reports whether the node's learner of a partition lacks the disk space to catch up.
func (h Health) HasNoSpaceFor(id partition.ID) bool {
	return h.DiskFull || slices.ContainsFunc(h.Learners, func(l Learner) bool { return l.NoSpace && l.Partition == id })
}

// CanBeLastCopy reports whether the map may rely on the node's replica alone: it is live, unmarked and verified.
func (h Health) CanBeLastCopy(id partition.ID) bool {
	return h.State == Live && !h.IsCorrupt(id) && !h.IsUnverified(id)
}

// corruptReplica returns the report about a replica, or zero.
func (h Health) corruptReplica(id partition.ID) CorruptReplica {
	i, found := slices.BinarySearchFunc(h.CorruptReplicas, id, func(c CorruptReplica, id partition.ID) int { return cmp.Compare(c.Partition, id) })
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
	c := &state.Condition{Kind: state.NodeDown, Subject: string(n.ID), IncarnationNumber: n.IncarnationNumber, Text: "Suspected: " + h.Reason}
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

// Survey computes the health of all nodes of the map. It checks last which primaries do not
// serve, because that depends on the state of the other nodes.
func (d *Detector) Survey(now time.Duration, m *partition.Map) map[partition.NodeID]Health {
	d.resetAfterPause(now)
	d.observe(now, m)
	health := make(map[partition.NodeID]Health, len(m.Nodes))
	for i := range m.Nodes {
		health[m.Nodes[i].ID] = d.evaluateHeartbeats(now, &m.Nodes[i])
	}
	for id, reason := range d.notServing(now, m, health) {
		health[id] = Health{State: Suspected, Reason: reason}
	}
	d.addReports(now, m, health)
	return health
}

// withReport returns h with what the node reports about itself.
func (d *Detector) withReport(now time.Duration, n *partition.Node, h Health) Health {
	b := d.incarnations[IncarnationOf(n)]
	if b == nil {
		return h
	}
	h.hasRecentHeartbeat = now-b.lastHeartbeat < aliveWithin
	if known := d.nodes[n.ID]; known != nil {
		h.heardFor = now - max(b.continuousSince, known.registeredAt)
	}
	h.DiskFull = b.report.Load.DiskFull
	h.Operations = b.report.Load.Operations
	h.FreeBytes = b.report.Load.FreeBytes
	h.Learners = b.report.Learners
	h.StoredBytes = b.report.Load.StoredBytes
	h.HeadroomBytes = b.report.Load.HeadroomBytes
	h.ReserveBytes = b.report.Load.ReserveBytes
	h.LargestReplicas = b.report.Load.LargestReplicas
	h.CorruptReplicas = b.report.CorruptReplicas
	h.UnverifiedReplicas = b.report.UnverifiedReplicas
	h.IntactWAL = b.report.IntactWAL
	h.waitingLogs = b.report.WaitingLogs
	h.hasResigned = b.report.Resigned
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
		id := m.Nodes[i].ID
		if health[id].State != Live {
			continue
		}
		report := &d.incarnations[IncarnationOf(&m.Nodes[i])].report
		for _, other := range report.UnreachableNodes {
			if h := health[other]; h.State == Live {
				h.UnreachableFrom = append(h.UnreachableFrom, id)
				health[other] = h
			}
		}
		for _, other := range report.SlowNodes {
			if h := health[other]; h.State == Live {
				h.ReportedSlowBy = append(h.ReportedSlowBy, id)
				health[other] = h
			}
		}
	}
}

// unservedPartition is a partition that its primary does not serve although it could.
type unservedPartition struct {
	epoch partition.Epoch
	since time.Duration
}

// evaluateHeartbeats returns a node's state according to its own heartbeats.
func (d *Detector) evaluateHeartbeats(now time.Duration, mapNode *partition.Node) Health {
	n := d.nodes[mapNode.ID]
	b := d.incarnations[IncarnationOf(mapNode)]
	if b == nil || b.lastHeartbeat < d.resetAt {
		h := d.evaluateUnheard(now, n)
		if b != nil {
			h.failedFor = now - b.lastHeartbeat
		}
		return h
	}
	if silent := now - b.lastHeartbeat; silent > suspectAfter {
		return Health{State: Suspected, NoHeartbeat: true, Reason: fmt.Sprintf("no heartbeat for over %v", suspectAfter), failedFor: silent}
	}
	if min(b.report.OldestFsync, now-b.continuousSince) > suspectAfter {
		return Health{
			State: Suspected, Reason: fmt.Sprintf("an fsync takes over %v", suspectAfter),
			isStalled: b.report.OldestFsync < diskFailedAfter, SlowFsync: true, failedFor: b.report.OldestFsync,
		}
	}
	if b.report.Stuck && now-b.continuousSince > suspectAfter { // a process seems stuck for a moment after a pause
		return Health{State: Suspected, Reason: "its replicas are stuck"}
	}
	if reason := d.mapLag(b, n); reason != "" {
		return Health{State: Suspected, Reason: reason}
	}
	if b.report.Leaving {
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
		return Health{State: Suspected, NoHeartbeat: true, Reason: fmt.Sprintf("no heartbeat for over %v", suspectAfter)}
	}
	if now-max(d.startedAt, n.registeredAt) <= neverHeardAfter {
		return Health{State: Unknown, NoHeartbeat: true, Reason: "no heartbeat yet"}
	}
	return Health{State: Suspected, NoHeartbeat: true, Reason: fmt.Sprintf("no heartbeat in the first %v", neverHeardAfter)}
}

// mapLag returns why a node that has not applied the newest map is suspected, or "".
//
// A node may not have received that map, because the coordinator that it follows is behind. The node
// then has time to find another coordinator. Maps from before the incarnation registered do not
// count.
func (d *Detector) mapLag(b *incarnationState, n *nodeState) string {
	since, behind := d.newerVersionSince(b.report.MapVersion)
	switch lag := b.lastHeartbeat - max(since, n.registeredAt); {
	case !behind:
		return ""
	case min(lag, b.report.MapPending) > suspectAfter:
		return fmt.Sprintf("it has not applied the newest map for over %v", suspectAfter)
	case lag > mapUnreachedAfter:
		return fmt.Sprintf("no newer map has reached it for over %v", mapUnreachedAfter)
	}
	return ""
}

// notServing returns the nodes that do not serve a partition although they are its primary, each
// with the reason. Only partitions for which couldServe returns true count.
func (d *Detector) notServing(now time.Duration, m *partition.Map, health map[partition.NodeID]Health) map[partition.NodeID]string {
	failing := map[partition.NodeID]string{}
	current := map[partition.ID]unservedPartition{}
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if health[n.ID].State != Live {
			continue
		}
		for _, s := range d.incarnations[IncarnationOf(n)].report.NotServing {
			c, placed := m.Partition(s.Partition)
			if !placed || c.Epoch != s.Epoch || c.Primary != n.ID || !couldServe(c, health) {
				continue
			}
			unserved, known := d.unservedPartitions[s.Partition]
			if !known || unserved.epoch != s.Epoch {
				unserved = unservedPartition{epoch: s.Epoch, since: now}
			}
			current[s.Partition] = unserved
			if s.For > notServingAfter && now-unserved.since > notServingAfter {
				failing[n.ID] = fmt.Sprintf("it has not served %v for over %v", s.Partition, notServingAfter)
			}
		}
	}
	d.unservedPartitions = current
	return failing
}

// couldServe reports whether a healthy primary would serve the partition, and another replica could
// take over. A primary cannot serve below min-in-sync, and may be waiting for the removal of a
// replica that is not live.
func couldServe(c *partition.Configuration, health map[partition.NodeID]Health) bool {
	if len(c.Replicas) < max(2, c.MinInSync) {
		return false
	}
	for _, r := range c.Replicas {
		if health[r.Node].State != Live {
			return false
		}
	}
	return true
}
