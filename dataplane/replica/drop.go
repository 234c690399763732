package replica

import "github.com/holdfast-io/holdfast/dataplane/entry"

// tryDrop deletes a copy that is no longer needed (K3): the map lists it in no role, in an epoch
// that is not older than the copy's, and enough other replicas are in sync. The obligations of this
// replica stay in memory. They bind a later copy in the same incarnation.
func (r *replica) tryDrop() {
	c := r.conf
	if r.role != Idle || r.state == nil || c == nil || r.installingSnapshot || r.release.pending || !r.g.registered ||
		c.Contains(r.self()) || c.Epoch < r.adopted || len(c.Replicas) < r.g.cfg.ReplicationFactor {
		return
	}
	for i := range r.g.unsynced {
		if r.g.unsynced[i].replica == r {
			return // its last records are still on the way to the disk
		}
	}
	r.g.cfg.Driver.Drop(r.id)
	r.clearDirtyKeys(r.applied + 1)
	r.log.reset(entry.Position{})
	r.state, r.lineage, r.invalid, r.corruptReason, r.foreign = nil, 0, false, "", false
	r.durable, r.committed, r.applied, r.flushed, r.accepted = 0, 0, 0, 0, 0
	r.clock = loggedClock{}
	r.follower = follower{}
	r.publish()
}
