package partition

import (
	"cmp"
	"slices"
)

// addMissing adds replicas to partitions that have too few. Avoided nodes, and then zones
// at their limit, get only replicas that no other node can take.
func (p *plan) addMissing() {
	p.setAccepts(p.avoided, false)
	p.addWhere(func(ID) bool { return true }, p.addOne)
	p.setAccepts(p.avoided, true)
	p.addWhere(p.isUnderReplicated, p.addOne)
	p.addWhere(p.isUnderReplicated, p.addBeyondZoneLimit)
	p.setAccepts(p.avoided, false)
}

// addBeyondZoneLimit adds a replica although its zone is at the limit, in the zone that has
// the fewest replicas of the partition. There, a replica that trimExcess has removed comes
// back first. Otherwise each plan would only exchange it for another one.
func (p *plan) addBeyondZoneLimit(id ID) bool {
	isBetter := func(a, b int) bool {
		order := cmp.Or(p.countInZone(id, p.zone[a])-p.countInZone(id, p.zone[b]), p.moveCost(id, a)-p.moveCost(id, b))
		return order < 0 || order == 0 && p.hasMoreExcess(b, a)
	}
	best := -1
	for n := range p.nodes {
		canHold := p.accepts[n] || slices.Contains(p.current[id], n)
		if canHold && !slices.Contains(p.planned[id], n) && (best < 0 || isBetter(n, best)) {
			best = n
		}
	}
	if best < 0 {
		return false
	}
	p.addReplica(id, best)
	return true
}

func (p *plan) setAccepts(nodes []int, accepts bool) {
	for _, n := range nodes {
		p.accepts[n] = accepts
	}
}

// isUnderReplicated reports whether a partition lacks replicas now. In-sync replicas on
// nodes that are not active count too: they stay until they are replaced.
func (p *plan) isUnderReplicated(id ID) bool {
	count := len(p.current[id])
	for _, r := range p.m.Partitions[id].Replicas {
		if _, stays := p.index[r.Node]; !stays {
			count++
		}
	}
	return count < p.factor
}

// addWhere calls addOne for each partition that has too few planned replicas and that
// needsReplica selects, until addOne fails or the partition is complete.
func (p *plan) addWhere(needsReplica, addOne func(ID) bool) {
	for i := range p.planned {
		for !p.pinned[i] && len(p.planned[i]) < p.factor && needsReplica(ID(i)) {
			if !addOne(ID(i)) {
				break
			}
		}
	}
}

// addOne adds one replica of the partition. It prefers a node below its quota, then a chain
// of moves that makes room on one. As a last resort it exceeds a quota: an uneven placement
// is better than a missing replica.
func (p *plan) addOne(id ID) bool {
	best := -1
	for n := range p.nodes {
		if p.replicaCount[n] < p.quota[n] && p.canPlace(id, n, -1) && (best < 0 || p.hasMoreExcess(best, n)) {
			best = n
		}
	}
	if best >= 0 {
		p.addReplica(id, best)
		return true
	}
	if p.applyCheapestChain(p.searchFromPartition(id)) {
		return true
	}
	for n := range p.nodes {
		if p.canPlace(id, n, -1) && (best < 0 || p.hasMoreExcess(best, n)) {
			best = n
		}
	}
	if best < 0 {
		return false
	}
	p.addReplica(id, best)
	return true
}
