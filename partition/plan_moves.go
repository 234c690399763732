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

// step is a planned move and its urgency.
type step struct {
	move    Move
	urgency urgency
}

// moves returns the planned moves, the most urgent first.
func (p *plan) moves() []Move {
	// Clip keeps the appends below from writing into the array of writeRepairs.
	byUrgency := [urgencyCount][]Move{missingReplica: slices.Clip(p.writeRepairs), shortOfSpace: p.shedding}
	for i := range p.planned {
		c := &p.m.Partitions[i]
		hasOtherNodes := len(c.Replicas)+len(c.Learners) > len(p.current[i]) // such nodes are inactive, or lack space
		if p.pinned[i] || (!hasOtherNodes && !p.isChanged(c.ID)) {
			continue
		}

		goal := make([]NodeID, 0, p.factor)
		for _, n := range p.planned[i] {
			goal = append(goal, p.nodes[n].ID)
		}
		steps := p.partitionSteps(c, goal)

		// The moves of a partition must keep their order, so each is as urgent as any that waits for it.
		for j := len(steps) - 2; j >= 0; j-- {
			steps[j].urgency = min(steps[j].urgency, steps[j+1].urgency)
		}
		for _, s := range steps {
			byUrgency[s.urgency] = append(byUrgency[s.urgency], s.move)
		}
	}
	return slices.Concat(byUrgency[:]...)
}

// partitionSteps returns the moves that take a partition to the nodes of goal, in an order in which none weakens it.
func (p *plan) partitionSteps(c *Configuration, goal []NodeID) (steps []step) {
	now := c.Nodes()
	for {
		next, found := p.nextStep(c, now, goal)
		if !found {
			break
		}
		steps = append(steps, next)
		now = next.move.ApplyTo(now)
	}

	// The partition keeps the replicas that it needs and that no other node can take. They may give the real goal more
	// zones or machines than the order has allowed for.
	if len(now) > len(goal) {
		return p.partitionSteps(c, now)
	}
	return steps
}

// nextStep returns the most urgent move that leads from now towards goal without weakening the partition. It finds
// none if the goal is reached, or if only removals remain that the partition cannot afford.
//
// The choice never leads into a dead end. A move within a machine is always safe. If there is none, a move to a new
// zone is safe, or else one to a new machine, or else any move, provided that it stays in its zone if such a move can.
// Once only additions or only removals remain, all of them are safe.
func (p *plan) nextStep(c *Configuration, now, goal []NodeID) (best step, found bool) {
	sources := without(now, goal)
	targets := without(goal, now)
	isLast := len(sources) <= 1 && len(targets) <= 1 // the last move reaches the goal, so it needs no check

	// Among equally urgent moves the first one wins. Corrupt replicas come first, because the leading coordinator may
	// refuse to remove an intact one before them.
	if i := slices.IndexFunc(sources, func(id NodeID) bool { return p.isCorrupt(c.ID, id) }); i > 0 {
		sources[0], sources[i] = sources[i], sources[0]
	}

	// A move only adds or only removes if the number of replicas must change, so no extra move is needed.
	switch {
	case len(targets) > len(sources):
		sources = append(sources, "")
	case len(sources) > len(targets):
		targets = append(targets, "")
	}

	for _, from := range sources {
		for _, to := range targets {
			if to == "" && !p.isSpare(c, now, from) {
				continue
			}

			s := step{move: Move{Partition: c.ID, From: from, To: to}}
			s.urgency, s.move.Reason = p.classify(c, s.move)
			isBetter := !found || s.urgency < best.urgency
			if isBetter && (isLast || !p.m.IsWeakened(now, s.move.ApplyTo(now), goal)) {
				best = s
				found = true
			}
		}
	}
	return best, found
}

// without returns a new list of the nodes that are not excluded.
func without(nodes, excluded []NodeID) (out []NodeID) {
	for _, id := range nodes {
		if !slices.Contains(excluded, id) {
			out = append(out, id)
		}
	}
	return out
}

// isSpare reports whether a partition on the nodes in now is fully replicated even without its replica on node.
// Learners without disk space do not count, because the leading coordinator would cancel the removal and the next plan
// would start it again. An eligible replica is never spare, because it holds every acknowledged write and may have to
// become primary (C5).
func (p *plan) isSpare(c *Configuration, now []NodeID, node NodeID) bool {
	if c.IsEligible(node) {
		return false
	}

	others := 0
	for _, id := range now {
		if n, isActive := p.index[id]; isActive && id != node && !slices.Contains(p.blocked[c.ID], n) {
			others++
		}
	}
	enoughRemain := others >= p.factor
	hasSurplus := len(now) > p.m.Settings.ReplicationFactor
	return enoughRemain && hasSurplus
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
