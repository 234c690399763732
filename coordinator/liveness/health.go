package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// State is a node's state in the view of one detector.
type State uint8

const (
	// Unknown means that no heartbeat has come since the periods restarted, and that it is too
	// early to suspect the node. The node is neither removed nor promoted.
	Unknown State = iota
	// Live means that heartbeats come and report no fault.
	Live
	// Suspected means that no heartbeats come, or that the node reports a fault.
	Suspected
	// Leaving means that heartbeats come and say that the node shuts down.
	Leaving
)

// String returns the state's name in lower case.
func (s State) String() string { return [...]string{"unknown", "live", "suspected", "leaving"}[s] }

// Health is a node's state, and what heartbeats say about the node.
type Health struct {
	State  State
	Reason string // for people
	// DiskFull says that the disk has less room than the node's reserve. The node takes no writes,
	// so it should get no replica and no primary role.
	DiskFull bool
	// FreeBytes, StoredBytes and HeadroomBytes are those of the node's Load.
	FreeBytes, StoredBytes, HeadroomBytes uint64
	// UnreachableFrom lists the live nodes that cannot connect to this live node.
	UnreachableFrom []partition.NodeID
	// ReportedSlowBy lists the live nodes that find this live node slow. It may list itself.
	ReportedSlowBy []partition.NodeID
	// Learners is the progress of the node's learners. Callers must not change it.
	Learners []Learner

	// isStalled says that the node is suspected only because of an fsync that may end soon.
	isStalled bool
}

// Health returns the health of one node of the map.
func (d *Detector) Health(now time.Duration, m *partition.Map, id partition.NodeID) Health {
	return d.surveyNodes(now, m)[id]
}

// Survey returns the health of all nodes of the map.
func (d *Detector) Survey(now time.Duration, m *partition.Map) map[partition.NodeID]Health {
	return d.surveyNodes(now, m)
}

// Live returns the live nodes of the map, sorted.
func (d *Detector) Live(now time.Duration, m *partition.Map) []partition.NodeID {
	health := d.surveyNodes(now, m)
	var live []partition.NodeID
	for i := range m.Nodes {
		if id := m.Nodes[i].ID; health[id].State == Live {
			live = append(live, id)
		}
	}
	return live
}

// surveyNodes computes the health of all nodes of the map. It checks last which primaries do not
// serve, because that depends on the state of the other nodes.
func (d *Detector) surveyNodes(now time.Duration, m *partition.Map) map[partition.NodeID]Health {
	d.resetAfterPause(now)
	d.observe(now, m)
	health := make(map[partition.NodeID]Health, len(m.Nodes))
	for i := range m.Nodes {
		health[m.Nodes[i].ID] = d.judgeHeartbeats(now, &m.Nodes[i])
	}
	for id, reason := range d.notServing(now, m, health) {
		health[id] = Health{State: Suspected, Reason: reason}
	}
	d.addReports(m, health)
	return health
}

// addReports adds to each node's health what it reports about itself, and what live nodes report
// about it.
func (d *Detector) addReports(m *partition.Map, health map[partition.NodeID]Health) {
	for i := range m.Nodes {
		if b := d.incarnations[IncarnationOf(&m.Nodes[i])]; b != nil {
			h := health[m.Nodes[i].ID]
			h.DiskFull, h.FreeBytes, h.Learners = b.report.Load.DiskFull, b.report.Load.FreeBytes, b.report.Learners
			h.StoredBytes, h.HeadroomBytes = b.report.Load.StoredBytes, b.report.Load.HeadroomBytes
			health[m.Nodes[i].ID] = h
		}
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
