package rebalance

import (
	"maps"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// This file estimates the disk space that plans may use. DESIGN.md lists the rules D1 to D7.

// reportDelay is how long heartbeats may take to show the disk space that a move has taken or freed.
const reportDelay = 2 * time.Second

// replicaMove identifies a move of a replica, even before it appears in the map.
type replicaMove struct {
	partition partition.ID
	from, to  partition.NodeID
}

// recentMoves contains the moves of replicas that heartbeats may not reflect yet.
type recentMoves map[replicaMove]recentMove

type recentMove struct {
	at    time.Duration // when the move was last under way
	bytes int64         // the partition's size, which heartbeats may omit right after the move
}

// rememberMoves adds moves that are under way to the recent ones, and forgets those that ended reportDelay ago.
func (r *Rebalancer) rememberMoves(now time.Duration, m *partition.Map, health NodeHealth, moves []partition.Move) {
	maps.DeleteFunc(r.recent, func(_ replicaMove, recent recentMove) bool { return now-recent.at > reportDelay })
	if len(moves) == 0 {
		return
	}

	sizes := r.sizesOf(m, health)
	for i := range moves {
		if move := &moves[i]; !isHandover(move) {
			r.shortages.noteMoveTo(move.To)
			key := replicaMove{move.Partition, move.From, move.To}
			r.recent[key] = recentMove{at: now, bytes: sizes.of(move.Partition)}
		}
	}
}

// sizes estimates the sizes of partitions from heartbeats. It is immutable.
type sizes struct {
	m      *partition.Map
	health NodeHealth
	mean   int64                  // the bytes of an average replica, or 0 if the nodes do not report their data
	moved  map[partition.ID]int64 // the sizes from the recent moves
}

// countReplicas returns the number of in-sync replicas on each node. It caches the result for the latest map.
func (r *Rebalancer) countReplicas(m *partition.Map) map[partition.NodeID]int64 {
	if r.countedMap != m {
		r.countedMap = m
		r.replicaCounts = map[partition.NodeID]int64{}
		for i := range m.Partitions {
			for _, replica := range m.Partitions[i].Replicas {
				r.replicaCounts[replica.Node]++
			}
		}
	}
	return r.replicaCounts
}

// sizesOf returns the current estimate of the partitions' sizes.
func (r *Rebalancer) sizesOf(m *partition.Map, health NodeHealth) sizes {
	replicaCounts := r.countReplicas(m)
	var stored, replicas int64
	for id, h := range health {
		if count := replicaCounts[id]; count > 0 && h.StoredBytes > 0 {
			stored += int64(h.StoredBytes)
			replicas += count
		}
	}

	moved := map[partition.ID]int64{}
	for move, recent := range r.recent {
		moved[move.partition] = max(moved[move.partition], recent.bytes)
	}
	return sizes{moved: moved, m: m, health: health, mean: stored / max(1, replicas)}
}

// of returns the space that a copy of the partition may take. It uses the largest in-sync replica, because an
// underestimate could make the target run short and send the replica back (D1).
func (s sizes) of(id partition.ID) int64 {
	size := s.moved[id]
	if c, placed := s.m.Partition(id); placed {
		for _, r := range c.Replicas {
			size = max(size, s.ofReplica(id, s.health[r.Node].LargestReplicas))
		}
	}
	return size
}

// ofReplica estimates the size of a replica from the list of its node's largest replicas. A replica that is missing
// from a full list is no larger than the smallest one listed.
func (s sizes) ofReplica(id partition.ID, largest []liveness.ReplicaSize) int64 {
	smallest := int64(math.MaxInt64)
	for _, r := range largest {
		if r.Partition == id {
			return int64(r.Bytes)
		}
		smallest = min(smallest, int64(r.Bytes))
	}

	if len(largest) < liveness.MaxLargestReplicas {
		return s.mean // the node reports no sizes, or has not measured this replica yet
	}
	return smallest
}

// movingBytes returns the bytes that the recent moves add to each node, and those that they free on it.
func (r *Rebalancer) movingBytes(s sizes) (incoming, outgoing map[partition.NodeID]int64) {
	incoming = map[partition.NodeID]int64{}
	outgoing = map[partition.NodeID]int64{}
	for recent := range r.recent {
		size := s.of(recent.partition)
		incoming[recent.to] += size

		// A stuck move may never free the space of its outgoing replica.
		if move, isMoving := s.m.Move(recent.partition); !isMoving || !r.isStuck(move, s.health) {
			outgoing[recent.from] += size
		}
	}
	return incoming, outgoing
}

// spaceOf returns the disk space of the nodes that report a headroom, which is the space that moves must leave free
// for writes. Because heartbeats lag behind the map, spaceOf adjusts their figures for the recent moves (D2 to D4).
func (r *Rebalancer) spaceOf(now time.Duration, s sizes) map[partition.NodeID]partition.Space {
	incoming, outgoing := r.movingBytes(s)
	space := map[partition.NodeID]partition.Space{}
	for id, h := range s.health {
		if h.HeadroomBytes > 0 {
			available := int64(h.FreeBytes) - int64(h.HeadroomBytes)
			space[id] = partition.Space{
				Available:    available - incoming[id],
				Shortage:     shortage(&h) - outgoing[id],
				Capacity:     available + int64(h.StoredBytes),
				IsUnreliable: r.shortages.isUnreliable(now, id),
				IsCleared:    r.cleared[id],
			}
		}
	}
	return space
}

// shortage returns the bytes that a node must free to regain its reserve plus half of the headroom above it. The
// result is zero or negative if the node is not short of space.
func shortage(h *liveness.Health) int64 {
	wantedFree := int64(h.ReserveBytes+h.HeadroomBytes) / 2 // the midpoint, because the headroom includes the reserve
	missing := wantedFree - int64(h.FreeBytes)
	switch {
	case h.State != liveness.Live:
		return 0 // the report is outdated
	case h.DiskFull:
		return max(1, missing) // the free space reflects neither a quota nor a high --disk-resume
	}
	return missing
}
