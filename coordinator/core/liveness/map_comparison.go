package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Coordinators that were restored from a backup hold an old map, and changing it could reuse an epoch. They notice
// this when a node reports a map that they never had, which is said to belong to another history.

// maxEarlierSilence is how much of a node's silence before an election counts towards mapCompareTimeout. The rest of
// the timeout must exceed the longest pause between two connection attempts, which is half of the timeout.
const maxEarlierSilence = mapCompareTimeout / 4

// mapComparison records whether the map in a node's last heartbeat belongs to the coordinators' history.
type mapComparison struct {
	at          time.Duration
	sameHistory bool
}

// RecordMapComparison records whether the map that a node has applied belongs to the coordinators'
// own history.
func (d *Detector) RecordMapComparison(now time.Duration, node partition.NodeID, sameHistory bool) {
	d.ensureStarted(now)
	d.comparisons[node] = mapComparison{at: now, sameHistory: sameHistory}
}

// AllMapsCompared reports whether every node is known to hold a map from the coordinators' history.
// Until then a new leader must not change the map. Once true, the result stays true until the next
// call of BecameLeader. A node that is known to be dead, or silent for mapCompareTimeout, does not delay the result.
// Replaced nodes count too, because the map that calls them replaced may itself be the old one.
func (d *Detector) AllMapsCompared(now time.Duration, m *partition.Map) bool {
	d.ensureStarted(now)
	if d.mapsCompared {
		return true
	}

	for i := range m.Nodes {
		if d.awaitsMapOf(now, &m.Nodes[i]) {
			return false
		}
	}

	d.mapsCompared = true
	return true
}

// awaitsMapOf reports whether the leader must keep waiting for the node to report a map from the coordinators' history.
func (d *Detector) awaitsMapOf(now time.Duration, n *partition.Node) bool {
	latest := d.comparisons[n.ID]
	if latest.sameHistory {
		return false
	}

	// Silence counts from the election, so that a live node has time to connect. The wait is shorter for a node whose
	// last map had the same history, because it delays the failover of a node that failed with the previous leader.
	waitingSince := d.electedAt
	if previous := d.previousComparisons[n.ID]; previous.sameHistory {
		waitingSince = max(previous.at, d.electedAt-maxEarlierSilence)
	}
	silence := now - max(latest.at, waitingSince)
	return silence < mapCompareTimeout && !d.isKnownDead(n)
}

// knownDeadAfter is the silence after which a new leader does not wait for a node at all. By then, the detector
// suspects even a node that has never connected.
const knownDeadAfter = neverHeardAfter

// isKnownDead reports whether a node has not reported since the election, and had already been silent for
// knownDeadAfter when another node reported before it. That other report proves that this coordinator was not cut off.
func (d *Detector) isKnownDead(n *partition.Node) bool {
	if _, isHeard := d.comparisons[n.ID]; isHeard {
		return false
	}

	silentSince := max(d.runningSince, d.previousComparisons[n.ID].at)
	if process := d.incarnations[IncarnationOf(n)]; process != nil {
		silentSince = max(silentSince, process.lastHeartbeat)
	}

	for _, other := range d.previousComparisons {
		if other.at-silentSince >= knownDeadAfter {
			return true
		}
	}
	return false
}
