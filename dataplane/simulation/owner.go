package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ownership"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// ownershipInterval bounds the time between two renewals of a node.
const ownershipInterval = 500 * time.Millisecond

// owner is the part of a process that owns partitions alone, as a program of the library does.
type owner struct {
	holder *ownership.Holder
	owned  []*ownership.Ownership // with those that have ended since, until they are given back
	// ignoresMap means that the program notices another primary only by the end of its ownership.
	ignoresMap bool
}

// manageOwnerships asks for the partitions whose primary is the node, gives some back, and
// renews the lease.
func (p *process) manageOwnerships() {
	w, o := p.n.w, &p.owner
	p.later(w.between(ownershipInterval/5, ownershipInterval), p.manageOwnerships)
	p.countLost(o.holder.Expire(p.ownerTime()))
	p.stopWork()
	o.holder.Want(func(yield func(partition.ID) bool) {
		for i := range w.settings.Partitions {
			if id := partition.ID(i); p.isPrimaryOf(id) && !p.worksOn(id) && !yield(id) {
				return
			}
		}
	})
	if o.holder.IsIdle() {
		return
	}
	r := o.holder.Renew(p.ownerTime())
	request := recode(w, protocol.RenewOwnership{Renewal: r.Renewal}).Renewal
	p.sendToLeader(func(c *coordinator) {
		c.renewOwnership(&request, func(a ownership.Answer) {
			a = recode(w, protocol.Reply{Code: protocol.OK, Ownership: a}).Ownership
			late := time.Duration(0)
			if !w.healed && w.chance(w.profile.lateAnswers) {
				late = w.between(0, ownership.Lease)
			}
			w.after(late, func() { w.net.send(c.index, p.n.index, p.whileRunning(func() { p.takeOwnership(&r, &a) })) })
		})
	})
}

// stopWork ends some ownerships: those that were lost, those of partitions with another primary,
// and a few others. The node gives most of them back. The others' work may still run.
func (p *process) stopWork() {
	w, o := p.n.w, &p.owner
	kept := o.owned[:0]
	for _, own := range o.owned {
		stopped := own.Remaining(p.ownerTime()) == 0 || !o.ignoresMap && !p.isPrimaryOf(own.Partition) || !w.healed && w.chance(0.03)
		switch {
		case !stopped || !w.healed && w.chance(0.3):
			kept = append(kept, own)
		case w.healed || w.chance(0.7):
			w.coverage[ownershipsReleased]++
			o.holder.Release(own)
		default:
			w.coverage[ownershipsRevoked]++
			o.holder.Revoke(own)
		}
	}
	o.owned = kept
}

// takeOwnership takes the leader's answer, and checks that no partition has two owners.
func (p *process) takeOwnership(r *ownership.SentRenewal, a *ownership.Answer) {
	w, o := p.n.w, &p.owner
	gained, lost := o.holder.Take(p.ownerTime(), r, a)
	p.countLost(lost)
	o.owned = append(o.owned, gained...)
	for _, own := range gained {
		w.coverage[ownershipsBegun]++
		w.logf("%s owns %s with token %d", p.n.id, own.Partition, own.Token)
		if last := &w.ownerTokens[own.Partition]; own.Token <= *last {
			w.fail("%s owns %s with token %d after an owner with token %d", p.n.id, own.Partition, own.Token, *last)
		} else {
			*last = own.Token
		}
	}
	for id := range w.settings.Partitions {
		w.checkOwners(partition.ID(id))
	}
}

func (p *process) countLost(lost []*ownership.Ownership) {
	p.n.w.coverage[ownershipsLost] += uint64(len(lost))
}

// ownerTime reads the node's clock. It also runs while the process is paused.
func (p *process) ownerTime() time.Duration { return time.Duration(p.now()) }

func (p *process) isPrimaryOf(id partition.ID) bool {
	if p.isFenced() || !p.isRegistered() {
		return false
	}
	c, placed := p.currentMap.Partition(id)
	return placed && c.Primary == p.n.id
}

// worksOn reports whether the node has an ownership of the partition, valid or not, that it has
// not given back.
func (p *process) worksOn(id partition.ID) bool {
	for _, own := range p.owner.owned {
		if own.Partition == id {
			return true
		}
	}
	return false
}

// owns reports whether the node could act as the partition's owner now.
func (p *process) owns(id partition.ID) bool {
	for _, own := range p.owner.owned {
		if own.Partition == id && own.Remaining(p.ownerTime()) > 0 {
			return true
		}
	}
	return false
}

// checkOwners checks that at most one process could act as the partition's owner. Paused
// processes count too.
func (w *world) checkOwners(id partition.ID) (owner *process) {
	for _, n := range w.nodes {
		if !n.up || !n.process.owns(id) {
			continue
		}
		if owner != nil {
			w.fail("%s has two owners, %s and %s", id, owner.n.id, n.id)
		}
		owner = n.process
	}
	return owner
}

// checkOwned checks at the end that each partition's primary owns it, unless it has just become primary.
func (w *world) checkOwned() {
	if !w.profile.owners || w.mapNamesMissingProcess {
		return
	}
	for _, c := range w.raft.machine.Map().Partitions {
		p := w.checkOwners(c.ID)
		if c.Primary == "" || p != nil && p.n.id == c.Primary {
			continue
		}
		if w.now > w.primarySince[c.ID].add(2*ownership.Expiry) {
			w.fail("NOT OWNED: %v after the last fault, %s does not own %s", w.recoveryPeriod, c.Primary, c.ID)
		}
	}
}

// renewOwnership answers a node's renewal at the leader.
func (c *coordinator) renewOwnership(r *ownership.Renewal, reply func(ownership.Answer)) {
	if !c.isLeading || c.lessor.Term() != c.term {
		return
	}
	answer := func(changed bool) {
		c.confirmTerm(func() {
			a := c.lessor.Answer(c.now(), c.machine.Map(), c.machine.Owners(), r)
			a.Changed = changed
			reply(a)
		})
	}
	changes, needed := c.machine.NeededOwnerChanges(c.lessor.Changes(c.now(), r, uint64(c.w.now/1000)))
	if !needed {
		answer(true)
		return
	}
	c.propose(changes, func(done *state.Result) { answer(done != nil && done.Err == nil) })
}

// confirmTerm calls confirmed if a majority of the coordinators is still in the leader's term.
func (c *coordinator) confirmTerm(confirmed func()) {
	w, term, done := c.w, c.lessor.Term(), false
	votes := ownership.NewTermVotes(term, coordinatorCount)
	vote := func(member string, in uint64) {
		if done || !votes.Add(member, in) {
			return
		}
		done = true
		if !c.isRaftLeader || c.term != term || c.lessor.Term() != term {
			w.coverage[termsNotConfirmed]++
			return
		}
		confirmed()
	}
	for _, o := range w.coordinators {
		if o == c {
			vote(c.name(), c.term)
			continue
		}
		w.net.sendOnce(c.index, o.index, func() {
			if o.up && o.voter {
				in := o.term
				w.net.sendOnce(o.index, c.index, c.whileRunning(func() { vote(o.name(), in) }))
			}
		})
	}
}
