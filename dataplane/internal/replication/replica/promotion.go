package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Because an in-sync replica may become primary at any moment, the primary adds a learner only when the learner has
// acknowledged every committed entry and the no-op entry, in this epoch (K2). It also needs the learner's promise
// behind every grant that is still valid, or the learner could take over and commit while a secondary still reads (L7).
//
// The other conditions only protect the writes: a replica that is unstable, slow or full would interrupt them again
// (K3, C7, C11). They do not apply below min-in-sync, where nothing commits without the learner.

// promotableLearners returns the learners that may be added to the in-sync set now (K2, L7).
func (r *replica) promotableLearners() []*progress {
	var out []*progress
	for _, pr := range r.progress {
		if r.isPromotable(pr) && !r.hasUnpromisedGrants(pr) {
			out = append(out, pr)
		}
	}
	return out
}

// isPromotable reports whether a learner may be added as soon as no read grant prevents the addition.
func (r *replica) isPromotable(pr *progress) bool {
	return r.isCaughtUp(pr) && r.mayBeAdded(pr)
}

// mayBeAdded reports whether a learner may be added once it has caught up.
func (r *replica) mayBeAdded(pr *progress) bool {
	hasPromised := r.group.now < pr.lease.until
	if pr.inSync || !hasPromised || !r.moveAllowsAdding(pr.node) {
		return false
	}
	return r.mayReadmit(pr.node) && r.isSteady(pr) && !r.isFullLearner(pr)
}

// finalApproach tracks the last phase of a catch-up. In a busy partition a learner may always be one entry behind, so
// commits wait for a learner that is close (K2). The primary finds that out by timing how soon it reaches a target.
type finalApproach struct {
	target      uint64 // the committed sequence at targetSetAt, or noSequence
	targetSetAt Time
	until       Time // commits wait for the learner until then, unless it is NoTime
}

// isAwaited reports whether commits wait for the learner.
func (a *finalApproach) isAwaited() bool { return a.until != NoTime }

// measure times how soon the learner, which has acknowledged the entries up to match, reaches the target. If it has
// done so in time, commits begin to wait for it. If it was late, committed becomes the next target.
func (a *finalApproach) measure(now Time, match, committed uint64) {
	if match < a.target {
		return
	}
	if a.target != noSequence && now.Sub(a.targetSetAt) <= closeLearnerLag {
		a.until = now.Add(learnerWait)
		return
	}
	a.target = committed
	a.targetSetAt = now
}

const (
	// closeLearnerLag is how soon a learner must acknowledge a committed entry to count as close.
	closeLearnerLag = 200 * time.Millisecond
	// learnerWait is how long commits wait for a close learner. It bounds the delay if the learner fails.
	learnerWait = 2 * closeLearnerLag
)

// awaitLearners makes commits wait for learners that are close, and ends waits that are over.
func (r *replica) awaitLearners() {
	now := r.group.now
	mayAdd := r.role == Serving && r.change == nil && now >= r.nextChangeAt

	for _, pr := range r.progress {
		a := &pr.approach
		hasTimedOut := a.isAwaited() && now >= a.until
		switch {
		case !mayAdd || !r.isWorthAwaiting(pr) || hasTimedOut:
			r.endApproach(pr)
		case !a.isAwaited():
			a.measure(now, pr.match, r.committed)
		}
	}
}

// endApproach stops measuring a learner, and commits any entries that were waiting for it.
func (r *replica) endApproach(pr *progress) {
	wasAwaited := pr.approach.isAwaited()
	pr.approach = finalApproach{}
	if wasAwaited {
		r.maybeCommit()
	}
}

// isWorthAwaiting reports whether a learner is receiving entries, and could be added if it caught up.
func (r *replica) isWorthAwaiting(pr *progress) bool {
	isReplicating := pr.state == stateReplicate && pr.knowsEpoch
	return isReplicating && r.mayBeAdded(pr) && !r.group.beacons.lastReplies[pr.node].shuttingDown
}

// isCaughtUp reports whether every committed entry and the no-op entry are on a learner's disk.
func (r *replica) isCaughtUp(pr *progress) bool {
	isReplicating := pr.state == stateReplicate && pr.knowsEpoch
	return isReplicating && pr.match >= r.committed && pr.match >= r.noopSequence
}

// maxBackoffDoublings caps the growth of Timings.ReadmitBackoff.
const maxBackoffDoublings = 3

// removalsWindow is how long a removal counts for the backoff (K3).
const removalsWindow = time.Minute

// removalsForBackoff is the number of recent removals from which a replica must wait for its readmission.
const removalsForBackoff = 2

// removals are the recent removals of one incarnation of a node. A restart ends the backoff,
// because the node was down for long enough.
type removals struct {
	peer  Peer
	times []Time
}

func (r *replica) recordRemoval(node partition.NodeID) {
	if r.removals == nil {
		r.removals = map[partition.NodeID]removals{}
	}
	peer := r.group.peers[node]
	if r.removals[node].peer != peer {
		r.removals[node] = removals{peer: peer}
	}

	isOld := func(at Time) bool { return r.group.now.Sub(at) > removalsWindow }
	recent := slices.DeleteFunc(r.removals[node].times, isOld)
	r.removals[node] = removals{peer: peer, times: append(recent, r.group.now)}
}

// mayReadmit reports whether a replica has waited long enough since its last removal. The first
// removal within a minute costs nothing. After each further removal the wait doubles (K3).
func (r *replica) mayReadmit(node partition.NodeID) bool {
	removed := r.removals[node].times
	hasRestarted := r.removals[node].peer != r.group.peers[node]
	if len(removed) < removalsForBackoff || hasRestarted || r.needsReplicas() {
		return true
	}

	last := removed[len(removed)-1]
	doublings := min(len(removed)-removalsForBackoff, maxBackoffDoublings)
	wait := r.group.cfg.Timings.ReadmitBackoff << doublings
	return r.group.now.Sub(last) >= wait
}

// moveAllowsAdding reports whether the partition's move allows a learner on the node to be added. It does not if the
// replica is moving away from that node, unless nothing commits without the learner.
func (r *replica) moveAllowsAdding(node partition.NodeID) bool {
	return node != r.move.movedAway || r.needsReplicas()
}

// isSteady reports whether a learner's node is quick enough to add the learner, or nothing commits
// without the learner (C7).
func (r *replica) isSteady(pr *progress) bool {
	return !r.group.isSlow(pr.node) || r.needsReplicas()
}

// needsReplicas reports whether nothing commits until a learner is added. Then a learner is added
// as soon as it has caught up.
func (r *replica) needsReplicas() bool { return len(r.conf.Replicas) < r.conf.MinInSync }
