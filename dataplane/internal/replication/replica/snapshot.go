package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

// A snapshot replaces a replica's data on disk (its copy), and must never replace it with older data. Only a learner
// installs one, and only if the snapshot is ahead of every entry that the learner has accepted. Otherwise a late
// snapshot could remove entries that a primary counts on (K1). During the installation the replica ignores messages,
// because what it wrote meanwhile would be lost with the old copy.
//
// From the start of a snapshot, the primary keeps all later entries in memory. Otherwise the learner of a busy
// partition would need one snapshot after another. Every request carries a unique ID, so that parts of two snapshots
// are never mixed.

// SnapshotRequest asks the driver to send the partition's state to a learner (K1). The driver calls
// StartSnapshotSend at the start, and FinishSnapshotSend at the end.
type SnapshotRequest struct {
	Partition partition.ID
	To        partition.NodeID
	Epoch     partition.Epoch
	ID        uint64 // the ID is unique in this incarnation
}

// snapshotSend is the state of the snapshots for one learner.
type snapshotSend struct {
	id          uint64 // the ID of the latest request, or noID
	started     bool   // the driver has begun to send the snapshot
	retainAfter uint64 // once the snapshot has started, the entries after this sequence stay in memory for the learner
	retainUntil Time   // after the snapshot, these entries stay until this time, or until the learner replies
	failures    int    // the number of failures in a row
	endedAt     Time   // when the latest snapshot ended
}

// requestSnapshot requests a snapshot for a learner whose log ends before the primary's log in memory
// begins (K1). An in-sync replica gets no snapshot: such a replica acknowledges nothing, and so is
// removed first. After a failure the next snapshot waits for snapshotRetryDelay. Meanwhile the primary
// probes the learner, which may have received the snapshot although the sender saw a failure.
func (r *replica) requestSnapshot(pr *progress) {
	if pr.inSync || pr.state == stateSnapshot || r.role < Committing {
		return
	}
	if pr.snapshot.failures > 0 && r.group.now.Sub(pr.snapshot.endedAt) < r.snapshotRetryDelay(pr) {
		pr.becomeProbe()
		return
	}

	pr.state = stateSnapshot
	pr.match = 0
	pr.snapshot.started = false
	r.group.lastSnapshotID++ // IDs belong to the executor group, because a learner that restarts gets a new progress
	pr.snapshot.id = r.group.lastSnapshotID
	r.group.out.SnapshotRequests = append(r.group.out.SnapshotRequests, SnapshotRequest{
		Partition: r.id, To: pr.node, Epoch: r.conf.Epoch, ID: pr.snapshot.id,
	})
}

// requestedSnapshot returns the primary and the progress that a request belongs to, or nil if the
// request is no longer valid.
func (g *ExecutorGroup) requestedSnapshot(request SnapshotRequest) (*replica, *progress) {
	r := g.replicas[request.Partition]
	if r == nil || !r.isActingPrimary() {
		return nil, nil
	}
	pr := r.progressOf(request.To)
	if pr == nil || pr.state != stateSnapshot || pr.snapshot.id != request.ID {
		return nil, nil
	}
	return r, pr
}

// StartSnapshotSend reports whether a request is still valid. If so, the driver sends the current state, and the
// executor group retains all later entries for the learner. Nothing is retained for a request that is still queued,
// because the loss of a disk queues one for every partition of that node.
func (g *ExecutorGroup) StartSnapshotSend(now Time, request SnapshotRequest) bool {
	g.advanceClock(now)
	r, pr := g.requestedSnapshot(request)
	if pr == nil {
		return false
	}
	pr.snapshot.started = true
	pr.snapshot.retainAfter = r.applied
	return true
}

// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted. The learner may
// have been paused since the snapshot began.
func (g *ExecutorGroup) IsSnapshotSendActive(request SnapshotRequest) bool {
	_, pr := g.requestedSnapshot(request)
	return pr != nil
}

// FinishSnapshotSend reports the end of a snapshot. err is nil if the learner has installed the
// snapshot. In either case the learner is probed.
func (g *ExecutorGroup) FinishSnapshotSend(now Time, request SnapshotRequest, err error) {
	g.advanceClock(now)
	_, pr := g.requestedSnapshot(request)
	if pr == nil {
		return
	}

	pr.state = stateProbe
	if pr.snapshot.started {
		pr.snapshot.retainUntil = now.Add(learnerIdleTimeout)
	}
	pr.probe.sentAt = g.now // the next probe is delayed, so that a failure is not repeated at once

	if err != nil {
		pr.snapshot.failures++
	} else {
		pr.snapshot.failures = 0
	}
	pr.snapshot.endedAt = g.now
}

