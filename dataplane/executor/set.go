package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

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

// MapStamp returns the stamp of the newest map that all executors have. The stamp is zero before the
// first map.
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

// Replicas returns the replicas of all executors, for a registration with the coordinators. Unless
// frozenUpTo is replica.NotFrozen, the replicas adopt no configuration from then on until a map above
// that version (see replica.Shard.Freeze). Replicas waits for the executors. If done is closed first,
// some replicas are missing.
func (s Set) Replicas(frozenUpTo uint64, done <-chan struct{}) (all []partition.StoredReplica) {
	results := make(chan []partition.StoredReplica, len(s))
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

func (e *Executor) replicas(frozenUpTo uint64) (all []partition.StoredReplica) {
	e.Freeze(frozenUpTo)
	for _, shard := range e.shards {
		if shard == nil {
			continue
		}
		shard.Copies(func(c replica.Copy) {
			all = append(all, partition.StoredReplica{Partition: c.Partition, Epoch: c.Adopted, Lineage: c.Lineage, Configuration: c.Configuration})
		})
	}
	return all
}

// Freeze stops the replicas from adopting configurations until a map above that version.
// replica.NotFrozen changes nothing. Freeze must be called before Run, or on the executor's goroutine.
func (e *Executor) Freeze(version uint64) {
	for _, shard := range e.shards {
		if shard != nil {
			shard.Freeze(version)
		}
	}
}

// The methods below call the methods of replica.Shard with the same names, on the goroutine of the
// partition's executor. The first three implement snapshot.Primaries, the others snapshot.Learners.
// Methods with a result wait for the executor, and return false if the executor has stopped.

// StartSnapshotSend reports whether the snapshot is still wanted. If so, the replica keeps all later
// entries for the learner.
func (s Set) StartSnapshotSend(r replica.SnapshotRequest) bool {
	e := s.Of(r.Partition)
	return e.ask(func(t replica.Time) bool { return e.touch(replica.ShardOf(r.Partition)).StartSnapshotSend(t, r) })
}

// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted.
func (s Set) IsSnapshotSendActive(r replica.SnapshotRequest) bool {
	e := s.Of(r.Partition)
	return e.ask(func(replica.Time) bool { return e.shardOf(r.Partition).IsSnapshotSendActive(r) })
}

// FinishSnapshotSend reports the end of a snapshot. err is nil if the learner has installed the snapshot.
func (s Set) FinishSnapshotSend(r replica.SnapshotRequest, err error) {
	e := s.Of(r.Partition)
	e.inbox.addEvent(func(t replica.Time) { e.touch(replica.ShardOf(r.Partition)).FinishSnapshotSend(t, r, err) })
}

// WantsSnapshot reports whether the learner on this node can use the snapshot.
func (s Set) WantsSnapshot(meta replica.SnapshotMeta) bool {
	e := s.Of(meta.Partition)
	return e.ask(func(replica.Time) bool { return e.shardOf(meta.Partition).WantsSnapshot(meta) })
}

// StartSnapshotInstall reports whether storage may replace the replica's files with the snapshot. If
// so, the replica ignores messages until FinishSnapshotInstall or AbortSnapshotInstall, so that it
// acknowledges nothing that the replacement removes.
func (s Set) StartSnapshotInstall(meta replica.SnapshotMeta) bool {
	e := s.Of(meta.Partition)
	return e.ask(func(replica.Time) bool { return e.shardOf(meta.Partition).StartSnapshotInstall(meta) })
}

// AbortSnapshotInstall reports that the replica's files were not replaced.
func (s Set) AbortSnapshotInstall(meta replica.SnapshotMeta) {
	e := s.Of(meta.Partition)
	e.inbox.addEvent(func(replica.Time) { e.shardOf(meta.Partition).AbortSnapshotInstall(meta.Partition) })
}

// FinishSnapshotInstall reports that the snapshot has replaced the replica's files. It returns when the
// replica uses the new state, or when the executor has stopped.
func (s Set) FinishSnapshotInstall(meta replica.SnapshotMeta, state *storage.Partition) {
	e := s.Of(meta.Partition)
	e.ask(func(t replica.Time) bool {
		e.Published.Install(meta.Partition, state)
		meta.LoggedAt = state.Logged()
		e.touch(replica.ShardOf(meta.Partition)).FinishSnapshotInstall(t, meta, state)
		return true
	})
}
