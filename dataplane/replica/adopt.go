package replica

import (
	"fmt"
	"math"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// adopt switches to a newer configuration (W4). The adoption is not yet on disk when adopt returns.
// Whatever acts in the new epoch waits for adoptedDurable.
func (r *replica) adopt(c *partition.Configuration) {
	if r.conf != nil && c.Epoch <= r.conf.Epoch || c.Epoch < r.adopted || r.g.frozenUpTo != 0 {
		return // if the map is behind the disk, the partition waits for an operator
	}
	r.switchTo(c)
}

// followMap adopts the map's configuration. If this replica has another one in the same epoch, that one
// came from a copy of the cluster, and so may its entries (C9). The replica keeps its role until the map
// no longer relies on it, or has a higher epoch.
func (r *replica) followMap(c *partition.Configuration) {
	if r.conf == nil || r.state == nil || c.Epoch != r.conf.Epoch || c.Equal(r.conf) {
		r.adopt(c)
		return
	}
	r.foreign = true
	r.noteCorrupt(r.applied, fmt.Sprintf("it has followed another configuration of epoch %d than the map's: "+
		"a copy of this cluster has the same addresses, or the coordinators were restored without mark-restored", c.Epoch))
	if r.isDispensableIn(c) {
		r.switchTo(c)
	}
}

// isDispensableIn reports whether the configuration has this replica as a learner that is not eligible (C5).
func (r *replica) isDispensableIn(c *partition.Configuration) bool {
	_, eligible := partition.FindReplica(c.Eligible, r.self())
	return c.IsLearner(r.self()) && !eligible
}

// disownForeign gives a foreign copy that is dispensable another lineage than the map's, and reports whether
// it did. So the copy is invalid until a snapshot replaces it, also after a restart.
func (r *replica) disownForeign() bool {
	if !r.foreign || !r.isDispensableIn(r.conf) {
		return false
	}
	r.lineage, r.invalid = r.conf.Lineage%math.MaxUint32+1, true // no lineage is zero
	r.foreign = r.installingSnapshot                             // that snapshot may be foreign too
	return true
}

// switchTo takes the role that a configuration gives this replica.
func (r *replica) switchTo(c *partition.Configuration) {
	old := r.conf
	c = c.Clone() // a pointer into the map would keep the whole map in memory
	r.conf = c
	mayRelease := !r.foreign // a takeover in another cluster has ended no lease of this one (L4)
	r.refuseUnlogged()
	r.follower = follower{}
	r.change, r.attempts = nil, nil // decided by the higher epoch (C1, Q4)
	if c.InSync(r.self()) || c.IsLearner(r.self()) {
		r.openState()
		r.adoptLineage()
		if r.disownForeign() || c.Epoch > r.adopted {
			r.adopted, r.adoptedConf = c.Epoch, r.conf
			r.persistAdoption()
		}
	}
	if c.Primary == r.self() && c.InSync(r.self()) {
		r.adoptAsPrimary(old)
	} else {
		r.adoptAsFollower(old, mayRelease)
	}
	r.publish()
	r.retryQueue()
	r.queueSend()
}

// adoptAsPrimary starts a takeover, or continues as primary.
func (r *replica) adoptAsPrimary(old *partition.Configuration) {
	r.release = release{}
	switch {
	case r.isPrimary() && r.conf.Epoch == old.Epoch+1:
		r.continueAsPrimary(old)
	case r.isPrimary():
		// Another node may have been primary in an epoch between. Replicas may then have replaced
		// entries that they acknowledged to this one (C6).
		r.stepDown()
		r.startTakeover(old)
	case r.role != Waiting:
		r.startTakeover(old)
	case !r.promisesCoverGrants(old):
		r.unknownGrantsUntil = r.g.now.Add(r.g.cfg.Timings.Promise)
	}
}

// adoptAsFollower takes the role that the configuration gives this node. A former primary releases
// its successor from the promises to it.
func (r *replica) adoptAsFollower(old *partition.Configuration, mayRelease bool) {
	wasPrimary := r.isPrimary()
	if wasPrimary || r.role == Waiting {
		r.stepDown()
	}
	switch {
	case r.conf.InSync(r.self()):
		r.role = Secondary
	case r.conf.IsLearner(r.self()):
		r.role = Learner
		r.invalidateCorruptLearner()
	default:
		r.role = Idle
	}
	if wasPrimary && mayRelease {
		r.release.lastEpoch = old.Epoch
	}
	if wasPrimary || r.release.pending {
		r.startRelease()
	}
}

// persistAdoption writes the adopted epoch and its configuration to the log. If the coordinators
// lose their map, they recover it from these records.
func (r *replica) persistAdoption() {
	r.g.writeRecords(r, entry.Position{}, r.adopted,
		entry.Record{Partition: r.id, Lineage: r.lineage, Adopted: r.adopted, Configuration: r.adoptedConf})
}

func (r *replica) openState() {
	if r.state == nil {
		r.lineage = r.conf.Lineage
		r.state = r.g.cfg.Driver.Open(r.id, r.lineage)
	}
}

// adoptLineage handles a new lineage, which an operator or an unsafe recovery gives. In-sync and eligible
// copies keep their data. All other copies are invalid until a snapshot replaces them. They keep their old
// lineage, also on disk, so that they are still invalid after a restart.
func (r *replica) adoptLineage() {
	switch {
	case r.lineage == r.conf.Lineage:
	case r.conf.InSync(r.self()) && len(r.conf.Replicas)+len(r.conf.Eligible) == 1: // nothing else is left
		r.lineage, r.invalid, r.corruptReason = r.conf.Lineage, false, ""
	case r.conf.InSync(r.self()), r.isEligible():
		r.lineage = r.conf.Lineage
	default:
		r.invalid = true
	}
}

// stepDown ends this replica's time as primary. The outcome of logged operations is unknown (Q4).
// Queued operations stay in the queue. The next call of retryQueue refuses those of an earlier
// epoch, and their senders try the new primary.
func (r *replica) stepDown() {
	for _, w := range r.waiters {
		r.answer(Answer{Tag: w.tag, Outcome: Unknown})
	}
	r.resetPrimary()
}
