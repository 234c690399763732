package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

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
	kind            changeKind
	raisesEpochOnly bool // the change is no longer wanted, so the primary proposes only a higher epoch

	accused    []partition.NodeID // the unresponsive nodes that the change removes
	allRespond bool               // all accused nodes are responding again
}

// changeKind distinguishes the changes that enlarge the in-sync set from all others.
type changeKind uint8

const (
	addsNoReplica changeKind = iota
	addsReplicas
)

// addReplicaTimeout is how long the addition of a replica may take before the primary proposes a
// change that only raises the epoch: the replica may have failed (C1).
const addReplicaTimeout = time.Second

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
		r.reconsiderRemoval()
		r.sendChangeIfDue()
		return
	}
	if r.group.now < r.nextChangeAt {
		return
	}

	if accused := r.unresponsive(); len(accused) > 0 {
		r.proposeRemoval(accused)
		return
	}
	if r.role == Comparing { // no learner can have caught up before the no-op entry is logged (K2)
		return
	}
	if learners := r.promotableLearners(); len(learners) > 0 {
		r.proposeAddition(learners)
		return
	}

	if r.role == Serving {
		r.maybeProposeServingChange()
	}
}

// maybeProposeServingChange covers steps 3 to 6 of maybeProposeChange, which wait for the end of the takeover.
func (r *replica) maybeProposeServingChange() {
	switch {
	case len(r.attempts) >= maxRequestsInDoubt:
		r.proposeChange(r.conf.Replicas, r.self(), "many writes are in doubt", addsNoReplica)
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

// proposeRemoval proposes to remove the replicas that do not respond, all in one change (C3).
func (r *replica) proposeRemoval(accused []partition.NodeID) {
	kept := slices.DeleteFunc(slices.Clone(r.conf.Replicas), func(c partition.Replica) bool {
		return slices.Contains(accused, c.Node)
	})
	r.proposeChange(kept, r.self(), "the primary gets no response from "+joinNodes(accused), addsNoReplica)
	r.change.accused = accused
}

// proposeAddition proposes to add learners that have caught up to the in-sync set.
func (r *replica) proposeAddition(learners []*progress) {
	added := slices.Clone(r.conf.Replicas)
	names := make([]partition.NodeID, len(learners))
	for i, pr := range learners {
		added = append(added, partition.Replica{Node: pr.node, Store: pr.store})
		names[i] = pr.node
	}
	slices.SortFunc(added, func(a, b partition.Replica) int { return compareNodes(a.Node, b.Node) })
	r.proposeChange(added, r.self(), "caught up: "+joinNodes(names), addsReplicas)
}

// proposeChange puts a change in flight. Commits and leases need an added learner from now on, because a coordinator
// may add it at any moment (L7).
func (r *replica) proposeChange(
	replicas []partition.Replica, primary partition.NodeID, reason string, kind changeKind,
) {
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
		kind:       kind,
	}
	r.publish()
	r.sendChangeIfDue()
}

// sendChangeIfDue proposes the change in flight, with identical content each time, or proposes only a higher epoch.
func (r *replica) sendChangeIfDue() {
	c := r.change
	if r.group.now < c.retryAt {
		return
	}
	c.retryAt = r.group.now.Add(r.group.cfg.Timings.ChangeRetry)

	if c.kind == addsReplicas && r.group.now.Sub(c.proposedAt) >= addReplicaTimeout {
		c.raisesEpochOnly = true
	}
	if !c.raisesEpochOnly {
		c.possiblySent++
		r.group.out.Changes = append(r.group.out.Changes, c.Change)
		return
	}
	r.group.out.Changes = append(r.group.out.Changes, r.epochOnlyChange(c))
}

// epochOnlyChange returns the proposal that competes with an unwanted change: it keeps the current replicas.
func (r *replica) epochOnlyChange(c *change) partition.Change {
	epochOnly := c.Change
	epochOnly.Replicas = r.conf.Replicas
	epochOnly.Promoted = nil
	if c.kind == addsReplicas {
		epochOnly.Reason = "addition abandoned"
	} else {
		epochOnly.Reason = "responds again: " + joinNodes(c.accused)
	}
	return epochOnly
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

		link := r.group.connections[pr.node]
		disconnected := !link.up && now.Sub(max(link.since, r.tookOverAt)) >= timings.ConnectionTimeout
		ackLate := r.group.ranSince(pr.progressAt) >= r.ackTimeout(pr) && r.awaitsReply(pr)
		beaconLate := r.group.ranSince(pr.lease.repliedAt) >= timings.SecondaryTimeout
		if disconnected || ackLate || beaconLate {
			nodes = append(nodes, pr.node)
		}
	}
	return nodes
}

