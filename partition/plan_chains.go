package partition

import (
	"slices"
)

// hop moves a partition's replica from one node to another. In a chain of hops, each node in the middle receives one
// replica and gives another away, so only the counts of the first and the last node change.
type hop struct {
	id       ID
	from, to int
}

// chainStart labels a node that only gives a replica away, so that no hop leads to it.
var chainStart = hop{from: noNode, to: noNode}

// isChainStart reports whether h is the placeholder chainStart.
func (h hop) isChainStart() bool { return h.to == noNode }

// hasSource reports whether the hop takes the replica from a node. Otherwise it adds a missing replica.
func (h hop) hasSource() bool { return h.from != noNode }

// label is the cheapest known way to get one more replica onto a node.
type label struct {
	cost    int  // the number of moves that the chain adds to the plan
	hop     hop  // the last hop of the chain
	reached bool // whether the search has found any chain to the node
}

// chainSearch searches for the cheapest chain of hops that ends at a node below its quota. A
// hop to a node that does not hold the partition now costs one move, and a hop away from a node
// that received it in this plan saves one. The search thus revises earlier decisions of
// the plan where that is cheaper. This is the successive shortest path algorithm for
// minimum-cost flows (Ahuja, Magnanti and Orlin, Network Flows, 1993, ch. 9).
type chainSearch struct {
	p      *plan
	labels []label // indexed by node
	queue  []int   // the nodes whose label has improved since they were last expanded
}

// searchFromPartition starts a search at a partition that lacks a replica.
func (p *plan) searchFromPartition(id ID) *chainSearch {
	s := &chainSearch{p: p, labels: make([]label, len(p.nodes))}
	for n := range p.nodes {
		if p.canPlace(id, n, noNode) {
			s.relax(n, p.moveCost(id, n), hop{id: id, from: noNode, to: n})
		}
	}
	return s
}

// searchFromOverloaded starts a search at all nodes above their quota.
func (p *plan) searchFromOverloaded() *chainSearch {
	s := &chainSearch{p: p, labels: make([]label, len(p.nodes))}
	for n := range p.nodes {
		if p.replicaCount[n] > p.quota[n] {
			s.relax(n, 0 /* cost */, chainStart)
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

// applyCheapestChain finds the cheapest chain and applies it to the plan. It returns false
// if there is none.
func (p *plan) applyCheapestChain(s *chainSearch) bool {
	// Earlier decisions can create a cycle with a negative cost. The limit ends the search.
	maxSteps := 8 * len(p.nodes) * len(p.nodes)
	for steps := 0; len(s.queue) > 0 && steps < maxSteps; steps++ {
		node := s.queue[0]
		s.queue = s.queue[1:]
		s.expand(node)
	}

	end := s.cheapestEnd()
	if end == noNode {
		return false
	}
	return s.applyChain(end)
}

// cheapestEnd returns the node below its quota that the search has reached at the lowest cost, or noNode.
func (s *chainSearch) cheapestEnd() int {
	p := s.p
	best := noNode
	for n := range p.nodes {
		l := &s.labels[n]
		canEndChain := l.reached && p.accepts[n] && p.replicaCount[n] < p.quota[n]
		if canEndChain && (best == noNode || l.cost < s.labels[best].cost) {
			best = n
		}
	}
	return best
}

// relax records a way to a node if it is the cheapest so far.
func (s *chainSearch) relax(node, cost int, by hop) {
	if l := &s.labels[node]; !l.reached || cost < l.cost {
		*l = label{cost: cost, hop: by, reached: true}
		if !slices.Contains(s.queue, node) {
			s.queue = append(s.queue, node)
		}
	}
}

// expand tries to move each replica of a node to every other node.
func (s *chainSearch) expand(node int) {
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
// node. The hops applied until then are valid on their own. It reports whether it has applied any hop.
func (s *chainSearch) applyChain(end int) bool {
	p := s.p
	moved := false
	seen := map[int]bool{}

	for node := end; !seen[node]; {
		seen[node] = true
		h := s.labels[node].hop
		if h.isChainStart() {
			return moved
		}
		sourceIsGone := h.hasSource() && !slices.Contains(p.planned[h.id], h.from)
		if sourceIsGone || !p.canPlace(h.id, h.to, h.from) {
			return moved
		}

		if !h.hasSource() { // the chain begins with the missing replica
			p.addReplica(h.id, h.to)
			return true
		}

		p.removeReplica(h.id, h.from)
		p.addReplica(h.id, h.to)
		moved = true
		node = h.from
	}
	return moved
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
