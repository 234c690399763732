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

// shortages finds the nodes whose free space does not last (D7). A restart of a node ends its record.
type shortages map[partition.NodeID]shortageRecord

type shortageRecord struct {
	incarnation uint64
	at          time.Duration // when the node was last short
	isRefilled  bool          // a move to the node has begun since
	backoff     time.Duration // the node is unreliable for so long after each shortage
}

// observe records the nodes that are short now.
func (s shortages) observe(now time.Duration, m *partition.Map, health NodeHealth) {
	maps.DeleteFunc(s, func(id partition.NodeID, r shortageRecord) bool {
		n, known := m.Node(id)
		return !known || n.IncarnationNumber != r.incarnation || now-r.at > 2*maxBackoff
	})
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if h := health[n.ID]; h.HeadroomBytes == 0 || shortage(&h) <= 0 {
			continue
		}
		r := s[n.ID]
		if r.isRefilled {
			r.backoff = min(maxBackoff, max(r.backoff, backoffFactor*(now-r.at)))
		}
		s[n.ID] = shortageRecord{incarnation: n.IncarnationNumber, at: now, backoff: r.backoff}
	}
}

// noteMoveTo records that a node gets a replica.
func (s shortages) noteMoveTo(id partition.NodeID) {
	if r, wasShort := s[id]; wasShort {
		r.isRefilled = true
		s[id] = r
	}
}

func (s shortages) isUnreliable(now time.Duration, id partition.NodeID) bool {
	return now < s[id].at+s[id].backoff
}
