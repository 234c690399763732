package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
)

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
