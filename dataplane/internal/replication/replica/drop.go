package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
)

// A node deletes its copy of a partition's data only if enough other replicas are in sync, and never for a
// configuration older than the copy. So an outdated map cannot delete a copy that is needed (K3). The adopted epoch
// outlives the copy, or the replica could acknowledge entries to a deposed primary (W4).

// tryDrop deletes a copy that the map lists in no role. The replica's promises and read grants stay in memory, because
// other nodes may still serve reads under them.
func (r *replica) tryDrop() {
	if r.role != Idle || !r.hasCopy() || !r.isUnneeded() {
		return
	}
	if r.isWriting() || r.release.pending {
		return
	}
	if isSettled := r.trySettleLineage(); !isSettled {
		return
	}

	r.group.cfg.Driver.Drop(r.id)
	r.forgetCopy()
	r.publish()
}

// isUnneeded reports whether an up-to-date configuration is fully replicated without this node (K3).
func (r *replica) isUnneeded() bool {
	c := r.conf
	if c == nil || c.Epoch < r.adopted || !r.group.registered {
		return false
	}
	return !c.Contains(r.self()) && len(c.Replicas) >= r.group.current.Settings.ReplicationFactor
}

// isWriting reports whether records or a snapshot of the copy are on the way to the disk.
func (r *replica) isWriting() bool {
	isOwn := func(u unsynced) bool { return u.replica == r }
	return r.installingSnapshot || slices.ContainsFunc(r.group.unsynced, isOwn)
}

// forgetCopy forgets the log, the state and any mark of corruption. It keeps the adopted epoch, which must never fall.
func (r *replica) forgetCopy() {
	invariant.Assert(r.role == Idle || r.role == Learner, "an in-sync copy is never discarded (C9, K3)", r)

	r.untrackEntriesFrom(r.applied + 1)
	r.transactions.reset(nil)
	r.localData = localData{
		adopted:        r.adopted,
		adoptedConf:    r.adoptedConf,
		adoptedDurable: r.adoptedDurable,
		dirtyKeys:      r.dirtyKeys,
	}
	r.follower = follower{}
	r.view = nil // readers need a new view for the next state
}
