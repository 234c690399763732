package rebalance

import (
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// backoffFactor is a node's backoff as a multiple of the time between two of its shortages.
	backoffFactor = 4
	// maxBackoff covers a job that fills a disk once a week.
	maxBackoff = 8 * 24 * time.Hour
)

// shortages finds the nodes that repeatedly run short of disk space, so that replicas do not move back and forth
// between them and the others (rule D7 in DESIGN.md). A node's record is dropped when the node restarts.
type shortages map[partition.NodeID]shortageRecord

// shortageRecord describes the last time that one incarnation of a node was short of disk space.
type shortageRecord struct {
	incarnation uint64
	at          time.Duration // when the node was last short
	isRefilled  bool          // a move to the node began after that shortage
	backoff     time.Duration // how long the node counts as unreliable after each shortage
}

// observe records the nodes that are currently short of space.
func (s shortages) observe(now time.Duration, m *partition.Map, health NodeHealth) {
	maps.DeleteFunc(s, func(id partition.NodeID, r shortageRecord) bool {
		n, known := m.Node(id)
		isSameProcess := known && n.IncarnationNumber == r.incarnation
		return !isSameProcess || now-r.at > 2*maxBackoff
	})

	for i := range m.Nodes {
		n := &m.Nodes[i]
		if h := health[n.ID]; h.HeadroomBytes == 0 || shortage(&h) <= 0 {
			continue
		}

		r := s[n.ID]
		if r.isRefilled {
			sinceLastShortage := now - r.at
			r.backoff = max(r.backoff, backoffFactor*sinceLastShortage)
			r.backoff = min(r.backoff, maxBackoff)
		}
		s[n.ID] = shortageRecord{incarnation: n.IncarnationNumber, at: now, backoff: r.backoff}
	}
}

// noteMoveTo records that a replica is moving to a node.
func (s shortages) noteMoveTo(id partition.NodeID) {
	if r, wasShort := s[id]; wasShort {
		r.isRefilled = true
		s[id] = r
	}
}

// isUnreliable reports whether a node is still in the backoff period of its last shortage.
func (s shortages) isUnreliable(now time.Duration, id partition.NodeID) bool {
	return now < s[id].at+s[id].backoff
}
