package rebalance

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// provenQuickAfter is how long a live node must hold replicas and go unreported before it counts as quick. By
	// default, the other nodes take half as long to find a slow one.
	provenQuickAfter = 20 * time.Second
	// fillingTime is how long after a finished move a slow node may receive the next one. At the lowest throttle, moves
	// are 64 s apart.
	fillingTime = 90 * time.Second
	// probation is how long it is remembered that a node was slow.
	probation = 10 * time.Minute
)

// slowNodes decides which of the nodes that are reported as slow lose their primary roles. DESIGN.md explains the
// rules. A node's record is dropped when the node restarts.
type slowNodes map[partition.NodeID]slowRecord

// slowRecord describes the speed of one incarnation of a node.
type slowRecord struct {
	incarnation nodeIncarnation
	isSlow      bool // the node has stood out for relieveAfter
	isDistant   bool // the node is reported only because its zone is far away
	isOutOfSync bool // the node has a learner that no move is adding
	phase       slowPhase

	inSync     int64         // the number of the node's in-sync replicas
	fillsUntil time.Duration // fillingTime after a move last raised inSync
	doubtedAt  time.Duration // when the node was last reported, not live, or without replicas
	ordinaryAt time.Duration // when the node last did not stand out
	slowAt     time.Duration // when isSlow was last true
}

// slowPhase is what has happened to a node during its probation.
type slowPhase int

const (
	notOnProbation slowPhase = iota
	relieved                 // the node is slow for the first time
	recovered                // the reports have ended or are excused, so its primary roles return
	relapsed                 // the node was slow again, so they stay away until the probation ends
)

// observe updates the records from the current reports. inSync counts the in-sync replicas of each node.
func (s *slowNodes) observe(now time.Duration, m *partition.Map, health NodeHealth, inSync map[partition.NodeID]int64) {
	hasLearner, isOutOfSync := findLearners(m)
	records := make(slowNodes, len(m.Nodes))
	measured := map[string]int{} // the key is the zone
	quick := map[string]int{}
	far := map[string]int{}
	for i := range m.Nodes {
		n := &m.Nodes[i]
		r := (*s)[n.ID]
		if r.incarnation != incarnationOf(n) {
			r = slowRecord{incarnation: incarnationOf(n), doubtedAt: now, ordinaryAt: now}
		} else if inSync[n.ID] > r.inSync && !r.isOutOfSync {
			r.fillsUntil = now + fillingTime
		}
		r.inSync = inSync[n.ID]

		// Primaries measure only the nodes of their replicas, so a node without any says nothing about its zone.
		isReported := len(health[n.ID].ReportedSlowBy) > 0
		isMeasured := isReported || inSync[n.ID] > 0 || hasLearner[n.ID]
		if health[n.ID].State != liveness.Live || isReported || !isMeasured {
			r.doubtedAt = now
		}
		r.isOutOfSync = isOutOfSync[n.ID]
		records[n.ID] = r

		if isMeasured {
			measured[n.Zone]++
		}
		if now-r.doubtedAt >= provenQuickAfter {
			quick[n.Zone]++
		}
		if isReportedOnlyFromAfar(m, health, n) {
			far[n.Zone]++
		}
	}

	for i := range m.Nodes {
		n := &m.Nodes[i]
		r := records[n.ID]
		others := measured[n.Zone] - 1
		isZoneQuick := 2*quick[n.Zone] >= others

		// If most other nodes of the zone are reported too, the zone is merely far away. It remains so until they have
		// proven quick, because their reports pause when they restart.
		isZoneFar := 2*(far[n.Zone]-1) > others || (r.isDistant && !isZoneQuick)
		r.isDistant = isZoneFar && isReportedOnlyFromAfar(m, health, n)
		records[n.ID] = r.next(now, isZoneQuick && isConfirmedSlow(m, health, n.ID))
	}
	*s = records
}

// findLearners returns the nodes that have a learner, and those that have one which is not the target of a move.
func findLearners(m *partition.Map) (hasLearner, isOutOfSync map[partition.NodeID]bool) {
	hasLearner = map[partition.NodeID]bool{}
	isOutOfSync = map[partition.NodeID]bool{}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		for _, learner := range c.Learners {
			hasLearner[learner.Node] = true
			if move, isMoving := m.Move(c.ID); !isMoving || move.To != learner.Node {
				isOutOfSync[learner.Node] = true
			}
		}
	}
	return hasLearner, isOutOfSync
}

// isReportedOnlyFromAfar reports whether a node is reported as slow, but neither by itself nor from its own zone.
func isReportedOnlyFromAfar(m *partition.Map, health NodeHealth, n *partition.Node) bool {
	reporters := health[n.ID].ReportedSlowBy
	return len(reporters) > 0 && !slices.ContainsFunc(reporters, func(id partition.NodeID) bool {
		reporter, known := m.Node(id)
		return known && reporter.Zone == n.Zone
	})
}

// isConfirmedSlow reports whether a node finds itself slow, or is at the end of two slow links. A single slow link may
// be the fault of either end.
func isConfirmedSlow(m *partition.Map, health NodeHealth, id partition.NodeID) bool {
	reporters := health[id].ReportedSlowBy
	if len(reporters) > 1 || slices.Contains(reporters, id) {
		return true
	}

	// With two replicas, only one primary may measure the node. The node's own report then shows the second link.
	isSecondLink := func(other partition.Node) bool {
		return other.ID != reporters[0] && slices.Contains(health[other.ID].ReportedSlowBy, id)
	}
	return len(reporters) == 1 && m.Settings.ReplicationFactor == 2 && slices.ContainsFunc(m.Nodes, isSecondLink)
}

// isExcused reports whether the reports about the node are ignored. Distance is no excuse for a node that is out of
// sync: its primaries may have removed it for delaying writes (C7), and would not add a new replica on it either.
func (r slowRecord) isExcused() bool { return r.isDistant && !r.isOutOfSync }

// next returns the record after a tick at which the node does or does not stand out.
func (r slowRecord) next(now time.Duration, standsOut bool) slowRecord {
	if !standsOut {
		r.ordinaryAt = now
	}
	r.isSlow = now-r.ordinaryAt >= relieveAfter
	if r.isSlow {
		r.slowAt = now
	}

	haveReportsEnded := now-r.doubtedAt >= relieveAfter // reports also pause briefly after an election
	switch {
	case now-r.slowAt >= probation:
		r.phase = notOnProbation
	case r.phase == notOnProbation && r.isSlow:
		r.phase = relieved
	case r.phase == relieved && (haveReportsEnded || r.isExcused()):
		r.phase = recovered
	case r.phase == recovered && r.isSlow:
		r.phase = relapsed
	}
	return r
}
