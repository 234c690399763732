package partition

import (
	"cmp"
	"slices"
)

// addMissing adds replicas to partitions that have too few. Avoided nodes, and then domains
// at their limit, get only replicas that no other node can take.
func (p *plan) addMissing() {
	p.setAccepts(p.avoided, false)
	p.addWhere(func(ID) bool { return true }, p.addOne)

	p.setAccepts(p.avoided, true)
	p.addWhere(p.isUnderReplicated, p.addOne)
	p.addWhere(p.isUnderReplicated, p.addBeyondLimit)
	p.setAccepts(p.avoided, false)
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
		order := cmp.Or(p.spread.compareCrowding(set, a, b), p.moveCost(id, a)-p.moveCost(id, b))
		return order < 0 || (order == 0 && p.hasMoreExcess(b, a))
	}

	best := noNode
	for n := range p.nodes {
		if allowed(n) && (best == noNode || isBetter(n, best)) {
			best = n
		}
	}
	return best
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

// addOne adds one replica of the partition. It prefers a node below its quota, then a node
// that can raise its quota, then a chain of moves that makes room. As a last resort it
// exceeds a quota: an uneven placement is better than a missing replica.
func (p *plan) addOne(id ID) bool {
	best := noNode
	for n := range p.nodes {
		isCandidate := p.replicaCount[n] < p.quota[n] && p.canPlace(id, n, noNode)
		if isCandidate && (best == noNode || p.hasMoreExcess(best, n)) {
			best = n
		}
	}
	if best != noNode {
		p.addReplica(id, best)
		return true
	}

	for n := range p.nodes {
		if p.replicaCount[n] == p.quota[n] && p.canPlace(id, n, noNode) && p.raiseQuota(n) {
			p.addReplica(id, n)
			return true
		}
	}

	if p.addByChain(id) {
		return true
	}

	for n := range p.nodes {
		if p.canPlace(id, n, noNode) && (best == noNode || p.hasMoreExcess(best, n)) {
			best = n
		}
	}
	if best == noNode {
		return false
	}
	p.addReplica(id, best)
	return true
}

// maxFailedSearchWork limits the product of a plan's failed chain searches and its number of partitions. If the nodes
// below their quotas lack disk space, the search fails for every missing replica, after visiting all replicas.
const maxFailedSearchWork = 1 << 16

// addByChain adds a replica by a chain of moves that ends at a node below its quota.
func (p *plan) addByChain(id ID) bool {
	if p.failedSearches*len(p.planned) >= maxFailedSearchWork {
		return false
	}
	if p.applyCheapestChain(p.searchFromPartition(id)) {
		return true
	}
	p.failedSearches++
	return false
}

