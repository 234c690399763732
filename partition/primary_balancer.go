package partition

// choosePrimaries chooses the primary of each partition from its set of candidate nodes. The counts of two nodes of
// equal weight differ by at most one, as far as the sets allow. An empty set gets noNode. If current
// is not nil, it is the initial choice. Nodes are indexes into weights, and partitions are indexes into sets.
//
// A node is lighter than another if it leads fewer partitions relative to its weight. A partition without an initial
// choice starts with its lightest candidate. Then the lightest nodes take over primaries from the heaviest, directly
// or through a chain of nodes, until no chain helps. These chains are the augmenting paths of a maximum flow.
func choosePrimaries(sets [][]int, weights, current []int) []int {
	b := &primaryBalancer{
		sets:         sets,
		weights:      weights,
		primaryOf:    make([]int, len(sets)),
		primaryCount: make([]int, len(weights)),
		partitionsOf: make([][]int, len(weights)),
	}
	b.loadSets(current)
	b.assignRemaining()

	// Every move makes the load more even, so the loop ends.
	for hasMoved := true; hasMoved; {
		hasMoved = b.moveOne()
	}
	return b.primaryOf
}

// primaryBalancer is the state of choosePrimaries.
type primaryBalancer struct {
	sets         [][]int // the candidate nodes of each partition
	weights      []int   // the weight of each node
	primaryOf    []int   // the node chosen for each partition, or noNode
	primaryCount []int   // the number of partitions for which each node is chosen
	partitionsOf [][]int // the partitions for which each node is a candidate
}

// loadSets indexes the partitions by their candidates, and assigns the current primaries. current may be nil.
func (b *primaryBalancer) loadSets(current []int) {
	for i, set := range b.sets {
		b.primaryOf[i] = noNode
		for _, n := range set {
			b.partitionsOf[n] = append(b.partitionsOf[n], i)
		}
		if len(set) > 0 && current != nil && current[i] != noNode {
			b.assign(i, current[i])
		}
	}
}

// assignRemaining gives each partition without a primary its lightest candidate.
func (b *primaryBalancer) assignRemaining() {
	for i, set := range b.sets {
		if len(set) == 0 || b.primaryOf[i] != noNode {
			continue
		}
		best := set[0]
		for _, n := range set[1:] {
			if b.isLighterWithOneMore(n, best) {
				best = n
			}
		}
		b.assign(i, best)
	}
}

// assign makes a node the primary of a partition.
func (b *primaryBalancer) assign(partition, node int) {
	if from := b.primaryOf[partition]; from != noNode {
		b.primaryCount[from]--
	}
	b.primaryOf[partition] = node
	b.primaryCount[node]++
}

// isLighterWithOneMore reports whether x would lead fewer partitions than y, relative to their
// weights, if each of them received one more.
func (b *primaryBalancer) isLighterWithOneMore(x, y int) bool {
	return (b.primaryCount[x]+1)*b.weights[y] < (b.primaryCount[y]+1)*b.weights[x]
}

// isMoreEven reports whether moving one primary between the two nodes makes their load more
// even.
func (b *primaryBalancer) isMoreEven(from, to int) bool {
	return (b.primaryCount[to]+1)*b.weights[from] < b.primaryCount[from]*b.weights[to]
}

// isHeavier reports whether x leads more partitions than y, relative to their weights.
func (b *primaryBalancer) isHeavier(x, y int) bool {
	return b.primaryCount[x]*b.weights[y] > b.primaryCount[y]*b.weights[x]
}

// moveOne moves one primary to the lightest node that can take one. It returns false if no
// such move makes the load more even.
func (b *primaryBalancer) moveOne() bool {
	heaviest := 0
	for n := range b.primaryCount {
		if b.isHeavier(n, heaviest) {
			heaviest = n
		}
	}

	// Try each node once, beginning with the lightest.
	tried := make([]bool, len(b.primaryCount))
	for range b.primaryCount {
		to := b.lightestUntried(tried)
		if !b.isMoreEven(heaviest, to) {
			return false // the remaining nodes are heavier still
		}

		if b.takePrimary(to) {
			return true
		}
		tried[to] = true
	}
	return false
}

// lightestUntried returns the node that would be lightest with one more primary, among those not tried yet.
func (b *primaryBalancer) lightestUntried(tried []bool) int {
	best := noNode
	for n := range b.primaryCount {
		if !tried[n] && (best == noNode || b.isLighterWithOneMore(n, best)) {
			best = n
		}
	}
	return best
}

// searchStep records how the search reached a node: the node could hand partition over to taker.
type searchStep struct {
	reached   bool
	taker     int
	partition int
}

// takePrimary gives a node one more primary. A breadth-first search finds the nearest nodes
// that have enough primaries to give one away; the heaviest of them loses one. It returns false if there are none.
func (b *primaryBalancer) takePrimary(to int) bool {
	search := primarySearch{balancer: b, steps: make([]searchStep, len(b.primaryCount))}
	search.steps[to].reached = true

	for frontier := []int{to}; len(frontier) > 0; {
		frontier = search.expand(frontier)
		if giver := b.heaviestGiver(frontier, to); giver != noNode {
			search.handOver(giver, to)
			return true
		}
	}
	return false
}

// heaviestGiver returns the heaviest of the nodes that would even the load by losing a primary to a node, or noNode.
func (b *primaryBalancer) heaviestGiver(nodes []int, to int) int {
	best := noNode
	for _, n := range nodes {
		if b.isMoreEven(n, to) && (best == noNode || b.isHeavier(n, best)) {
			best = n
		}
	}
	return best
}

// primarySearch is the state of one search of takePrimary.
type primarySearch struct {
	balancer *primaryBalancer
	steps    []searchStep // indexed by node
}

// expand visits and returns the unreached nodes that could hand a partition over to a node of the frontier.
func (s *primarySearch) expand(frontier []int) (next []int) {
	for _, taker := range frontier {
		for _, p := range s.balancer.partitionsOf[taker] {
			giver := s.balancer.primaryOf[p]
			if giver != noNode && !s.steps[giver].reached {
				s.steps[giver] = searchStep{reached: true, taker: taker, partition: p}
				next = append(next, giver)
			}
		}
	}
	return next
}

// handOver walks back along the path between two nodes, and hands each partition on it to its taker.
func (s *primarySearch) handOver(from, to int) {
	for giver := from; giver != to; giver = s.steps[giver].taker {
		s.balancer.assign(s.steps[giver].partition, s.steps[giver].taker)
	}
}
