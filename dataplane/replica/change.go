package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// change is a change of the configuration that the primary proposed to the coordinators. It is in
// flight from its first proposal until the map shows a higher epoch. No timeout or refusal ends it,
// because a coordinator may still apply it (C1). withdraw.go has the one exception.
type change struct {
	partition.Change
	proposedAt, retryAt Time
	possiblySent        int // proposals that a coordinator may have received, or may receive yet
	addsReplica         bool
	raisesEpochOnly     bool               // the change is no longer wanted: propose one that only raises the epoch
	accused             []partition.NodeID // to be removed because they do not respond
	allRespond          bool               // all accused respond again
}

// addReplicaTimeout is how long the addition of a replica may take before the primary proposes a
// change that only raises the epoch: the replica may have failed (C1).
const addReplicaTimeout = time.Second

// maybeProposeChange proposes the most urgent change of the configuration, if none is in flight:
//
//  1. remove replicas that do not respond (C3);
//  2. add learners that have caught up (K2);
//  3. hand over from a corrupt copy, or remove it (C9);
//  4. hand over, or remove a replica, as the map's move says;
//  5. avoid a slow node (C7, C8).
func (r *replica) maybeProposeChange() {
	if r.adoptedDurable < r.conf.Epoch {
		return
	}
	if r.change != nil {
		r.reconsiderRemoval()
		r.resendChange()
		return
	}
	if r.g.now < r.nextChangeAt {
		return
	}
	if accused := r.unresponsive(); len(accused) > 0 {
		r.proposeRemoval(accused)
		return
	}
	if r.role == Comparing {
		return
	}
	if learners := r.promotableLearners(); len(learners) > 0 {
		r.proposeAddition(learners)
		return
	}
	switch {
	case r.avoidCorrupt(), r.role != Serving:
	case len(r.attempts) >= maxRequestsInDoubt:
		r.proposeChange(r.conf.Replicas, r.self(), "many writes are in doubt", false)
	case r.move.successor != "":
		r.handOver(r.move.successor, fmt.Sprintf("move: hand over to %s", r.move.successor))
	case r.move.outgoing != "":
		r.removeReplica(r.move.outgoing, fmt.Sprintf("move: remove %s", r.move.outgoing))
	default:
		r.avoidSlow()
	}
}

// proposeRemoval proposes to remove the replicas that do not respond, all in one change (C3).
func (r *replica) proposeRemoval(accused []partition.NodeID) {
	kept := slices.DeleteFunc(slices.Clone(r.conf.Replicas), func(c partition.Replica) bool {
		return slices.Contains(accused, c.Node)
	})
	r.proposeChange(kept, r.self(), r.removalReason(accused), false)
	r.change.accused = accused
}

// proposeAddition proposes to add learners to the in-sync set (K2).
func (r *replica) proposeAddition(learners []*progress) {
	added := slices.Clone(r.conf.Replicas)
	names := make([]partition.NodeID, len(learners))
	for i, pr := range learners {
		added = append(added, partition.Replica{Node: pr.node, Store: pr.store})
		names[i] = pr.node
	}
	slices.SortFunc(added, func(a, b partition.Replica) int { return compareNodes(a.Node, b.Node) })
	r.proposeChange(added, r.self(), "caught up: "+joinNodes(names), true)
}

// proposeChange puts a change in flight. From now on commits and leases need the replicas of both
// configurations (C2). So a learner is needed before a coordinator can add it (L7).
func (r *replica) proposeChange(replicas []partition.Replica, primary partition.NodeID, reason string, addsReplica bool) {
	var promoted []partition.Promoted
	for _, c := range replicas {
		if pr := r.progressOf(c.Node); pr != nil && !pr.inSync {
			promoted = append(promoted, partition.Promoted{Node: pr.node, Incarnation: pr.incarnation})
		}
	}
	r.change = &change{
		Change: partition.Change{
			Partition: r.id, Epoch: r.conf.Epoch, Primary: primary, Replicas: replicas, Promoted: promoted,
			Proposer: r.self(), Reason: reason,
		},
		proposedAt: r.g.now, retryAt: r.g.now, addsReplica: addsReplica,
	}
	r.publish()
	r.resendChange()
}

// resendChange proposes the change again, with identical content, or one that only raises the epoch
// (C1).
func (r *replica) resendChange() {
	c := r.change
	if r.g.now < c.retryAt {
		return
	}
	c.retryAt = r.g.now.Add(r.g.cfg.Timings.ChangeRetry)
	if c.addsReplica && r.g.now.Sub(c.proposedAt) >= addReplicaTimeout {
		c.raisesEpochOnly = true
	}
	if !c.raisesEpochOnly {
		c.possiblySent++
		r.g.out.Changes = append(r.g.out.Changes, c.Change)
		return
	}
	out := c.Change
	out.Replicas, out.Promoted, out.Reason = r.conf.Replicas, nil, "addition abandoned"
	if !c.addsReplica {
		out.Reason = "responds again: " + joinNodes(c.accused)
	}
	r.g.out.Changes = append(r.g.out.Changes, out)
}

func joinNodes(nodes []partition.NodeID) string {
	words := make([]string, len(nodes))
	for i, n := range nodes {
		words[i] = string(n)
	}
	return strings.Join(words, ", ")
}
