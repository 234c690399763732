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

	for b.moveOne() {
		// Every move makes the load more even, so the loop ends.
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
	tried := make([]bool, len(b.primaryCount))
	for n := range b.primaryCount {
		if b.isHeavier(n, heaviest) {
			heaviest = n
		}
	}

	// Try each node once, beginning with the lightest.
	for range b.primaryCount {
		to := noNode
		for n := range b.primaryCount {
			if !tried[n] && (to == noNode || b.isLighterWithOneMore(n, to)) {
				to = n
			}
		}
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

// searchStep records how the search reached a node: the node could hand partition over to taker.
type searchStep struct {
	reached   bool
	taker     int
	partition int
}

// takePrimary gives a node one more primary. A breadth-first search finds the nearest nodes
// that have enough primaries to give one away; the heaviest of them loses one. It returns false if there are none.
func (b *primaryBalancer) takePrimary(to int) bool {
	steps := make([]searchStep, len(b.primaryCount))
	steps[to].reached = true
	frontier := []int{to}

	for len(frontier) > 0 {
		var next []int
		best := noNode
		for _, n := range frontier {
			for _, p := range b.partitionsOf[n] {
				giver := b.primaryOf[p]
				if giver == noNode || steps[giver].reached {
					continue
				}

				steps[giver] = searchStep{reached: true, taker: n, partition: p}
				next = append(next, giver)
				if b.isMoreEven(giver, to) && (best == noNode || b.isHeavier(giver, best)) {
					best = giver
				}
			}
		}

		if best != noNode {
			// Walk back along the path, handing each partition to the previous node.
			for giver := best; giver != to; giver = steps[giver].taker {
				b.assign(steps[giver].partition, steps[giver].taker)
			}
			return true
		}
		frontier = next
	}
	return false
}