// awaitsReply reports whether the replica owes this primary the reply to a probe, or an acknowledgement.
func (r *replica) awaitsReply(pr *progress) bool {
	if r.role == Comparing {
		return !pr.probe.replied
	}
	return pr.match < r.log.last().Sequence
}

// largeAckFactor extends the timeout for an entry with a large value, which may queue behind the large values of other
// partitions. With 16 connections writing 8 MiB each, healthy secondaries took up to 1.5 s. Beacons still detect a
// failed node after SecondaryTimeout.
const largeAckFactor = 3

// ackTimeout returns how long a secondary may take to acknowledge entries.
func (r *replica) ackTimeout(pr *progress) time.Duration {
	if pr.resumePoint() < pr.lastLarge {
		return largeAckFactor * r.group.cfg.Timings.SecondaryTimeout
	}
	return r.group.cfg.Timings.SecondaryTimeout
}

// removeReplica proposes to remove a responsive replica, once any read grant that it may hold has ended.
func (r *replica) removeReplica(node partition.NodeID, reason string) {
	if r.group.now < max(r.grants.to(node).until, r.unknownGrantsUntil) {
		return
	}
	kept := slices.DeleteFunc(slices.Clone(r.conf.Replicas), func(c partition.Replica) bool { return c.Node == node })
	r.proposeChange(kept, r.self(), reason, addsNoReplica)
}

// ChangeNotSent reports that one proposal of Output.Changes was never sent to a coordinator, and
// will not be. The driver calls ChangeNotSent at most once for each proposal, and never for a proposal that a
// coordinator may have received.
func (g *ExecutorGroup) ChangeNotSent(now Time, notSent partition.Change) {
	g.advanceClock(now)
	if r := g.replicas[notSent.Partition]; r != nil {
		r.changeNotSent(&notSent)
	}
}

// changeNotSent withdraws the change when no coordinator can have received any of its proposals.
// The partition then commits with its current configuration (C1). Proposals that only raise the
// epoch are not counted, because they do not change the in-sync set.
func (r *replica) changeNotSent(notSent *partition.Change) {
	c := r.change
	if c == nil || notSent.Epoch != c.Epoch {
		return
	}
	if notSent.Primary != c.Primary || !slices.Equal(notSent.Replicas, c.Replicas) {
		return
	}

	c.possiblySent--
	if c.possiblySent > 0 {
		return
	}

	r.change = nil
	r.nextChangeAt = r.group.now.Add(r.group.cfg.Timings.ChangeRetry)
	r.updateCommitBlock() // a learner that was to be added may still hold a grant from its time in sync
	r.publish()
	r.resumeCommits()
}

// reconsiderRemoval checks whether the accused replicas still do not respond. If an accused replica
// responds again, the removal is no longer wanted. If all respond, commits continue with these replicas
// (see inSyncCount).
func (r *replica) reconsiderRemoval() {
	c := r.change
	if len(c.accused) == 0 {
		return
	}

	silent := 0
	for _, node := range r.unresponsive() {
		if slices.Contains(c.accused, node) {
			silent++
		}
	}

	c.raisesEpochOnly = silent < len(c.accused)
	if allRespond := silent == 0; allRespond != c.allRespond {
		c.allRespond = allRespond
		r.resumeCommits()
	}
}

// resumeCommits commits and responds to whatever waited for the previous set of replicas.
func (r *replica) resumeCommits() {
	r.maybeCommit()
	r.retryLeaseWaiters()
	r.retryQueue()
	r.queueSend()
}
