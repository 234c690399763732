package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// SnapshotRequest asks the driver to send the partition's state to a learner (K1). The driver calls
// StartSnapshotSend when it begins, and FinishSnapshotSend at the end.
type SnapshotRequest struct {
	Partition partition.ID
	To        partition.NodeID
	Epoch     partition.Epoch
	ID        uint64 // unique in this incarnation
}

// snapshotSend is the state of the snapshots for one learner.
type snapshotSend struct {
	id          uint64 // of the latest request; zero: none
	started     bool   // the driver has begun to send it
	retainAfter uint64 // once started: entries after this one stay in memory for the learner
	retainUntil Time   // after the snapshot: they stay until then, or until the learner answers
	failures    int    // in a row
	failedAt    Time
}

// requestSnapshot requests a snapshot for a learner whose log ends before this one begins in memory
// (K1). An in-sync replica gets none: it does not acknowledge entries, and so is removed first.
// After a failed snapshot the next one waits for snapshotRetryDelay. Meanwhile the learner is
// probed, because it may have received the snapshot although the sender saw a failure.
func (r *replica) requestSnapshot(pr *progress) {
	if pr.inSync || pr.state == stateSnapshot || r.role < Committing {
		return
	}
	if pr.snapshot.failures > 0 && r.g.now.Sub(pr.snapshot.failedAt) < r.snapshotRetryDelay(pr) {
		pr.state, pr.match, pr.lastSent = stateProbe, 0, 0
		return
	}
	pr.state = stateSnapshot
	pr.match = 0
	pr.snapshot.started = false
	r.g.lastSnapshotID++ // IDs belong to the group, because a learner that restarts gets a new progress
	pr.snapshot.id = r.g.lastSnapshotID
	r.g.out.SnapshotRequests = append(r.g.out.SnapshotRequests, SnapshotRequest{
		Partition: r.id, To: pr.node, Epoch: r.conf.Epoch, ID: pr.snapshot.id,
	})
}

// requestedSnapshot returns the primary and the progress that a request belongs to; nil if the
// request is no longer valid.
func (g *Shard) requestedSnapshot(request SnapshotRequest) (*replica, *progress) {
	r := g.replicas[request.Partition]
	if r == nil || !r.isPrimary() {
		return nil, nil
	}
	pr := r.progressOf(request.To)
	if pr == nil || pr.state != stateSnapshot || pr.snapshot.id != request.ID {
		return nil, nil
	}
	return r, pr
}

// StartSnapshotSend reports whether a request is still valid. If it is, the driver sends the state
// as it is now, and the group keeps all later entries for the learner. Requests that wait keep
// nothing: after the loss of a disk, there is one for each partition of a node.
func (g *Shard) StartSnapshotSend(now Time, request SnapshotRequest) bool {
	g.advanceClock(now)
	r, pr := g.requestedSnapshot(request)
	if pr == nil {
		return false
	}
	pr.snapshot.started, pr.snapshot.retainAfter = true, r.applied
	return true
}

// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted. The learner
// may have been paused since it began.
func (g *Shard) IsSnapshotSendActive(request SnapshotRequest) bool {
	_, pr := g.requestedSnapshot(request)
	return pr != nil
}

// FinishSnapshotSend reports the end of a snapshot. err is nil if the learner has installed it. In
// either case the learner is probed.
func (g *Shard) FinishSnapshotSend(now Time, request SnapshotRequest, err error) {
	g.advanceClock(now)
	_, pr := g.requestedSnapshot(request)
	if pr == nil {
		return
	}
	pr.state = stateProbe
	if pr.snapshot.started {
		pr.snapshot.retainUntil = now.Add(learnerIdleTimeout)
	}
	pr.probe.sentAt = g.now // delays the next probe, so that a failure is not repeated at once
	if pr.snapshot.failures++; err == nil {
		pr.snapshot.failures = 0
	}
	pr.snapshot.failedAt = g.now
}

// The limits of snapshotRetryDelay. A snapshot of a damaged file fails each time, so retries become
// rare. They stay frequent while commits wait for the learner.
const (
	maxSnapshotRetryDelay       = 30 * time.Second
	maxUrgentSnapshotRetryDelay = 2 * time.Second
)

