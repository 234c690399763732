package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A grant lets a secondary serve reads. It ends for its holder before any primary commits without that holder, which
// would otherwise serve old values (L6, C3):
//
//   - The holder counts from its own reply to an earlier beacon, so a delay shortens the grant. The primary counts from
//     when it sends the grant, and extends the duration to cover clock drift (see promiseDuration). It forgets a
//     grant earlier only with proof that the grant has ended.
//   - A grant never outlasts the primary's lease. A successor whose promises have expired or were released has
//     therefore waited for all grants too (L4).
//   - A learner may have promised nothing. It is added only after the grants from that time have ended, because as a
//     primary it would not wait for them (L7).

// issuedGrant is the state of the read grants that this node gave to another node (L6). The state outlives this node's
// time as primary, because the node may release its successor from a promise only after the grants have ended (L4).
type issuedGrant struct {
	node     partition.NodeID
	epoch    partition.Epoch       // the epoch of the last grant
	holder   partition.Incarnation // the process that got the last grant
	beaconID uint64                // the beacon that carried the last grant
	until    Time                  // when all grants have expired, on this node's clock
}

func (g *issuedGrant) isHeldBy(p Peer) bool { return g.node == p.Node && g.holder == p.Incarnation }

// issuedGrants contains at most one element per node.
type issuedGrants []issuedGrant

// to returns the grants issued to a node, or the zero value if there are none.
func (l issuedGrants) to(node partition.NodeID) issuedGrant {
	if i := l.index(node); i >= 0 {
		return l[i]
	}
	return issuedGrant{}
}

func (l issuedGrants) index(node partition.NodeID) int {
	for i := range l {
		if l[i].node == node {
			return i
		}
	}
	return -1
}

// dropGrants forgets the grants that are no longer valid, and reports whether there were any.
func (r *replica) dropGrants(hasEnded func(issuedGrant) bool) bool {
	before := len(r.grants)
	r.grants = slices.DeleteFunc(r.grants, hasEnded)
	return len(r.grants) < before
}

// dropGrantsAndUnblock forgets the grants that are no longer valid, and stops commits from waiting for them.
func (r *replica) dropGrantsAndUnblock(hasEnded func(issuedGrant) bool) {
	if hasDropped := r.dropGrants(hasEnded); hasDropped {
		r.updateCommitBlock()
	}
}

// grantMargin allows for late beacons. A grant counts from the holder's reply to the previous beacon, so it must last
// two beacon intervals plus this margin until the next grant arrives. A longer grant would delay writes when its holder
// fails (C3).
const grantMargin = 100 * time.Millisecond

// issueGrant records a read grant for the next beacon to a replica, and returns its duration, or NoGrant.
func (r *replica) issueGrant(pr *progress, to *recipient, beaconID uint64) time.Duration {
	if !r.mayGrant(pr, to) {
		return NoGrant
	}

	now := r.group.now
	until := r.grantLimit()
	if until <= now {
		return NoGrant
	}

	length := min(until.Sub(now), 2*r.group.cfg.Timings.BeaconInterval+grantMargin)
	outstandingUntil := now.Add(r.group.promiseDuration(length))

	// A learner whose promise does not cover the grant must not be added before the grant ends (L7).
	for _, other := range r.progress {
		if !r.mustWaitFor(other) && other.lease.until < until {
			other.lease.unpromisedUntil = max(other.lease.unpromisedUntil, outstandingUntil)
		}
	}

	r.recordGrant(pr, beaconID, outstandingUntil)
	return length
}

// grantLimit returns the time that no new grant may outlast: the end of the primary's lease. A learner that has caught
// up limits grants too, so that no grant is given without the learner's promise shortly before the addition (L7).
func (r *replica) grantLimit() Time {
	now := r.group.now
	until, _ := r.lease()
	for _, pr := range r.progress {
		isCaughtUpLearner := !r.mustWaitFor(pr) && r.isCaughtUp(pr)
		if isCaughtUpLearner && now < pr.lease.until {
			until = min(until, pr.lease.until)
		}
	}
	return until
}

func (r *replica) recordGrant(pr *progress, beaconID uint64, until Time) {
	i := r.grants.index(pr.node)
	if i < 0 {
		i = len(r.grants)
		r.grants = append(r.grants, issuedGrant{node: pr.node})
	}
	g := &r.grants[i]
	g.epoch = r.conf.Epoch
	g.holder = pr.incarnation
	g.beaconID = beaconID
	g.until = max(until, g.until)
}

// mayGrant reports whether the replica may get a read grant now.
func (r *replica) mayGrant(pr *progress, to *recipient) bool {
	isRecipientReady := pr.inSync && to.takesGrants
	isUpToDate := pr.state == stateReplicate && pr.match >= max(r.noopSequence, r.committed)
	switch {
	case r.role != Serving || !isRecipientReady:
		return false
	case !isUpToDate || pr.incarnation != to.incarnation:
		return false // the replica would serve old values for the keys of any entries that it lacks (R1)
	case r.expectsChange(pr, to):
		return false // the change would have to wait for the grant
	}

	// The grants of an earlier incarnation, at another address, must expire first.
	if g := r.grants.to(pr.node); g.holder != pr.incarnation && r.group.now < g.until {
		return false
	}

	if r.change == nil {
		return true
	}
	_, stays := partition.FindReplica(r.change.Replicas, pr.node)
	return stays
}

