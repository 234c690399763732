package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

// A primary changes its configuration by proposing the change to the coordinators. maybeProposeChange chooses the most
// urgent one. This file first follows a change from its proposal to its end, and then describes the reasons for one:
// silent replicas, learners that have caught up, full disks and moves. slow.go adds slow nodes.
//
// The coordinators may apply a change before the primary learns of it. The primary therefore keeps at most one change
// in flight, and needs the replicas of both configurations for commits and leases, since either configuration may
// supply the next primary (C2).
//
// A change stays in flight until the primary adopts a higher epoch. No timeout or rejection ends it, because a
// coordinator may still apply a proposal (C1). The primary withdraws a change only if no proposal was ever sent. If it
// no longer wants a change, it proposes one that only raises the epoch, and the coordinators apply one of the two.
//
// Writes wait for every in-sync replica, so the primary removes those that do not respond (C3). A handover, or the
// removal of a replica that responds, first waits for the read grants. Otherwise commits would wait for them.

// change is a change of the configuration that the primary proposed to the coordinators.
type change struct {
	partition.Change
	proposedAt      Time // when the change was first proposed
	retryAt         Time // when the next proposal is due
	possiblySent    int  // the number of proposals that a coordinator may have received, or may still receive
	raisesEpochOnly bool // the change is no longer wanted, so the primary proposes only a higher epoch

	accused    []partition.NodeID // the unresponsive nodes that the change removes
	allRespond bool               // all accused nodes are responding again
}

// addReplicaTimeout is how long the addition of a replica may take before the primary proposes a
// change that only raises the epoch: the replica may have failed (C1).
const addReplicaTimeout = time.Second

// nextProposal returns the change, with identical content each time. If the change is no longer wanted, it returns a
// proposal that competes with it, and keeps the current replicas.
func (c *change) nextProposal(current *partition.Configuration, now Time, retry time.Duration) partition.Change {
	c.retryAt = now.Add(retry)
	isAddition := len(c.Promoted) > 0
	if isAddition && now.Sub(c.proposedAt) >= addReplicaTimeout {
		c.raisesEpochOnly = true
	}
	if !c.raisesEpochOnly {
		c.possiblySent++
		return c.Change
	}

	epochOnly := c.Change
	epochOnly.Replicas = current.Replicas
	epochOnly.Promoted = nil
	if isAddition {
		epochOnly.Reason = "addition abandoned"
	} else {
		epochOnly.Reason = "responds again: " + joinNodes(c.accused)
	}
	return epochOnly
}

// noteNotSent records that a proposal was not sent, and reports whether no coordinator can have received the change.
// Proposals that only raise the epoch are not counted, because they do not change the in-sync set.
func (c *change) noteNotSent(p *partition.Change) (mayWithdraw bool) {
	if p.Epoch != c.Epoch || p.Primary != c.Primary || !slices.Equal(p.Replicas, c.Replicas) {
		return false
	}
	c.possiblySent--
	return c.possiblySent <= 0
}

// reconsider checks whether the accused replicas still do not respond. If an accused replica
// responds again, the removal is no longer wanted. If all respond, commits continue with these replicas
// (see inSyncCount).
func (c *change) reconsider(unresponsive []partition.NodeID) (affectsCommits bool) {
	silent := 0
	for _, node := range unresponsive {
		if slices.Contains(c.accused, node) {
			silent++
		}
	}

	c.raisesEpochOnly = silent < len(c.accused)
	before := c.allRespond
	c.allRespond = silent == 0
	return c.allRespond != before
}

// maybeProposeChange proposes the most urgent change of the configuration, if none is in flight:
//
//  1. remove replicas that do not respond;
//  2. add learners that have caught up;
//  3. raise the epoch, so that the primary can forget which attempts of retried writes it must reject;
//  4. avoid a node whose disk is full;
//  5. hand over, or remove a replica, if the map moves the partition;
//  6. avoid a slow node.
func (r *replica) maybeProposeChange() {
	if !r.isEpochDurable() {
		return
	}
	if r.change != nil {
		if len(r.change.accused) > 0 && r.change.reconsider(r.unresponsive()) {
			r.resumeCommits()
		}
		r.sendChangeIfDue()
		return
	}
	if r.group.now < r.nextChangeAt {
		return
	}

	if accused := r.unresponsive(); len(accused) > 0 {
		r.proposeChange(r.without(accused...), r.self(), "the primary gets no response from "+joinNodes(accused))
		r.change.accused = accused
		return
	}
	if r.role == Comparing { // no learner can have caught up before the no-op entry is logged (K2)
		return
	}
	if learners := r.promotableLearners(); len(learners) > 0 {
		r.proposeChange(r.with(learners), r.self(), "caught up: "+joinNodes(learners))
		return
	}

	switch {
	case r.role != Serving: // the other changes wait for the end of the takeover
	case len(r.attempts) >= maxRequestsInDoubt:
		r.proposeChange(r.conf.Replicas, r.self(), "many writes are in doubt")
	case r.isAvoidingFull():
		r.avoidFull()
	case r.move.successor != noNode:
		r.handOver(r.move.successor, fmt.Sprintf("move: hand over to %s", r.move.successor))
	case r.move.outgoing != noNode:
		if !r.isMarked() { // if this replica is corrupt, the outgoing one may be the only intact one (C9)
			r.removeReplica(r.move.outgoing, fmt.Sprintf("move: remove %s", r.move.outgoing))
		}
	default:
		r.avoidSlow()
	}
}

