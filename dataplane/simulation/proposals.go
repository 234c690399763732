package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// sendProposals sends the changes that a replica proposes to the leader. The replica is
// informed about proposals that are never sent.
func (p *process) sendProposals(changes []partition.Change) {
	w := p.n.w
	for _, c := range changes {
		w.coverage[changesProposed]++
		if c.Primary != c.Proposer {
			w.coverage[handoversRequested]++
		}
		w.logf("%s proposes a change of %s in epoch %d: primary %s, in sync %v (%s)",
			p.n.id, c.Partition, c.Epoch, c.Primary, partition.NodeIDs(c.Replicas), c.Reason)
	}

	if p.isProposalDropped() {
		p.dropProposals(changes)
		return
	}
	changes = recode(w.codec, protocol.ProposeChanges{Changes: changes}).Changes
	p.sendToLeader(func(c *coordinator) { c.reviewChanges(changes) })
}

// reviewChanges proposes to Raft the changes that the detector confirms, postpones or
// reverses (rule C4).
func (c *coordinator) reviewChanges(changes []partition.Change) {
	w := c.w
	var reviewed []partition.Change
	for _, change := range changes {
		decided, isDecided := c.detector.EvaluateAccusation(c.now(), c.machine.Map(), change)
		switch {
		case !isDecided:
			w.coverage[proposalsDeferred]++
			continue
		case decided.Primary != change.Primary:
			w.coverage[accusationsReversed]++
		}
		reviewed = append(reviewed, decided)
	}

	if len(reviewed) > 0 {
		c.propose(state.ChangePartitions{Changes: reviewed}, ignoreResult)
	}
}

// isProposalDropped reports whether the node's client drops a proposal before the proposal is sent:
// no coordinator is connected, the connection is full, or a later proposal replaces this one. The
// client may not know yet that it has no connection. The client then sends a proposal that no
// coordinator receives.
func (p *process) isProposalDropped() bool {
	w := p.n.w
	connected := slices.ContainsFunc(w.raft.coordinators, func(c *coordinator) bool {
		return c.up && w.net.isConnected(p.n.index, c.index)
	})
	if !connected {
		return !w.chance(w.profile.unreceivedProposals)
	}
	return !w.healed && w.chance(w.profile.droppedProposals)
}

// dropProposals informs the replicas that their proposals were never sent, at once or after
// a delay.
func (p *process) dropProposals(changes []partition.Change) {
	w := p.n.w
	d := time.Duration(0)
	if w.chance(0.5) {
		d = w.between(0, 600*time.Millisecond)
	}

	p.later(d, func() {
		for _, c := range changes {
			w.coverage[proposalsDropped]++
			p.group(c.Partition).input(func(g *replica.ExecutorGroup, now replica.Time) { g.ChangeNotSent(now, c) })
		}
	})
}