// snapshotRetryDelay returns how long after a failure the next snapshot is requested. It doubles
// with each failure, until the learner makes progress, reconnects or restarts.
func (r *replica) snapshotRetryDelay(pr *progress) time.Duration {
	limit := maxSnapshotRetryDelay
	if r.isBelowMinInSync() || r.mustWaitFor(pr) {
		limit = maxUrgentSnapshotRetryDelay
	}
	return min(r.g.cfg.Timings.ResendAfter<<min(pr.snapshot.failures-1, 10), limit)
}

// SnapshotMeta describes a snapshot: a partition's state at one log position.
type SnapshotMeta struct {
	Partition      partition.ID
	Epoch          partition.Epoch // of the request
	Lineage        uint32
	ID             uint64           // of the request
	Applied        entry.Position   // the last entry that the state contains
	LoggedAt       entry.LoggedTime // of the state, set once it is installed
	EstimatedBytes int64            // of all chunks, roughly; for progress displays
}

// WantsSnapshot reports whether a learner on this node can use a snapshot. A snapshot never
// replaces a copy that the map relies on, in sync or eligible (C5), nor entries that a primary may
// rely on (K1).
func (g *Shard) WantsSnapshot(meta SnapshotMeta) bool {
	r := g.replicas[meta.Partition]
	if r == nil || r.conf == nil || r.role != Learner || r.installingSnapshot || meta.Lineage != r.conf.Lineage {
		return false
	}
	if r.isEligible() && !r.invalid {
		return false
	}
	if !r.invalid {
		return meta.Applied.Sequence > max(r.applied, r.accepted)
	}
	// A primary that has not heard of the corruption may still rely on what the copy has accepted.
	return r.lineage != meta.Lineage || meta.Applied.Sequence >= r.accepted || r.toldInvalid && meta.Epoch == r.conf.Epoch
}

// StartSnapshotInstall reports whether the driver may replace the copy on disk with a snapshot. If
// so, the replica ignores messages and takes nothing over until FinishSnapshotInstall or
// AbortSnapshotInstall: what it wrote meanwhile would be lost with the old copy.
func (g *Shard) StartSnapshotInstall(meta SnapshotMeta) bool {
	if !g.WantsSnapshot(meta) {
		return false
	}
	g.replicas[meta.Partition].installingSnapshot = true
	return true
}

// AbortSnapshotInstall reports that the old copy was not replaced.
func (g *Shard) AbortSnapshotInstall(id partition.ID) {
	if r := g.replicas[id]; r != nil {
		r.installingSnapshot = false
	}
}

// FinishSnapshotInstall reports that the snapshot has replaced the old copy, and is synced. The map
// may have a new lineage by now. Then the copy is invalid, or is the one that the recovery chose.
func (g *Shard) FinishSnapshotInstall(now Time, meta SnapshotMeta, state State) {
	g.advanceClock(now)
	r := g.replica(meta.Partition)
	at := meta.Applied.Sequence
	r.state, r.lineage = state, meta.Lineage
	r.invalid, r.corruptReason, r.installingSnapshot = false, "", false
	r.clearDirtyKeys(r.applied + 1)
	r.log.reset(meta.Applied)
	r.clock = loggedClock{last: meta.LoggedAt, at: g.now} // the old copy's time may be ahead (Q5)
	r.durable, r.committed, r.applied, r.flushed, r.accepted = at, at, at, at, at
	r.follower = follower{}
	// Entries of the old copy that are synced from now on say nothing about the new one.
	g.unsynced = slices.DeleteFunc(g.unsynced, func(u unsynced) bool { return u.replica == r && u.adopted == 0 })
	if r.conf != nil {
		r.adoptLineage()
		r.disownForeign()
		r.persistAdoption() // the record of the adopted epoch on disk has the old copy's lineage
	}
	r.view = nil // makes publish hand out a view although it may be equal: readers need the new state
	r.publish()
	r.queueSend()
}