// removeReplica proposes to remove a responsive replica, once any read grant that it may hold has ended.
func (r *replica) removeReplica(node partition.NodeID, reason string) {
	if r.group.now < max(r.grants.to(node).until, r.grants.unknownUntil) {
		return
	}
	r.proposeChange(r.without(node), r.self(), reason)
}

// handOver proposes another primary if these conditions hold:
//
//   - All read grants have expired or were returned, so the successor waits for no grant (L4).
//   - The successor is in sync, stores every committed entry, and has replied in this epoch. A successor
//     that missed epochs may not know their grants, and would then block commits (L6).
//   - The successor may take partitions over. A node that started recently may not (L5).
func (r *replica) handOver(successor partition.NodeID, reason string) {
	reply := r.group.lastReplies[successor]
	if reply.from != r.group.peers[successor] || reply.starting {
		return
	}

	pr := r.progressOf(successor)
	if pr == nil || !pr.inSync {
		return
	}
	isUpToDate := pr.isReplicating() && pr.match >= r.committed
	if !isUpToDate || r.grants.anyValid(r.group.now) {
		return
	}

	r.proposeChange(r.conf.Replicas, successor, reason)
}

// proposeChange puts a change in flight. Commits and leases need an added learner from now on, because a coordinator
// may add it at any moment (L7).
func (r *replica) proposeChange(replicas []partition.Replica, primary partition.NodeID, reason string) {
	invariant.Assert(r.change == nil, "only one change is in flight (C1)", r)

	var promoted []partition.Promoted
	for _, c := range replicas {
		if pr := r.progressOf(c.Node); pr != nil && !pr.inSync {
			promoted = append(promoted, partition.Promoted{Node: pr.node, Incarnation: pr.incarnation})
		}
	}

	r.change = &change{
		Change: partition.Change{
			Partition: r.id,
			Epoch:     r.conf.Epoch,
			Primary:   primary,
			Replicas:  replicas,
			Promoted:  promoted,
			Proposer:  r.self(),
			Reason:    reason,
		},
		proposedAt: r.group.now,
		retryAt:    r.group.now,
	}
	r.publish()
	r.sendChangeIfDue()
}

func (r *replica) sendChangeIfDue() {
	if g := r.group; g.now >= r.change.retryAt {
		g.out.Changes = append(g.out.Changes, r.change.nextProposal(r.conf, g.now, g.cfg.Timings.ChangeRetry))
	}
}

// ChangeNotSent reports that one proposal of Output.Changes was never sent to a coordinator, and
// will not be. The host calls ChangeNotSent at most once for each proposal, and never for a proposal that a
// coordinator may have received.
func (g *ExecutorGroup) ChangeNotSent(now Time, notSent partition.Change) {
	g.advanceClock(now)
	r := g.replicas[notSent.Partition]
	if r == nil || r.change == nil || !r.change.noteNotSent(&notSent) {
		return
	}

	// The change is withdrawn, and the partition commits with its current configuration (C1).
	r.change = nil
	r.nextChangeAt = g.now.Add(g.cfg.Timings.ChangeRetry)
	r.updateCommitBlock() // a learner that was to be added may still hold a grant from its time in sync
	r.publish()
	r.resumeCommits()
}

// resumeCommits commits and responds to whatever waited for the previous set of replicas.
func (r *replica) resumeCommits() {
	r.maybeCommit()
	r.retryLeaseWaiters()
	r.retryQueues()
	r.queueSend()
}

func joinNodes(nodes []partition.NodeID) string {
	words := make([]string, len(nodes))
	for i, n := range nodes {
		words[i] = string(n)
	}
	return strings.Join(words, ", ")
}