// expectsChange reports whether a handover, the replica's removal or the addition of a learner is imminent.
func (r *replica) expectsChange(pr *progress, to *recipient) bool {
	mayLosePrimary := r.isMarked() || r.move.successor != noNode || r.group.hasSlowDisk()
	mayRemove := r.isAvoidingFull() || r.move.outgoing == pr.node || (to.isSlow && r.mayRemoveSlow(pr))
	return mayLosePrimary || mayRemove || r.recallingGrants
}

// receiveGrant accepts the read grant in a claim. A claim without a grant ends earlier grants.
//
// The grant starts at since, when this node sent the reply that the beacon acknowledges. If known is false, that time
// was forgotten and the grant is ignored. logged is the primary's logged time when it sent the claim. It determines the
// horizon, which keeps readers from serving a value that may have expired (R2).
func (r *replica) receiveGrant(from Peer, c *Claim, logged time.Duration, since Time, known bool) {
	if r.role != Secondary || r.conf.Primary != from.Node {
		return
	}

	r.grantUntil = NoTime
	isGranted := c.Grant > 0 && c.Epoch == r.conf.Epoch
	if isGranted && known && !r.isMarked() {
		r.grantUntil = since.Add(min(c.Grant, r.group.cfg.Timings.Lease))
		r.grantOrigin = r.group.now.Add(-logged)
		r.grantHorizon = toLoggedTime(logged + r.group.promiseDuration(c.Grant))
	}
	r.publish()
}

// dropStaleGrants forgets the grants to a process that replies in a higher epoch, because the adoption
// of that epoch ended the grants. Another incarnation's reply says nothing about these grants.
func (r *replica) dropStaleGrants(from Peer) {
	r.dropGrantsAndUnblock(func(g issuedGrant) bool { return g.isHeldBy(from) && g.epoch < r.conf.Epoch })
}

// dropGrantsOfExited forgets the grants to processes that have exited. A node that stays in sync with a new
// incarnation has restarted at the same address, so its earlier process has exited.
func (r *replica) dropGrantsOfExited(old *partition.Configuration) {
	r.dropGrants(func(g issuedGrant) bool {
		pr := r.progressOf(g.node)
		hasRestarted := pr != nil && pr.incarnation == g.holder && g.holder != r.group.peers[g.node].Incarnation
		return hasRestarted && old.InSync(g.node) && r.conf.InSync(g.node)
	})
}

// dropReturnedGrant forgets the grants to a process that replied to a later claim without a grant:
// that claim ended the grants.
func (r *replica) dropReturnedGrant(from Peer, beaconID uint64) {
	r.dropGrantsAndUnblock(func(g issuedGrant) bool { return g.isHeldBy(from) && g.beaconID < beaconID })
}

// dropGrantsTo forgets all grants to a process that is shutting down, and therefore accepts no more.
func (g *ExecutorGroup) dropGrantsTo(from Peer) {
	for _, r := range g.sorted {
		r.dropGrantsAndUnblock(func(grant issuedGrant) bool { return grant.isHeldBy(from) })
	}
}

// lastGrantExpiry returns when all grants that this node gave have expired.
func (r *replica) lastGrantExpiry() (end Time) {
	for _, g := range r.grants {
		end = max(end, g.until)
	}
	return end
}

// hasOutstandingGrants reports whether any grant may still be valid, including unknown grants of earlier primaries.
func (r *replica) hasOutstandingGrants() bool {
	return r.group.now < max(r.lastGrantExpiry(), r.unknownGrantsUntil)
}

// hasUnpromisedGrants reports whether a grant that was given without the learner's promise may still be valid (L7).
func (r *replica) hasUnpromisedGrants(pr *progress) bool {
	return r.group.now < pr.lease.unpromisedUntil && r.hasOutstandingGrants()
}

// recallGrants takes all grants back while they prevent the addition of a learner (L7). A recall takes
// one round of beacons, and so is faster than waiting for the grants to expire.
func (r *replica) recallGrants() {
	waitsForGrants := func(pr *progress) bool { return r.isPromotable(pr) && r.hasUnpromisedGrants(pr) }
	needed := r.role == Serving && r.change == nil && slices.ContainsFunc(r.progress, waitsForGrants)
	if needed && !r.recallingGrants {
		r.group.beacons.due = true
	}
	r.recallingGrants = needed
}

// BeginShutdown prepares for the exit of this process (L4). Primaries recall their read grants.
// Secondaries return their grants, and say so in each reply to a beacon. Learners acknowledge no more
// entries, so that no primary adds a learner. Everything else continues until the map names other
// primaries.
func (g *ExecutorGroup) BeginShutdown(now Time) {
	g.advanceClock(now)
	g.shuttingDown = true
	g.beacons.due = true

	for _, r := range g.sorted {
		// A primary publishes its view too. If the partition has eligible replicas, the primary must stop serving
		// reads, because the coordinators may promote one of them, which has promised nothing (C5).
		if r.grantUntil != NoTime || r.role == Serving {
			r.grantUntil = NoTime
			r.publish()
		}
	}
}

// GrantsSettled reports whether no other node has to wait for a read grant when this process exits:
// all grants that this node gave have expired or were returned, and the primary of each secondary knows
// that this node holds no grant.
func (g *ExecutorGroup) GrantsSettled(now Time) bool {
	g.advanceClock(now)
	for _, r := range g.sorted {
		if g.now < r.lastGrantExpiry() {
			return false
		}

		if r.role != Secondary || r.conf.Primary == noNode {
			continue
		}
		if received := g.beacons.received[r.conf.Primary]; received == nil || !received.shutdownKnown {
			return false
		}
	}
	return true
}
