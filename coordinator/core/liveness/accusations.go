package liveness

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/partition"
)

// A primary accuses a replica that does not respond by proposing a change that removes the replica. The primary may
// itself be the node that is cut off, so the leader checks each accusation against the heartbeats.

// judgeAccused is EvaluateAccusation for a primary's change that leaves fewer than min-in-sync replicas. It decides
// whether to remove the accused replicas or the primary itself. decided is false if it is too early to tell.
func (d *Detector) judgeAccused(
	now time.Duration, m *partition.Map, current *partition.Configuration, c partition.Change,
) (change partition.Change, decided bool) {
	health := d.surveyForAccusations(now, m)
	var alive []partition.Replica     // the accused replicas that the coordinators can reach
	var remaining []partition.Replica // the in-sync set if the accuser is removed instead
	for _, r := range current.Replicas {
		if _, stays := partition.FindReplica(c.Replicas, r.Node); stays {
			if r.Node != c.Proposer {
				remaining = append(remaining, r)
			}
			continue
		}

		if health[r.Node].Mark(c.Partition) == partition.Diverged {
			continue // a diverged replica could not become primary
		}
		switch d.accusedState(now, m, health, r.Node) {
		case Live:
			alive = append(alive, r)
			remaining = append(remaining, r)
		case Unknown:
			return partition.Change{}, false
		case Suspected, Leaving: // the accused node is removed
		}
	}
	if len(alive) == 0 {
		return c, true
	}

	// The accusation is false, so one of the accused replaces the accuser.
	primary := d.assignPrimary(now, m, health, c.Partition, alive)

	return partition.Change{
		Partition: c.Partition,
		Epoch:     c.Epoch,
		Primary:   primary,
		Replicas:  remaining,
		Reason: fmt.Sprintf("%s does not reach %s, but the coordinators do: its own connections are broken",
			c.Proposer, joinNodes(alive)),
	}, true
}

// assignPrimary chooses a partition's next primary among live replicas, and counts the choice in primaryTally.
func (d *Detector) assignPrimary(
	now time.Duration, m *partition.Map, health map[partition.NodeID]Health, id partition.ID, alive []partition.Replica,
) partition.NodeID {
	if d.primaryTally.version != m.Version {
		d.primaryTally = primaryTally{version: m.Version, primaries: m.PrimaryCounts()}
	}

	planner := d.planner(now, m, health)
	planner.primaryCounts = d.primaryTally.primaries
	primary := planner.choosePrimary(id, alive)
	planner.primaryCounts[primary]++
	return primary
}

// accusationSurvey is the result of a Survey, with its arguments.
type accusationSurvey struct {
	now    time.Duration
	m      *partition.Map
	health map[partition.NodeID]Health
}

// surveyForAccusations returns a Survey that all changes of one batch share. When a zone that holds two replicas of
// each partition fails, the primaries propose thousands of changes, and heartbeats wait while these are evaluated.
func (d *Detector) surveyForAccusations(now time.Duration, m *partition.Map) map[partition.NodeID]Health {
	if d.lastSurvey.now != now || d.lastSurvey.m != m {
		d.lastSurvey = accusationSurvey{now: now, m: m, health: d.Survey(now, m)}
	}
	return d.lastSurvey.health
}

// proposerCanVerify is canVerify for a primary's own change. It reads only the reports that it needs, because a
// Survey for each of thousands of changes would take too long.
func (d *Detector) proposerCanVerify(now time.Duration, m *partition.Map, c *partition.Change) bool {
	health := make(map[partition.NodeID]Health, len(c.Replicas))
	for _, r := range c.Replicas {
		if n, known := m.Node(r.Node); known {
			health[n.ID] = d.withReport(now, n, Health{})
		}
	}
	if health[c.Proposer].hasRecentHeartbeat {
		return canVerify(c, health)
	}

	// A leader that is cut off from the nodes still receives proposals through its followers, but it cannot
	// tell which nodes are running. It accepts a change that keeps two logs to compare, or one last known as verified.
	return len(c.Replicas) > 1 || d.isVerified(m, c.Partition, c.Proposer)
}

// isVerified reports whether a heartbeat of the node's incarnation shows that its log of a partition is verified.
func (d *Detector) isVerified(m *partition.Map, id partition.ID, node partition.NodeID) bool {
	n, _ := m.Node(node)
	report, heard := d.Report(IncarnationOf(n))
	return heard && !slices.Contains(report.UnverifiedReplicas, id)
}

// primaryTally counts the primaries of each node in one version of the map, including those that accusations have
// chosen since. This spreads the new primaries when an isolated node accuses the replicas of all its partitions.
type primaryTally struct {
	version   uint64
	primaries map[partition.NodeID]int
}

// accusedState returns the state of an accused node. A live node counts as Unknown if its last heartbeat is older
// than aliveWithin: a primary takes longer than that to notice a lost replica, so only a newer heartbeat proves that
// the node was alive after the accuser lost it. A node that is waiting for its disk also counts as Unknown.
func (d *Detector) accusedState(
	now time.Duration, m *partition.Map, health map[partition.NodeID]Health, id partition.NodeID,
) State {
	if health[id].isStalled {
		return Unknown
	}
	n, known := m.Node(id)
	if !known || health[id].State != Live {
		return health[id].State
	}

	process := d.incarnations[IncarnationOf(n)]
	if max(now-process.lastHeartbeat, process.report.OldestFsync) >= aliveWithin {
		return Unknown
	}
	return Live
}

// joinNodes returns the sorted names of the replicas' nodes, separated by commas.
func joinNodes(replicas []partition.Replica) string {
	out := make([]string, len(replicas))
	for i, r := range replicas {
		out[i] = string(r.Node)
	}
	slices.SortFunc(out, sortorder.NaturalCompare)
	return strings.Join(out, ", ")
}