// unresponsive returns the secondaries that must be removed because they are disconnected, or because their reply to an
// entry or a beacon is overdue (C3).
func (r *replica) unresponsive() []partition.NodeID {
	now := r.group.now
	timings := &r.group.cfg.Timings
	var nodes []partition.NodeID
	for _, pr := range r.progress {
		if !pr.inSync {
			continue
		}

		owesReply := pr.match < r.log.last().Sequence
		if r.role == Comparing {
			owesReply = !r.takeover.knowsLogOf(pr.node)
		}
		ackTimeout := timings.SecondaryTimeout
		if pr.resumePoint() < pr.lastLarge {
			ackTimeout *= largeAckFactor
		}

		link := r.group.connections[pr.node]
		disconnected := !link.up && now.Sub(max(link.since, r.takeover.tookOverAt)) >= timings.ConnectionTimeout
		ackLate := r.group.ranSince(pr.progressAt) >= ackTimeout && owesReply
		beaconLate := r.group.ranSince(pr.lease.repliedAt) >= timings.SecondaryTimeout
		if disconnected || ackLate || beaconLate {
			nodes = append(nodes, pr.node)
		}
	}
	return nodes
}

// largeAckFactor extends the timeout for an entry with a large value, which may queue behind the large values of other
// partitions. With 16 connections writing 8 MiB each, healthy secondaries took up to 1.5 s. Beacons still detect a
// failed node after SecondaryTimeout.
const largeAckFactor = 3

// Because an in-sync replica may become primary at any moment, the primary adds a learner only when the learner has
// acknowledged every committed entry and the no-op entry, in this epoch (K2). It also needs the learner's promise
// behind every grant that is still valid, or the learner could take over and commit while a secondary still reads (L7).
//
// The other conditions only protect the writes: a replica that is unstable, slow or full would interrupt them again
// (K3, C7, C11). They do not apply below min-in-sync, where nothing commits without the learner.

// promotableLearners returns the learners that may be added to the in-sync set now (K2, L7).
func (r *replica) promotableLearners() []partition.NodeID {
	var out []partition.NodeID
	for _, pr := range r.progress {
		if r.isCaughtUp(pr) && r.mayBeAdded(pr) && !r.grants.anyUnpromised(pr, r.group.now) {
			out = append(out, pr.node)
		}
	}
	return out
}

// mayBeAdded reports whether a learner may be added once it has caught up.
func (r *replica) mayBeAdded(pr *progress) bool {
	hasPromised := r.group.now < pr.lease.until
	if pr.inSync || !hasPromised {
		return false
	}
	if r.needsReplicas() {
		return true
	}

	g := r.group
	hasWaited := r.removals.mayReadmit(pr.node, g.peers[pr.node], g.now, g.cfg.Timings.ReadmitBackoff)
	return hasWaited && !g.isSlow(pr.node) && pr.node != r.move.movedAway && !r.isFullLearner(pr)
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
		isWorthAwaiting := mayAdd && pr.isReplicating() && r.mayBeAdded(pr) && !r.group.lastReplies[pr.node].shuttingDown
		switch {
		case !isWorthAwaiting || hasTimedOut:
			wasAwaited := a.isAwaited()
			*a = finalApproach{}
			if wasAwaited {
				r.maybeCommit()
			}
		case !a.isAwaited():
			a.measure(now, pr.match, r.committed)
		}
	}
}

