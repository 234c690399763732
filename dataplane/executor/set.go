package executor

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Set has all executors of a node. Its methods pass an input to every executor, and do not wait for
// them unless their comment says so. Executors that have stopped ignore it.
type Set []*Executor

// Index returns the index of the executor that owns a shard.
func (s Set) Index(shard int) int { return shard % len(s) }

// Of returns the executor that owns a partition.
func (s Set) Of(id partition.ID) *Executor { return s[s.Index(replica.ShardOf(id))] }

// forEachShard calls f with every shard, on the goroutine of its executor.
func (s Set) forEachShard(f func(shard *replica.Shard, now replica.Time)) {
	for _, e := range s {
		e.inbox.addEvent(func(t replica.Time) { e.each(func(shard *replica.Shard) { f(shard, t) }) })
	}
}

// SetMap gives the next map to the replicas. The caller must pass the maps in order.
func (s Set) SetMap(m *partition.Map) {
	stamp := m.Stamp()
	for _, e := range s {
		e.inbox.addEvent(func(t replica.Time) {
			e.each(func(shard *replica.Shard) { shard.SetMap(t, m) })
			e.stamp.Store(&stamp)
		})
	}
}

// MapStamp returns the stamp of the newest map that all executors have. It is zero before the first
// map.
func (s Set) MapStamp() (oldest partition.Stamp) {
	for i, e := range s {
		stamp := e.stamp.Load()
		if stamp == nil {
			return partition.Stamp{}
		}
		if i == 0 || stamp.Version < oldest.Version {
			oldest = *stamp
		}
	}
	return oldest
}

// SetConnected reports that the data link to a node went up or down.
func (s Set) SetConnected(node partition.NodeID, up bool) {
	s.forEachShard(func(shard *replica.Shard, t replica.Time) { shard.SetConnected(t, node, up) })
}

// Fence fences all replicas (F1): see replica.Shard.Fence.
func (s Set) Fence() { s.forEachShard(func(shard *replica.Shard, t replica.Time) { shard.Fence(t) }) }

// BeginShutdown prepares the replicas for the end of the process: they return their read grants
// (L4).
func (s Set) BeginShutdown() {
	s.forEachShard(func(shard *replica.Shard, t replica.Time) { shard.BeginShutdown(t) })
}

// GrantsSettled reports whether no other node has to wait for a read grant when this process ends.
// It waits for the executors.
func (s Set) GrantsSettled() bool {
	results := make(chan bool, len(s))
	for _, e := range s {
		ok := e.inbox.addEvent(func(t replica.Time) {
			settled := true
			for _, shard := range e.shards {
				settled = settled && (shard == nil || shard.GrantsSettled(t))
			}
			results <- settled
		})
		if !ok { // the executor has stopped
			results <- true
		}
	}
	settled := true
	for range s {
		settled = <-results && settled
	}
	return settled
}

// Replicas returns the replicas of all executors, for a registration with the coordinators. If
// frozenUpTo is not zero, the replicas adopt no configuration from then on until a map above that
// version (see replica.Shard.Freeze). Replicas waits for the executors. If done is closed first, some
// replicas are missing.
func (s Set) Replicas(frozenUpTo uint64, done <-chan struct{}) (all []cluster.StoredReplica) {
	results := make(chan []cluster.StoredReplica, len(s))
	asked := 0
	for _, e := range s {
		if e.inbox.addEvent(func(replica.Time) { results <- e.replicas(frozenUpTo) }) {
			asked++
		}
	}
	for range asked {
		select {
		case some := <-results:
			all = append(all, some...)
		case <-done:
			return all
		}
	}
	return all
}

func (e *Executor) replicas(frozenUpTo uint64) (all []cluster.StoredReplica) {
	e.Freeze(frozenUpTo)
	for _, shard := range e.shards {
		if shard == nil {
			continue
		}
		shard.Copies(func(c replica.Copy) {
			all = append(all, cluster.StoredReplica{Partition: c.Partition, Epoch: c.Adopted, Lineage: c.Lineage, Configuration: c.Configuration})
		})
	}
	return all
}

// Freeze stops the replicas from adopting configurations until a map above that version. Zero changes
// nothing. It must be called before Run, or on the executor's goroutine.
func (e *Executor) Freeze(version uint64) {
	for _, shard := range e.shards {
		if shard != nil {
			shard.Freeze(version)
		}
	}
}

// Sum returns the sum of a value over the latest status of each executor.
func Sum[N int | int64](s Set, value func(*Status) N) (sum N) {
	for _, e := range s {
		sum += value(e.Status())
	}
	return sum
}

// Max returns the largest value over the latest status of each executor.
func Max[N int | uint64](s Set, value func(*Status) N) (largest N) {
	for _, e := range s {
		largest = max(largest, value(e.Status()))
	}
	return largest
}

// SlowNodes returns the nodes that this node's primaries measure as slow, sorted.
func (s Set) SlowNodes() (nodes []partition.NodeID) {
	for _, e := range s {
		nodes = append(nodes, e.Status().SlowNodes...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
