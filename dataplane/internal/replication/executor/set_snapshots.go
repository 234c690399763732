package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
)

// The methods below call the methods of replica.ExecutorGroup with the same names, on the goroutine of the
// partition's executor. The first three implement snapshot.Primaries, the others snapshot.Learners.
// Methods with a result wait for the executor, and return false if the executor has stopped.

// StartSnapshotSend reports whether the snapshot is still wanted. If so, the replica keeps all later
// entries for the learner.
func (s Set) StartSnapshotSend(r replica.SnapshotRequest) bool {
	return s.askGroup(r.Partition, func(group *replica.ExecutorGroup, t replica.Time) bool {
		return group.StartSnapshotSend(t, r)
	})
}

// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted.
func (s Set) IsSnapshotSendActive(r replica.SnapshotRequest) bool {
	return s.askGroup(r.Partition, func(group *replica.ExecutorGroup, _ replica.Time) bool {
		return group.IsSnapshotSendActive(r)
	})
}

// FinishSnapshotSend reports the end of a snapshot. err is nil if the learner has installed the snapshot.
func (s Set) FinishSnapshotSend(r replica.SnapshotRequest, err error) {
	s.Of(r.Partition).tell(r.Partition, func(group *replica.ExecutorGroup, t replica.Time) {
		group.FinishSnapshotSend(t, r, err)
	})
}

// WantsSnapshot reports whether the learner on this node can use the snapshot.
func (s Set) WantsSnapshot(meta replica.SnapshotMeta) bool {
	return s.askGroup(meta.Partition, func(group *replica.ExecutorGroup, _ replica.Time) bool {
		return group.WantsSnapshot(meta)
	})
}

// StartSnapshotInstall reports whether storage may replace the replica's files with the snapshot. If
// so, the replica ignores messages until FinishSnapshotInstall or AbortSnapshotInstall, so that it
// acknowledges nothing that the replacement removes.
func (s Set) StartSnapshotInstall(meta replica.SnapshotMeta) bool {
	return s.askGroup(meta.Partition, func(group *replica.ExecutorGroup, _ replica.Time) bool {
		return group.StartSnapshotInstall(meta)
	})
}

// AbortSnapshotInstall reports that the replica's files were not replaced.
func (s Set) AbortSnapshotInstall(meta replica.SnapshotMeta) {
	s.Of(meta.Partition).tell(meta.Partition, func(group *replica.ExecutorGroup, _ replica.Time) {
		group.AbortSnapshotInstall(meta.Partition)
	})
}

// FinishSnapshotInstall reports that the snapshot has replaced the replica's files. It returns when the
// replica uses the new state, or when the executor has stopped.
func (s Set) FinishSnapshotInstall(meta replica.SnapshotMeta, state *storage.Partition) {
	e := s.Of(meta.Partition)
	e.await(func(t replica.Time) {
		e.Published.Install(meta.Partition, state)
		meta.LoggedAt = state.Logged()
		e.touch(replica.ExecutorGroupOf(meta.Partition)).FinishSnapshotInstall(t, meta, state)
	})
}