// isCaughtUp reports whether every committed entry and the no-op entry are on a learner's disk.
func (r *replica) isCaughtUp(pr *progress) bool {
	return pr.isReplicating() && pr.match >= r.committed && pr.match >= r.takeover.noopSequence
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

type removalHistory map[partition.NodeID]removals

func (h *removalHistory) record(node partition.NodeID, peer Peer, now Time) {
	if *h == nil {
		*h = removalHistory{}
	}

	var recent []Time
	if earlier := (*h)[node]; earlier.peer == peer {
		recent = slices.DeleteFunc(earlier.times, func(at Time) bool { return now.Sub(at) > removalsWindow })
	}
	(*h)[node] = removals{peer: peer, times: append(recent, now)}
}

// mayReadmit reports whether a replica has waited long enough since its last removal. The first
// removal within a minute costs nothing. After each further removal the wait doubles (K3).
func (h removalHistory) mayReadmit(node partition.NodeID, peer Peer, now Time, backoff time.Duration) bool {
	removed := h[node].times
	hasRestarted := h[node].peer != peer
	if len(removed) < removalsForBackoff || hasRestarted {
		return true
	}

	last := removed[len(removed)-1]
	doublings := min(len(removed)-removalsForBackoff, maxBackoffDoublings)
	wait := backoff << doublings
	return now.Sub(last) >= wait
}

// A full node would stop more writes than a dead one, so the primary removes it (C11). It does so only when the full
// disk actually blocks a write, and min-in-sync other replicas have room: disks of the same size fill up together, and
// a removal would then cost a replica for almost no gain.

// maxFullDiskWait is how long writes wait for the removal of a full node. Without coordinators the wait would not end.
const maxFullDiskWait = 2 * time.Second

// tryAvoidFull starts the removal of a full node that has blocked a write, if that is possible. It reports whether the
// removal is expected soon (C11).
func (r *replica) tryAvoidFull() bool {
	if !r.isAvoidingFull() && r.removableFullNode(r.mark) != noNode {
		r.avoidingFullSince = r.group.now
		r.group.beacons.due = true // the beacons recall the grants that the change would wait for
	}
	return r.isAvoidingFull() && r.group.now.Sub(r.avoidingFullSince) < maxFullDiskWait
}

// isAvoidingFull reports whether a blocked write has made this primary seek the removal of a node with a full disk.
func (p *primary) isAvoidingFull() bool { return p.avoidingFullSince != NoTime }

// retryAfterFullDisk retries the writes that a full disk has blocked, once there is nothing left to wait for.
func (r *replica) retryAfterFullDisk() {
	if !r.isAvoidingFull() {
		return
	}

	switch {
	case r.removableFullNode(r.mark) == noNode:
		r.avoidingFullSince = NoTime
		r.retryQueues()
	case r.group.now.Sub(r.avoidingFullSince) >= maxFullDiskWait:
		r.retryQueues()
	}
}

// removableFullNode returns an in-sync node with a full disk, provided that min-in-sync others have room, or else
// noNode. A corrupt primary removes no node, because the full one may hold the only intact copy (C9).
func (s *replicaSet) removableFullNode(own partition.Mark) partition.NodeID {
	if own != partition.Unmarked || len(s.nodesWithRoom()) < s.conf.MinInSync {
		return noNode
	}
	for _, c := range s.conf.Replicas {
		if s.nodes.isFull(c.Node) {
			return c.Node
		}
	}
	return noNode
}

// nodesWithRoom returns the in-sync nodes whose disks are far from full.
func (s *replicaSet) nodesWithRoom() (nodes []partition.NodeID) {
	for _, c := range s.conf.Replicas {
		if s.nodes.backpressureOf(c.Node)&(DiskPressure|LowDiskSpace) == 0 {
			nodes = append(nodes, c.Node)
		}
	}
	return nodes
}

// avoidFull proposes to remove a node whose disk is full. If that is this node, the primary hands over instead, and
// the next blocked write makes its successor propose the removal (C11).
func (r *replica) avoidFull() {
	full := r.removableFullNode(r.mark)
	if full == noNode {
		return
	}

	reason := fmt.Sprintf("the disk of %s is full", full)
	if full != r.self() {
		r.removeReplica(full, reason)
		return
	}

	// The choice depends on the partition, so that one node does not get all primaries.
	successors := r.nodesWithRoom()
	r.handOver(successors[int(r.id)%len(successors)], reason)
}

// isFullLearner reports whether a learner gets no entries, and is not added, because its disk is full. The primary
// still offers snapshots, because one that is smaller than the learner's copy frees space (C11).
func (r *replica) isFullLearner(pr *progress) bool {
	if r.mustWaitFor(pr) || !r.group.isFull(pr.node) || r.needsReplicas() {
		return false
	}

	// If other full disks stop the writes anyway, a learner that is only slightly behind may catch up.
	acceptsWrites := r.backpressure()&DiskPressure == 0 || r.removableFullNode(r.mark) != noNode
	return acceptsWrites || r.log.bytes(pr.resumePoint(), r.log.last().Sequence) > r.group.cfg.MaxAppendBytes
}

// A move changes the in-sync set through ordinary proposals, so it needs no safety rules of its own. The primary only
// chooses their moment: it waits for read grants beforehand, so that writes do not have to wait afterwards (L4).

// moveTargets lists the nodes involved in this partition's move, as the primary sees it. Any field may be noNode.
type moveTargets struct {
	successor partition.NodeID // the next primary
	outgoing  partition.NodeID // the replica that will leave the in-sync set
	incoming  partition.NodeID // the learner that will join the in-sync set
	movedAway partition.NodeID // the replica that has left or is about to leave, and must not be added again
}

// applyMove takes the partition's move from the map. From now on the primary gives no read grants
// that the next change would have to wait for.
func (r *replica) applyMove(m *partition.Map) {
	previous := r.move
	r.move = r.targetsOfMove(m, r.id)

	if r.move.incoming != previous.incoming {
		r.throttled = false
		r.queueSend() // the throttle may no longer apply to a learner
	}
	if r.move.successor != previous.successor || r.move.outgoing != previous.outgoing {
		r.group.beacons.due = true
	}
}

func (s *replicaSet) targetsOfMove(m *partition.Map, id partition.ID) (t moveTargets) {
	move, isMoving := m.Move(id)
	if !isMoving || s.conf == nil || s.conf.Primary != s.self() {
		return t
	}

	t.successor = partition.Successor(move, s.conf)
	t.outgoing = partition.OutgoingReplica(move, s.conf)
	if move.To == noNode || s.conf.InSync(move.To) {
		t.movedAway = move.From
	} else {
		t.incoming = move.To
	}
	return t
}