// The limits of snapshotRetryDelay. A snapshot of a damaged file fails each time, so retries become
// rare. Retries stay frequent while commits wait for the learner.
const (
	maxSnapshotRetryDelay       = 30 * time.Second
	maxUrgentSnapshotRetryDelay = 2 * time.Second
	maxSnapshotRetryDoublings   = 10
)

// snapshotRetryDelay returns how long after a failure the next snapshot is requested. The delay doubles
// with each failure, until the learner makes progress, reconnects or restarts.
func (r *replica) snapshotRetryDelay(pr *progress) time.Duration {
	limit := maxSnapshotRetryDelay
	if r.isBelowMinInSync() || r.mustWaitFor(pr) {
		limit = maxUrgentSnapshotRetryDelay
	}
	doublings := min(pr.snapshot.failures-1, maxSnapshotRetryDoublings)
	return min(r.group.cfg.Timings.ResendAfter<<doublings, limit)
}

// SnapshotMeta describes a snapshot: a partition's state at one log position.
type SnapshotMeta struct {
	Partition      partition.ID
	Epoch          partition.Epoch // the epoch of the request
	Lineage        uint32
	ID             uint64           // the ID of the request
	Applied        entry.Position   // the last entry that the state contains
	LoggedAt       entry.LoggedTime // the state's logged time, which the learner's driver sets after the installation
	EstimatedBytes int64            // the rough size of all chunks, for progress displays and the check of disk space
}

// WantsSnapshot reports whether a learner on this node can use a snapshot. A corrupt copy takes none, because it must
// be discarded first (C9).
func (g *ExecutorGroup) WantsSnapshot(meta SnapshotMeta) bool {
	r := g.replicas[meta.Partition]
	if r == nil || r.role != Learner {
		return false
	}
	if r.installingSnapshot || r.isMarked() {
		return false
	}

	// A snapshot from a later epoch could contradict the entries of the primary that this replica still follows.
	if meta.Applied.Epoch > r.conf.Epoch {
		return false
	}
	isSameLineage := meta.Lineage == r.conf.Lineage && meta.Lineage == r.lineage
	return isSameLineage && meta.Applied.Sequence > max(r.applied, r.accepted)
}

// StartSnapshotInstall reports whether the driver may replace the copy on disk with a snapshot. If so, the replica
// ignores messages and takes nothing over until FinishSnapshotInstall or AbortSnapshotInstall.
func (g *ExecutorGroup) StartSnapshotInstall(meta SnapshotMeta) bool {
	if !g.WantsSnapshot(meta) {
		return false
	}
	g.replicas[meta.Partition].installingSnapshot = true
	return true
}

// AbortSnapshotInstall reports that the old copy was not replaced.
func (g *ExecutorGroup) AbortSnapshotInstall(id partition.ID) {
	if r := g.replicas[id]; r != nil {
		r.installingSnapshot = false
	}
}

// FinishSnapshotInstall reports that the snapshot has replaced the old copy, and is synced. If the map moved to a new
// lineage in the meantime, the copy is obsolete, unless the recovery chose it.
func (g *ExecutorGroup) FinishSnapshotInstall(now Time, meta SnapshotMeta, state State) {
	g.advanceClock(now)
	r := g.replica(meta.Partition)
	invariant.Assert(r.installingSnapshot || g.fenced, "a snapshot replaces only a copy that accepted it (K1)", r)
	r.wake()

	r.state = state
	r.lineage = meta.Lineage
	r.installingSnapshot = false
	r.untrackEntriesFrom(r.applied + 1)
	r.transactions.reset(state.Unfinished())
	r.log.reset(meta.Applied)
	r.clock = loggedClock{last: meta.LoggedAt, at: g.now, entry: meta.LoggedAt} // the old copy's time may be ahead (Q5)

	sequence := meta.Applied.Sequence
	r.durable = sequence
	r.committed = sequence
	r.applied = sequence
	r.flushed = sequence
	r.accepted = sequence
	r.follower = follower{}

	// Entries of the old copy that are synced from now on say nothing about the new one.
	g.unsynced = slices.DeleteFunc(g.unsynced, func(u unsynced) bool { return u.replica == r && u.adopted == noEpoch })
	if r.conf != nil {
		r.adoptLineage()
		r.updateRetention()
		r.persistAdoption() // the adoption record on disk still names the old copy's lineage
	}

	r.view = nil // publish must hand out a view even if nothing in the view has changed: readers need the new state
	r.publish()
	r.queueSend()
}