// raiseQuota swaps a node's quota with that of an equivalent node whose quota is one higher and not
// used up, which leaves the placement as even as before. It returns false if there is no such node.
func (p *plan) raiseQuota(node int) bool {
	for n := range p.nodes {
		isEqual := p.spread.shareAll(n, node) && p.weights[n] == p.weights[node]
		if isEqual && p.quota[n] == p.quota[node]+1 && p.replicaCount[n] < p.quota[n] {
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

		for {
			worst := noNode
			for _, n := range p.planned[i] {
				excess := len(p.planned[i]) > p.factor || p.spread.countExceeded(p.planned[i], n) > 0
				if excess && (worst == noNode || p.prefersRemoving(id, n, worst)) {
					worst = n
				}
			}
			if worst == noNode {
				break
			}
			p.removeReplica(id, worst)
		}
	}
}

// prefersRemoving reports whether to remove the replica on a rather than the one on b.
// Corrupt replicas go first, then those in domains above their limits, then learners, then those on nodes
// that are short of space, then the replica of the node with the most excess.
func (p *plan) prefersRemoving(id ID, a, b int) bool {
	if x, y := p.isCorrupt(id, p.nodes[a].ID), p.isCorrupt(id, p.nodes[b].ID); x != y {
		return x
	}
	if x, y := p.spread.countExceeded(p.planned[id], a), p.spread.countExceeded(p.planned[id], b); x != y {
		return x > y
	}
	if x, y := p.isInSync(id, a), p.isInSync(id, b); x != y {
		return y
	}
	if x, y := p.space[a].Shortage > 0, p.space[b].Shortage > 0; x != y {
		return x
	}
	return p.hasMoreExcess(a, b)
}

func (p *plan) isInSync(id ID, node int) bool { return p.m.Partitions[id].InSync(p.nodes[node].ID) }

// balance moves replicas from nodes above their quota to nodes below it.
func (p *plan) balance() {
	for n := range p.nodes {
		p.accepts[n] = p.accepts[n] && !p.space[n].IsUnreliable
	}

	// Direct moves are cheap to find, so use them up before searching for chains.
	for to := range p.nodes {
		for p.accepts[to] && p.replicaCount[to] < p.quota[to] && p.moveDirectly(to) {
		}
	}

	for p.applyCheapestChain(p.searchFromOverloaded()) {
	}
}

// moveDirectly moves one replica to a node below its quota, from the node with the most
// excess that has a suitable partition.
func (p *plan) moveDirectly(to int) bool {
	from := noNode
	partition := ID(0)
	for n := range p.nodes {
		if p.replicaCount[n] <= p.quota[n] || (from != noNode && !p.hasMoreExcess(n, from)) {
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
// prefers partitions whose primary is another node.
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

// hop moves a partition's replica from one node to another, as a part of a chain.
type hop struct {
	id       ID
	from, to int // from is noNode if the replica is only added
}

// label is the cheapest known way to get one more replica onto a node.
type label struct {
	cost    int
	hop     hop
	reached bool
}

// pathSearch searches for the cheapest chain of hops that ends at a node below its quota. A
// hop to a node that does not hold the partition now costs one move, and a hop away from a node
// that received it in this plan saves one. The search thus revises earlier decisions of
// the plan where that is cheaper. This is the successive shortest path algorithm for
// minimum-cost flows (Ahuja, Magnanti and Orlin, Network Flows, 1993, ch. 9).
type pathSearch struct {
	p      *plan
	labels []label
	queue  []int
}

// searchFromPartition starts a search at a partition that lacks a replica.
func (p *plan) searchFromPartition(id ID) *pathSearch {
	s := &pathSearch{p: p, labels: make([]label, len(p.nodes))}
	for n := range p.nodes {
		if p.canPlace(id, n, noNode) {
			s.relax(n, p.moveCost(id, n), hop{id: id, from: noNode, to: n})
		}
	}
	return s
}

// searchFromOverloaded starts a search at all nodes above their quota.
func (p *plan) searchFromOverloaded() *pathSearch {
	s := &pathSearch{p: p, labels: make([]label, len(p.nodes))}
	for n := range p.nodes {
		if p.replicaCount[n] > p.quota[n] {
			s.relax(n, 0, hop{from: noNode, to: noNode})
		}
	}
	return s
}

// moveCost returns the number of moves required to put a partition on a node: 0 if it is
// already there, and 1 otherwise.
func (p *plan) moveCost(id ID, node int) int {
	if slices.Contains(p.current[id], node) {
		return 0
	}
	return 1
}

// relax records a way to a node if it is the cheapest so far.
func (s *pathSearch) relax(node, cost int, by hop) {
	if l := &s.labels[node]; !l.reached || cost < l.cost {
		*l = label{cost: cost, hop: by, reached: true}
		if !slices.Contains(s.queue, node) {
			s.queue = append(s.queue, node)
		}
	}
}

// applyCheapestChain finds the cheapest chain and applies it to the plan. It returns false
// if there is none.
func (p *plan) applyCheapestChain(s *pathSearch) bool {
	// Earlier decisions can create a cycle with a negative cost. The limit ends the search.
	maxSteps := 8 * len(p.nodes) * len(p.nodes)
	for steps := 0; len(s.queue) > 0 && steps < maxSteps; steps++ {
		node := s.queue[0]
		s.queue = s.queue[1:]
		s.expand(node)
	}

	best := noNode
	for n := range p.nodes {
		l := &s.labels[n]
		canEndChain := l.reached && p.accepts[n] && p.replicaCount[n] < p.quota[n]
		if canEndChain && (best == noNode || l.cost < s.labels[best].cost) {
			best = n
		}
	}
	if best == noNode {
		return false
	}
	return s.applyChain(best)
}

// expand tries to move each replica of a node to every other node.
func (s *pathSearch) expand(node int) {
	p := s.p
	cost := s.labels[node].cost
	for _, id := range p.hosted[node] {
		if p.pinned[id] {
			continue
		}

		saved := p.moveCost(id, node)
		for to := range p.nodes {
			total := cost + p.moveCost(id, to) - saved
			isCheaper := !s.labels[to].reached || total < s.labels[to].cost
			if isCheaper && p.canPlace(id, to, node) {
				s.relax(to, total, hop{id: id, from: node, to: to})
			}
		}
	}
}

// applyChain applies the chain that ends at a node, starting with its last hop. It stops at
// a hop that earlier hops of the chain made impossible, and where the chain returns to a
// node. The hops applied until then are valid on their own.
func (s *pathSearch) applyChain(end int) bool {
	p := s.p
	moved := false
	seen := map[int]bool{}

	for node := end; !seen[node]; {
		seen[node] = true
		h := s.labels[node].hop
		if h.to == noNode {
			return moved
		}
		if !p.canPlace(h.id, h.to, h.from) || (h.from != noNode && !slices.Contains(p.planned[h.id], h.from)) {
			return moved
		}

		if h.from != noNode {
			p.removeReplica(h.id, h.from)
		}
		p.addReplica(h.id, h.to)
		moved = true
		if h.from == noNode {
			return true
		}
		node = h.from
	}
	return moved
}
