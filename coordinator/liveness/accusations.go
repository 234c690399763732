package liveness

import (
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// JudgeAccusation applies rule C4 to a change that a node proposes. It returns the change to
// commit.
//
// A primary accuses the replicas that its change removes. If the change leaves fewer than
// min-in-sync replicas although an accused node is alive, the primary's own connections are
// probably broken. Then the result is the opposite: one of the accused becomes primary, and the
// accuser is removed. All other changes are returned unchanged.
//
// The second result is false while it is too early to decide: an accused node is not suspected yet,
// but has sent no heartbeat since the accuser lost it. The caller then commits nothing, and the
// primary proposes again. Without this wait, two nodes that fail together would count as alive for
// a second. It is also too early while an accused node waits for its disk, up to
// Config.DiskFailedAfter.
func (d *Detector) JudgeAccusation(now time.Duration, m *partition.Map, c partition.Change) (partition.Change, bool) {
	current, placed := m.Partition(c.Partition)
	if !placed || c.Proposer == "" || c.Proposer != current.Primary || c.Epoch != current.Epoch || c.Primary != c.Proposer ||
		len(c.Replicas) >= m.Settings.MinInSync {
		return c, true
	}
	health := d.surveyNodes(now, m)
	var alive, remaining []partition.Replica
	for _, r := range current.Replicas {
		if _, stays := partition.FindReplica(c.Replicas, r.Node); stays {
			if r.Node != c.Proposer {
				remaining = append(remaining, r)
			}
			continue
		}
		if _, unusable := d.replicaCorruption(m, c.Partition, r.Node); unusable {
			continue // an unusable replica could not become primary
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
	if d.accused.version != m.Version {
		d.accused = accusedCounts{m.Version, m.PrimaryCounts()}
	}
	p := d.planner(now, m, health)
	p.primaryCounts = d.accused.primaries
	primary := p.choosePrimary(c.Partition, alive)
	p.primaryCounts[primary]++
	return partition.Change{
		Partition: c.Partition, Epoch: c.Epoch, Primary: primary, Replicas: remaining,
		Reason: fmt.Sprintf("%s does not reach %s, but the coordinators do: its own connections are broken", c.Proposer, joinNodes(alive)),
	}, true
}

// accusedCounts counts the primaries of each node in one version of the map, with those that accusations
// have chosen since. A node without links accuses the replicas of all its partitions at once.
type accusedCounts struct {
	version   uint64
	primaries map[partition.NodeID]int
}

// accusedState returns a node's state, with Unknown instead of Live if its last heartbeat is older
// than Config.AliveWithin. A primary needs longer than that to notice a lost replica. So only a
// newer heartbeat proves that the node was alive after the accuser lost it. The state is Unknown too
// while the node waits for its disk.
func (d *Detector) accusedState(now time.Duration, m *partition.Map, health map[partition.NodeID]Health, id partition.NodeID) State {
	n, known := m.Node(id)
	if health[id].isStalled {
		return Unknown
	}
	if !known || health[id].State != Live {
		return health[id].State
	}
	if b := d.incarnations[IncarnationOf(n)]; max(now-b.lastHeartbeat, b.report.OldestFsync) >= d.config.AliveWithin {
		return Unknown
	}
	return Live
}

func joinNodes(replicas []partition.Replica) string {
	out := make([]string, len(replicas))
	for i, r := range replicas {
		out[i] = string(r.Node)
	}
	return strings.Join(out, ", ")
}
