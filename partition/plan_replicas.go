package partition

import (
	"slices"
)

// addMissing adds replicas to partitions that have too few. If a partition is under-replicated and no other node can
// take its replica, addMissing falls back on the nodes that PlanOptions.ShouldAvoid selects, and then on failure
// domains (zones or machines) that already hold their limit of the partition's replicas. A replica that merely has to
// leave its node falls back only on the nodes that PlanOptions.IsLastResort selects.
func (p *plan) addMissing() {
	p.excludeAvoided()
	p.addWhere(func(ID) bool { return true }, p.addOne)

	if len(p.lastResorts) > 0 {
		for _, n := range p.lastResorts {
			p.accepts[n] = true
		}
		p.addWhere(func(ID) bool { return true }, p.addOne)
	}

	p.includeAvoided()
	p.addWhere(p.isUnderReplicated, p.addOne)
	p.addWhere(p.isUnderReplicated, p.addBeyondLimit)
	p.excludeAvoided() // the later steps of the plan must not use these nodes
}

// addBeyondLimit adds a replica in a zone or machine that is already at its limit, choosing the one
// with the fewest replicas of the partition. It prefers to restore a replica that trimExcess removed,
// because otherwise every plan would merely swap that replica for another.
func (p *plan) addBeyondLimit(id ID) bool {
	best := p.leastCrowded(id, p.planned[id], func(n int) bool {
		canHold := (p.accepts[n] && p.fits(id, n)) || slices.Contains(p.current[id], n)
		return canHold && !slices.Contains(p.planned[id], n)
	})
	if best == noNode {
		return false
	}
	p.addReplica(id, best)
	return true
}

// leastCrowded returns the allowed node whose domains contain the fewest members of set, or noNode. Ties favour
// a node that already holds the partition, and then the one that is furthest below its quota.
func (p *plan) leastCrowded(id ID, set []int, allowed func(n int) bool) int {
	isBetter := func(a, b int) bool {
		if order := p.spread.compareCrowding(set, a, b); order != 0 {
			return order < 0
		}
		if extraMoves := p.moveCost(id, a) - p.moveCost(id, b); extraMoves != 0 {
			return extraMoves < 0
		}
		return p.hasMoreExcess(b, a)
	}

	best := noNode
	for n := range p.nodes {
		if allowed(n) && (best == noNode || isBetter(n, best)) {
			best = n
		}
	}
	return best
}

// excludeAvoided keeps new replicas off the nodes that PlanOptions.ShouldAvoid selects.
func (p *plan) excludeAvoided() {
	for _, n := range p.avoided {
		p.accepts[n] = false
	}
}

// includeAvoided undoes excludeAvoided.
func (p *plan) includeAvoided() {
	for _, n := range p.avoided {
		p.accepts[n] = true
	}
}

// isUnderReplicated reports whether a partition lacks replicas now. In-sync replicas on
// nodes that are not active count too: they stay until they are replaced.
func (p *plan) isUnderReplicated(id ID) bool {
	count := len(p.current[id])
	for _, r := range p.m.Partitions[id].Replicas {
		if _, isActive := p.index[r.Node]; !isActive {
			count++
		}
	}
	return count < p.factor
}

// addWhere calls tryAdd for each partition that has too few planned replicas and that
// needsReplica selects, until tryAdd fails or the partition is complete.
func (p *plan) addWhere(needsReplica, tryAdd func(ID) bool) {
	for i := range p.planned {
		for !p.pinned[i] && len(p.planned[i]) < p.factor && needsReplica(ID(i)) {
			if !tryAdd(ID(i)) {
				break
			}
		}
	}
}

// addOne adds one replica of the partition, and reports whether it succeeded. It prefers a node below its quota, which
// is the node's fair number of replicas. Next it tries a node that can raise its quota, and then a chain of moves that
// makes room.
func (p *plan) addOne(id ID) bool {
	isBelowQuota := func(n int) bool { return p.replicaCount[n] < p.quota[n] }
	if p.addToLeastLoaded(id, isBelowQuota) {
		return true
	}

	for n := range p.nodes {
		isCandidate := p.replicaCount[n] == p.quota[n] && p.canPlace(id, n, noNode)
		if !isCandidate {
			continue
		}
		if p.tryRaiseQuota(n) {
			p.addReplica(id, n)
			return true
		}
	}

	if p.addByChain(id) {
		return true
	}

	// As a last resort, exceed a quota, because an uneven placement is better than a missing replica.
	return p.addToLeastLoaded(id, func(int) bool { return true })
}

