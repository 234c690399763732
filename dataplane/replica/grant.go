package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// issuedGrant is the state of the read grants that this node gave to another node (L6). It outlives
// this node's time as primary, because a release waits for it (L4).
type issuedGrant struct {
	epoch    partition.Epoch       // of the last grant
	holder   partition.Incarnation // of the last grant
	beaconID uint64                // of the last grant
	until    Time                  // when all of them have ended, on this node's clock
}

// A grant counts from the holder's answer to the beacon before, so it must last two beacon intervals until
// the next one arrives. grantMargin allows for late beacons. Writes would wait for a longer grant when its
// holder fails (C3).
const grantMargin = 100 * time.Millisecond

// issueGrant returns the duration of the read grant in a beacon; zero: no grant. It lasts no longer
// than this primary's lease (L6).
func (r *replica) issueGrant(pr *progress, beacon uint64) time.Duration {
	if !r.mayGrant(pr) {
		return 0
	}
	now := r.g.now
	until, _ := r.lease()
	for _, l := range r.progress {
		// A learner that has caught up limits grants too, so that none is given without its promise
		// shortly before it is added (L7).
		if !r.mustWaitFor(l) && now < l.lease.until && r.isCaughtUp(l) {
			until = min(until, l.lease.until)
		}
	}
	if until <= now {
		return 0
	}
	length := min(until.Sub(now), 2*r.g.cfg.Timings.BeaconInterval+grantMargin)
	outstandingUntil := now.Add(r.g.promiseDuration(length))
	for _, l := range r.progress {
		if !r.mustWaitFor(l) && l.lease.until < until {
			l.lease.unpromisedUntil = max(l.lease.unpromisedUntil, outstandingUntil)
		}
	}
	if r.grants == nil {
		r.grants = map[partition.NodeID]issuedGrant{}
	}
	r.grants[pr.node] = issuedGrant{epoch: r.conf.Epoch, holder: pr.incarnation, beaconID: beacon, until: max(outstandingUntil, r.grants[pr.node].until)}
	return length
}

// mayGrant reports whether the replica may get a read grant now.
func (r *replica) mayGrant(pr *progress) bool {
	switch {
	case r.role != Serving, !pr.isIntact(), !r.g.connections[pr.node].up:
		return false
	case pr.state != stateReplicate, pr.match < max(r.noopSequence, r.committed), pr.incarnation != r.g.peers[pr.node].Incarnation:
		return false // the keys of entries that it lacks would look clean (R1)
	case r.g.shuttingDown, r.g.beacons.lastReplies[pr.node].shuttingDown:
		return false
	case r.recallingGrants, r.move.successor != "", r.move.outgoing == pr.node, r.g.delays.disk.slow, r.mayRemoveSlow(pr), r.hasIntactSuccessor():
		return false // the change that is planned would wait for the grant
	}
	// The grants of an earlier incarnation, at another address, must end first.
	if g, ok := r.grants[pr.node]; ok && g.holder != pr.incarnation && r.g.now < g.until {
		return false
	}
	if r.change == nil {
		return true
	}
	_, stays := partition.FindReplica(r.change.Replicas, pr.node)
	return stays
}

// receiveGrant takes the read grant of a claim. It counts from since: when this node sent the
// answer that the beacon acknowledges, if that is known. A claim without a grant ends earlier ones
// (L6).
func (r *replica) receiveGrant(from Peer, c *Claim, since Time, known bool) {
	if r.role != Secondary || r.conf.Primary != from.Node {
		return
	}
	r.grantUntil = 0
	if known && c.Grant > 0 && c.Epoch == r.conf.Epoch && !r.invalid && r.corruptReason == "" {
		r.grantUntil = since.Add(min(c.Grant, r.g.cfg.Timings.Lease))
	}
	r.publish()
}

// dropStaleGrants forgets the grants to a process that answers in a higher epoch, because its
// adoption ended them. Another incarnation's answer says nothing about them.
func (r *replica) dropStaleGrants(from Peer) {
	if g, ok := r.grants[from.Node]; ok && g.epoch < r.conf.Epoch && g.holder == from.Incarnation {
		delete(r.grants, from.Node)
		r.blockCommits()
	}
}

// dropEndedGrants forgets the grants to processes that have ended. If a node's incarnation changed
// and it stayed in sync, it restarted at the same address, so its earlier process has ended.
func (r *replica) dropEndedGrants(old *partition.Configuration) {
	for node, g := range r.grants {
		pr := r.progressOf(node)
		if pr != nil && pr.incarnation == g.holder && g.holder != r.g.peers[node].Incarnation && old.InSync(node) && r.conf.InSync(node) {
			delete(r.grants, node)
		}
	}
}

// dropReturnedGrant forgets the grants to a process that answered a later claim without a grant:
// that claim ended them.
func (r *replica) dropReturnedGrant(from Peer, beaconID uint64) {
	if g, ok := r.grants[from.Node]; ok && g.beaconID < beaconID && g.holder == from.Incarnation {
		delete(r.grants, from.Node)
		r.blockCommits()
	}
}

// dropGrantsTo forgets all grants to a process that shuts down, and so accepts no more.
func (g *Shard) dropGrantsTo(from Peer) {
	for _, r := range g.sorted {
		if grant, ok := r.grants[from.Node]; ok && grant.holder == from.Incarnation {
			delete(r.grants, from.Node)
			r.blockCommits()
		}
	}
}

// lastGrantEnd returns when all grants that this node gave have ended.
func (r *replica) lastGrantEnd() (end Time) {
	for _, g := range r.grants {
		end = max(end, g.until)
	}
	return end
}

// hasNoUnpromisedGrants reports whether all grants that were given without the learner's promise
// have ended (L7).
func (r *replica) hasNoUnpromisedGrants(pr *progress) bool {
	return r.g.now >= pr.lease.unpromisedUntil || r.g.now >= max(r.lastGrantEnd(), r.unknownGrantsUntil)
}

// recallGrants takes all grants back while they prevent the addition of a learner (L7). This takes
// one round, which is faster than waiting for their end.
func (r *replica) recallGrants() {
	needed := r.role == Serving && r.change == nil && slices.ContainsFunc(r.progress, func(pr *progress) bool { return r.isPromotable(pr) && !r.hasNoUnpromisedGrants(pr) })
	if needed && !r.recallingGrants {
		r.g.beacons.due = true
	}
	r.recallingGrants = needed
}

// BeginShutdown prepares for the end of this process (L4). Primaries recall their read grants.
// Secondaries return theirs, and say so in each answer to a beacon. Learners acknowledge no more
// entries, so that no primary adds them. Everything else continues until the map has other
// primaries.
func (g *Shard) BeginShutdown(now Time) {
	g.advanceClock(now)
	g.shuttingDown = true
	g.beacons.due = true
	for _, r := range g.sorted {
		if r.grantUntil != 0 {
			r.grantUntil = 0
			r.publish()
		}
	}
}

// GrantsSettled reports whether no other node has to wait for a read grant when this process ends:
// all grants that this node gave have ended or were returned, and each primary that it follows
// knows that it holds none.
func (g *Shard) GrantsSettled(now Time) bool {
	g.advanceClock(now)
	for _, r := range g.sorted {
		if g.now < r.lastGrantEnd() {
			return false
		}
		if r.role != Secondary || r.conf.Primary == "" {
			continue
		}
		if received := g.beacons.received[r.conf.Primary]; received == nil || !received.shutdownKnown {
			return false
		}
	}
	return true
}
