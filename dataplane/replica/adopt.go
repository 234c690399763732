package replica

import (
	"fmt"
	"math"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// mapState is what the group knows of the partition map.
type mapState struct {
	current       *partition.Map
	registered    bool   // the map names this incarnation; until then the node acts in no epoch (W4)
	wasRegistered bool   // some map named it
	fenced        bool   // for good: see Fence
	frozenUpTo    uint64 // nothing is adopted before a map above this version; zero: not frozen
}

// SetMap gives the group the next map. The driver passes the maps in order. A map that names a
// superseding incarnation of this node fences the group (F1).
func (g *Shard) SetMap(now Time, m *partition.Map) {
	g.advanceClock(now)
	if g.fenced {
		return
	}
	if g.supersededBy(m) {
		g.Fence(now)
		return
	}
	if g.frozenUpTo != 0 {
		if m.Version <= g.frozenUpTo {
			return // published before the copies were reported
		}
		// The recovered map may name lower incarnations than the lost history did. They are valid.
		clear(g.peers)
	}
	g.current, g.frozenUpTo = m, 0
	g.updateIncarnations(m)
	if !g.registered {
		return
	}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if g.cfg.Owns != nil && !g.cfg.Owns(c.ID) {
			continue
		}
		r := g.replicas[c.ID]
		if r == nil && !c.Contains(g.cfg.Self.Node) {
			continue
		}
		if r == nil {
			r = g.replica(c.ID)
		}
		r.followMap(c)
		r.applyMove(m)
		r.tryDrop()
	}
}

// updateIncarnations takes the incarnations of all nodes from the map, unless a newer one is known,
// and finds out whether the map names this one.
func (g *Shard) updateIncarnations(m *partition.Map) {
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if p := g.peers[n.ID]; p.Store != n.Store || p.Incarnation.SupersededBy(n.Incarnation()) {
			g.peers[n.ID] = Peer{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation()}
		}
		if n.ID == g.cfg.Self.Node {
			// A map restored from a backup may name an earlier incarnation. This one stays
			// registered.
			g.registered = n.Store == g.cfg.Self.Store &&
				(n.Incarnation() == g.cfg.Self.Incarnation || g.registered && n.IncarnationNumber < g.cfg.Self.Incarnation.Number)
		}
	}
	g.wasRegistered = g.wasRegistered || g.registered
}

// NotFrozen is the version for which Freeze changes nothing.
const NotFrozen = 0

// Freeze stops the replicas from adopting configurations until SetMap gets a map above version. The
// driver calls it when the coordinators went back to an old map, before it reports what Copies
// returns: they recover the map from these reports. Maps and messages of the lost history may still
// arrive.
func (g *Shard) Freeze(version uint64) { g.frozenUpTo = max(g.frozenUpTo, version) }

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

// Fence ends this incarnation's part in the cluster for good (F1): a newer incarnation has taken
// its place, or the coordinators refuse it. From now on the group answers no node, serves nothing,
// writes nothing, adopts no map and deletes no copy. Data on disk stays as it is. Logged writes get
// Unknown, all other operations NotPrimary.
func (g *Shard) Fence(now Time) {
	g.advanceClock(now)
	if g.fenced {
		return
	}
	g.fenced, g.registered = true, false
	for _, r := range g.sorted {
		r.fence()
	}
	g.discardOutput()
}

// Fenced reports whether the group is fenced, by Fence or by a map.
func (g *Shard) Fenced() bool { return g.fenced }

// supersededBy reports whether the next map names a newer incarnation of this node.
func (g *Shard) supersededBy(next *partition.Map) bool {
	self := partition.Node{ID: g.cfg.Self.Node, Store: g.cfg.Self.Store, IncarnationNumber: g.cfg.Self.Incarnation.Number, IncarnationID: g.cfg.Self.Incarnation.ID}
	return g.wasRegistered && g.current != nil && partition.IsSuperseded(g.current, next, &self)
}

// discardOutput removes all output except for answers to operations.
func (g *Shard) discardOutput() {
	g.sendQueue, g.unsynced, g.beacons.due = nil, nil, false
	g.out = Output{Answers: g.out.Answers}
}

// fence ends the replica's role, and publishes a view that allows no reads.
func (r *replica) fence() {
	r.refuseUnlogged()
	r.stepDown()
	for _, op := range r.queue {
		r.answer(Answer{Tag: op.Tag, Outcome: NotPrimary})
	}
	r.role, r.change, r.release, r.installingSnapshot = Idle, nil, release{}, false
	r.follower, r.primary = follower{}, primary{}
	r.sendQueued = false
	r.publish()
}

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