// addToLeastLoaded adds a replica of the partition to the allowed node with the least excess over its quota. It returns
// false if no allowed node can take the replica.
func (p *plan) addToLeastLoaded(id ID, allowed func(n int) bool) bool {
	best := noNode
	for n := range p.nodes {
		isCandidate := allowed(n) && p.canPlace(id, n, noNode)
		if isCandidate && (best == noNode || p.hasMoreExcess(best, n)) {
			best = n
		}
	}
	if best == noNode {
		return false
	}
	p.addReplica(id, best)
	return true
}

// tryRaiseQuota swaps a node's quota with that of an equivalent node whose quota is one higher and not
// used up, which leaves the placement as even as before. It returns false if there is no such node.
func (p *plan) tryRaiseQuota(node int) bool {
	for n := range p.nodes {
		isEquivalent := p.spread.inSameDomains(n, node) && p.weights[n] == p.weights[node]
		if isEquivalent && p.quota[n] == p.quota[node]+1 && p.replicaCount[n] < p.quota[n] {
			p.quota[n], p.quota[node] = p.quota[node], p.quota[n]
			return true
		}
	}
	return false
}

// trimExcess removes replicas from partitions that have too many, in total or in one domain.
func (p *plan) trimExcess() {
	for i := range p.planned {
		id := ID(i)
		if p.pinned[i] {
			continue
		}

		for n := p.nextToTrim(id); n != noNode; n = p.nextToTrim(id) {
			p.removeReplica(id, n)
		}
	}
}

// nextToTrim returns the node whose replica of the partition should go first, or noNode if none exceeds a limit.
func (p *plan) nextToTrim(id ID) int {
	worst := noNode
	for _, n := range p.planned[id] {
		isExcess := len(p.planned[id]) > p.factor || p.spread.countExceeded(p.planned[id], n) > 0
		if isExcess && (worst == noNode || p.prefersRemoving(id, n, worst)) {
			worst = n
		}
	}
	return worst
}

// prefersRemoving reports whether to remove the replica on a rather than the one on b.
// Corrupt replicas go first, then those in domains above their limits, then learners, then those on nodes
// that are short of space, then the replica of the node with the most excess.
func (p *plan) prefersRemoving(id ID, a, b int) bool {
	aIsCorrupt := p.isCorrupt(id, p.nodes[a].ID)
	bIsCorrupt := p.isCorrupt(id, p.nodes[b].ID)
	if aIsCorrupt != bIsCorrupt {
		return aIsCorrupt
	}

	aExceeded := p.spread.countExceeded(p.planned[id], a)
	bExceeded := p.spread.countExceeded(p.planned[id], b)
	if aExceeded != bExceeded {
		return aExceeded > bExceeded
	}

	aIsLearner := !p.isInSync(id, a)
	bIsLearner := !p.isInSync(id, b)
	if aIsLearner != bIsLearner {
		return aIsLearner
	}

	aIsShort := p.space[a].Shortage > 0
	bIsShort := p.space[b].Shortage > 0
	if aIsShort != bIsShort {
		return aIsShort
	}

	return p.hasMoreExcess(a, b)
}

func (p *plan) isInSync(id ID, node int) bool { return p.m.Partitions[id].InSync(p.nodes[node].ID) }

// balance moves replicas from nodes above their quota to nodes below it.
func (p *plan) balance() {
	// A node that has run short of space repeatedly receives no replicas just for balance.
	for n := range p.nodes {
		if p.space[n].IsUnreliable {
			p.accepts[n] = false
		}
	}

	// Direct moves are cheap to find, so use them up before searching for chains.
	for to := range p.nodes {
		for p.accepts[to] && p.replicaCount[to] < p.quota[to] {
			if !p.moveDirectly(to) {
				break
			}
		}
	}

	for {
		search := p.searchFromOverloaded()
		if !p.applyCheapestChain(search) {
			return
		}
	}
}

// moveDirectly moves one replica to a node below its quota, from the node with the most
// excess that has a suitable partition.
func (p *plan) moveDirectly(to int) bool {
	from := noNode
	partition := ID(0)
	for n := range p.nodes {
		isOverQuota := p.replicaCount[n] > p.quota[n]
		isBestSoFar := isOverQuota && (from == noNode || p.hasMoreExcess(n, from))
		if !isBestSoFar {
			continue
		}
		if id, ok := p.partitionToGive(n, to); ok {
			from = n
			partition = id
		}
	}
	if from == noNode {
		return false
	}

	p.removeReplica(partition, from)
	p.addReplica(partition, to)
	return true
}

// partitionToGive returns a partition whose replica can move between the two nodes. It
// prefers partitions whose primary is another node, because their move needs no handover.
func (p *plan) partitionToGive(from, to int) (id ID, ok bool) {
	for _, candidate := range p.hosted[from] {
		if !p.canPlace(candidate, to, from) {
			continue
		}
		id = candidate
		ok = true
		if p.m.Partitions[candidate].Primary != p.nodes[from].ID {
			return id, true
		}
	}
	return id, ok
}
