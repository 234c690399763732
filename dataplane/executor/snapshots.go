package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
)

// The methods below call the methods of replica.Shard with the same names, on the executor's
// goroutine. The first three are for a node that sends a snapshot, the others for its receiver.

// StartSnapshotSend reports whether the snapshot is still wanted. If it is, the replica keeps all
// later entries for the learner. It waits for the executor.
func (e *Executor) StartSnapshotSend(r replica.SnapshotRequest) bool {
	return e.ask(func(t replica.Time) bool { return e.touch(replica.ShardOf(r.Partition)).StartSnapshotSend(t, r) })
}

// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted. It waits for
// the executor.
func (e *Executor) IsSnapshotSendActive(r replica.SnapshotRequest) bool {
	return e.ask(func(replica.Time) bool { return e.group(r.Partition).IsSnapshotSendActive(r) })
}

// FinishSnapshotSend reports the end of a snapshot. err is nil if the learner has installed it.
func (e *Executor) FinishSnapshotSend(r replica.SnapshotRequest, err error) {
	e.inbox.addEvent(func(t replica.Time) { e.touch(replica.ShardOf(r.Partition)).FinishSnapshotSend(t, r, err) })
}

// WantsSnapshot calls done with true if the learner on this node can use the snapshot.
func (e *Executor) WantsSnapshot(meta replica.SnapshotMeta, done func(bool)) {
	e.askAsync(func(replica.Time) bool { return e.group(meta.Partition).WantsSnapshot(meta) }, done)
}

// StartSnapshotInstall calls done with true if storage may replace the replica's files with the
// snapshot. Then the replica ignores messages until FinishSnapshotInstall or AbortSnapshotInstall,
// so that it acknowledges nothing that the replacement removes.
func (e *Executor) StartSnapshotInstall(meta replica.SnapshotMeta, done func(bool)) {
	e.askAsync(func(replica.Time) bool { return e.group(meta.Partition).StartSnapshotInstall(meta) }, done)
}

// AbortSnapshotInstall reports that the replica's files were not replaced.
func (e *Executor) AbortSnapshotInstall(meta replica.SnapshotMeta) {
	e.inbox.addEvent(func(replica.Time) { e.group(meta.Partition).AbortSnapshotInstall(meta.Partition) })
}

// FinishSnapshotInstall reports that the snapshot has replaced the replica's files. It calls done
// when the replica uses the new state, or when the executor has stopped.
func (e *Executor) FinishSnapshotInstall(meta replica.SnapshotMeta, state *storage.Partition, done func()) {
	e.askAsync(func(t replica.Time) bool {
		e.Install(meta.Partition, state)
		meta.LoggedAt = state.Logged()
		e.touch(replica.ShardOf(meta.Partition)).FinishSnapshotInstall(t, meta, state)
		return true
	}, func(bool) { done() })
}
