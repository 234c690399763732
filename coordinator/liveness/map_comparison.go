package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// mapComparison says whether the map in a node's last heartbeat has the coordinators' history.
type mapComparison struct {
	at          time.Duration
	sameHistory bool
}

// RecordMapComparison records whether the map that a node has applied is one of the coordinators'
// own history.
func (d *Detector) RecordMapComparison(now time.Duration, node partition.NodeID, sameHistory bool) {
	d.ensureStarted(now)
	d.comparisons[node] = mapComparison{at: now, sameHistory: sameHistory}
}

// AllMapsCompared reports whether every node of the map has a map of the coordinators' history.
// Until then a new leader must not change the map. Once true, the result stays true until the next
// call of BecameLeader.
//
// A node that is silent for Config.MapCompareTimeout does not delay the result. The silence counts
// from the election, so that a live node has time to connect. If the node's last map before the
// election had the same history, up to a quarter of the timeout may lie before the election. A node
// that is known to be dead is not waited for.
func (d *Detector) AllMapsCompared(now time.Duration, m *partition.Map) bool {
	d.ensureStarted(now)
	if d.mapsCompared {
		return true
	}
	for i := range m.Nodes {
		id := m.Nodes[i].ID
		c, since := d.comparisons[id], d.electedAt
		if last := d.previousComparisons[id]; last.sameHistory {
			since = max(last.at, d.electedAt-d.config.MapCompareTimeout/4)
		}
		if !c.sameHistory && now-max(c.at, since) < d.config.MapCompareTimeout && !d.isKnownDead(&m.Nodes[i]) {
			return false
		}
	}
	d.mapsCompared = true
	return true
}

// isKnownDead reports whether a node was silent for Config.NeverHeardAfter before the election, while another
// node was heard. If none was, this coordinator may have been cut off.
func (d *Detector) isKnownDead(n *partition.Node) bool {
	if _, isHeard := d.comparisons[n.ID]; isHeard {
		return false
	}
	silentSince := max(d.startedAt, d.previousComparisons[n.ID].at)
	if b := d.incarnations[IncarnationOf(n)]; b != nil {
		silentSince = max(silentSince, b.lastHeartbeat)
	}
	for _, other := range d.previousComparisons {
		if other.at-silentSince >= d.config.NeverHeardAfter {
			return true
		}
	}
	return false
}
