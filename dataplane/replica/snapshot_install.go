package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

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
