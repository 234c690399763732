package partition

import (
	"fmt"
	"slices"
)

// urgency is the class of a move. More urgent moves come first in a plan.
type urgency uint8

const (
	missingReplica urgency = iota // a partition lacks a replica
	shortOfSpace                  // a node gives a replica away before its disk is full
	mustLeave                     // a replica must leave its node
	unevenLoad                    // the nodes' shares are uneven
	urgencyCount
)

// moves returns the planned moves, the most urgent first.
func (p *plan) moves() []Move {
	// Clip keeps the appends below from writing into the array of writeRepairs.
	byUrgency := [urgencyCount][]Move{missingReplica: slices.Clip(p.writeRepairs), shortOfSpace: p.shedding}
	for i := range p.planned {
		if p.pinned[i] {
			continue
		}
		c := &p.m.Partitions[i]
		for _, move := range p.partitionMoves(c) {
			class, reason := p.classify(c, move)
			move.Reason = reason
			byUrgency[class] = append(byUrgency[class], move)
		}
	}
	return slices.Concat(byUrgency[:]...)
}

// partitionMoves returns the moves that lead to the planned nodes of a partition. Each
// move pairs a node to add with one to remove, until one of the two lists runs out.
func (p *plan) partitionMoves(c *Configuration) (out []Move) {
	added := p.nodesOnlyInFirst(p.planned[c.ID], p.current[c.ID])
	removed := p.outgoingNodes(c, p.planned[c.ID])

	for i := range max(len(added), len(removed)) {
		move := Move{Partition: c.ID}
		if i < len(added) {
			move.To = added[i]
		}
		if i < len(removed) {
			move.From = removed[i]
		}

		isUnreplaced := move.To == ""
		if isUnreplaced && !p.isSpare(c, move.From) {
			continue // the partition needs the replica, and no other node can take it
		}
		out = append(out, move)
	}
	return out
}

// isSpare reports whether a partition is fully replicated even without its replica on node. Learners without disk
// space do not count, because the leading coordinator would cancel the removal and the next plan would start it again.
// An eligible replica is never spare, because it holds every acknowledged write and may have to become primary (C5).
func (p *plan) isSpare(c *Configuration, node NodeID) bool {
	if c.IsEligible(node) {
		return false
	}

	others := len(p.current[c.ID])
	if n, isActive := p.index[node]; isActive && slices.Contains(p.current[c.ID], n) {
		others--
	}
	enoughRemain := others >= p.factor
	hasSurplus := len(c.Replicas)+len(c.Learners) > p.m.Settings.ReplicationFactor
	return enoughRemain && hasSurplus
}

// nodesOnlyInFirst returns the nodes that are in a and not in b.
func (p *plan) nodesOnlyInFirst(a, b []int) (out []NodeID) {
	for _, n := range a {
		if !slices.Contains(b, n) {
			out = append(out, p.nodes[n].ID)
		}
	}
	return out
}

// outgoingNodes returns the nodes that have a replica of the partition but are not in the
// planned set. Nodes that are not active come first.
func (p *plan) outgoingNodes(c *Configuration, planned []int) (out []NodeID) {
	var active []NodeID
	for _, list := range [2][]Replica{c.Replicas, c.Learners} {
		for _, r := range list {
			n, isActive := p.index[r.Node]
			switch {
			case !isActive:
				out = append(out, r.Node)
			case !slices.Contains(planned, n):
				active = append(active, r.Node)
			}
		}
	}
	return append(out, active...)
}

// classify returns the urgency of a move and its reason for operators.
func (p *plan) classify(c *Configuration, move Move) (u urgency, reason string) {
	if move.From == "" {
		replicas := len(c.Replicas) + len(c.Learners)
		return missingReplica, fmt.Sprintf("it has %d of %d replicas", replicas, p.m.Settings.ReplicationFactor)
	}

	if n, known := p.m.Node(move.From); known && n.Membership != Active {
		if n.Membership == Replaced {
			return missingReplica, fmt.Sprintf("%s has been down for too long", move.From)
		}
		return mustLeave, fmt.Sprintf("%s is %v", move.From, n.Membership)
	}

	from := p.index[move.From]
	if move.To == "" {
		return mustLeave, fmt.Sprintf("it has more than %d replicas", p.factor)
	}
	if p.full[from] && !c.InSync(move.From) {
		return missingReplica, fmt.Sprintf("the disk of %s is full and its replica is not in sync", move.From)
	}
	if slices.Contains(p.blocked[c.ID], from) {
		return missingReplica, fmt.Sprintf("%s lacks the disk space to catch up", move.From)
	}

	to := p.index[move.To]
	for _, l := range p.spread {
		if l.domain[from] != l.domain[to] && l.isExceeded(p.current[c.ID], from) {
			return mustLeave, fmt.Sprintf("%s %q has too many of its replicas", l.kind, l.names[l.domain[from]])
		}
	}
	return unevenLoad, fmt.Sprintf("%s has less than its share", move.To)
}
