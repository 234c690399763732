package partition

import (
	"fmt"
	"slices"
)

// relieveNodes returns transfers of the primary role away from full and unreachable nodes. Among the intact in-sync
// replicas on nodes without the same problem, the role goes to the one whose node leads the fewest partitions.
func (p *plan) relieveNodes() []Move {
	if !slices.Contains(p.full, true) && !slices.Contains(p.unreachable, true) {
		return nil
	}

	var out []Move
	primaryCounts := p.m.PrimaryCounts()
	for i := range p.m.Partitions {
		c := &p.m.Partitions[i]
		from, known := p.index[c.Primary]
		needsRelief := known && (p.full[from] || p.unreachable[from])
		if !needsRelief || p.pinned[i] {
			continue
		}

		best := NodeID("")
		for _, r := range c.Replicas {
			n, known := p.index[r.Node]
			if !known || !p.mayLead[n] || p.isCorrupt(c.ID, r.Node) {
				continue
			}
			if p.unreachable[n] && !p.full[from] { // an unreachable primary is an improvement only over a full one
				continue
			}
			if best == "" || primaryCounts[r.Node] < primaryCounts[best] {
				best = r.Node
			}
		}
		if best == "" {
			continue
		}

		reason := fmt.Sprintf("not all nodes reach %s", c.Primary)
		if p.full[from] {
			reason = fmt.Sprintf("the disk of %s is full", c.Primary)
		}
		primaryCounts[best]++
		out = append(out, Move{Partition: c.ID, Primary: best, Reason: reason})
	}
	return out
}

// balancePrimaries returns the transfers of the primary role that balance the primaries, as
// few as possible. It returns none while a partition moves or has a learner, or while an
// active node cannot take replicas: the next plan would undo them.
func (p *plan) balancePrimaries() []Move {
	if !p.allMayLead || len(p.m.Moves) > 0 {
		return nil
	}

	sets := make([][]int, len(p.planned))
	current := make([]int, len(p.planned))
	for i := range p.m.Partitions {
		c := &p.m.Partitions[i]
		current[i] = noNode
		if p.pinned[i] {
			continue
		}

		for _, r := range c.Replicas {
			n, active := p.index[r.Node]
			if !active || len(c.Learners) > 0 {
				return nil
			}
			if r.Node == c.Primary {
				current[i] = n
			} else if p.isCorrupt(c.ID, r.Node) {
				continue
			}
			sets[i] = append(sets[i], n)
		}
	}

	chosen := choosePrimaries(sets, p.weights, current)
	var out []Move
	for _, i := range p.orderHandovers(current, chosen) {
		out = append(out, Move{
			Partition: ID(i),
			Primary:   p.nodes[chosen[i]].ID,
			Reason:    fmt.Sprintf("%s has more than its share of primaries", p.nodes[current[i]].ID),
		})
	}
	return out
}

// orderHandovers sorts the partitions whose primary changes so that every prefix of the
// list makes the primaries more even. In another order, the next plan could undo a prefix,
// and plans would never end. Transfers that do not reduce a difference come last.
func (p *plan) orderHandovers(current, chosen []int) []int {
	primaries := make([]int, len(p.nodes))
	var changes, first, later []int
	for i, n := range current {
		if n != noNode {
			primaries[n]++
		}
		if n != chosen[i] {
			changes = append(changes, i)
		}
	}

	// gap measures how much more loaded a partition's current primary is than its chosen one.
	gap := func(i int) int {
		from, to := current[i], chosen[i]
		return primaries[from]*p.weights[to] - primaries[to]*p.weights[from]
	}
	order := make(map[int]int, len(changes))
	for _, i := range changes {
		order[i] = gap(i)
	}
	slices.SortStableFunc(changes, func(a, b int) int { return order[b] - order[a] })

	for _, i := range changes {
		if gap(i) <= 0 {
			later = append(later, i)
			continue
		}
		primaries[current[i]]--
		primaries[chosen[i]]++
		first = append(first, i)
	}
	return append(first, later...)
}

// choosePrimaries chooses a node of each set so that the counts of two nodes of equal
// weight differ by at most one, as far as the sets allow. An empty set gets noNode. If current
// is not nil, it is the initial choice.
//
// Sets without a choice get their lightest node. Then the lightest nodes take over
// primaries from the heaviest, directly or through a chain of nodes, until no chain helps.
// These are the augmenting paths of a maximum flow.
func choosePrimaries(sets [][]int, weights, current []int) []int {
	b := &primaryBalancer{
		sets:         sets,
		weights:      weights,
		primaryOf:    make([]int, len(sets)),
		primaryCount: make([]int, len(weights)),
		partitionsOf: make([][]int, len(weights)),
	}
	for i, set := range sets {
		b.primaryOf[i] = noNode
		for _, n := range set {
			b.partitionsOf[n] = append(b.partitionsOf[n], i)
		}
		if len(set) > 0 && current != nil && current[i] != noNode {
			b.assign(i, current[i])
		}
	}

	for i, set := range sets {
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

	for b.moveOne() {
	}
	return b.primaryOf
}

// primaryBalancer is the state of choosePrimaries. A set is a partition.
type primaryBalancer struct {
	sets         [][]int
	weights      []int
	primaryOf    []int   // the node chosen for each set
	primaryCount []int   // how often each node is chosen
	partitionsOf [][]int // the sets that contain each node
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

// searchStep records how the search reached a node: from which node, and through which
// partition. fromNode is one more than the node's number. Zero means that the search has not
// reached the node.
type searchStep struct{ fromNode, partition int }

// takePrimary gives a node one more primary. A breadth-first search finds the nearest nodes
// that have enough primaries to give one away; the heaviest of them loses one.
func (b *primaryBalancer) takePrimary(to int) bool {
	reached := make([]searchStep, len(b.primaryCount))
	level := []int{to}
	reached[to].fromNode = to + 1

	for len(level) > 0 {
		var next []int
		best := noNode
		for _, n := range level {
			for _, p := range b.partitionsOf[n] {
				giver := b.primaryOf[p]
				if giver == noNode || reached[giver].fromNode != 0 {
					continue
				}

				reached[giver] = searchStep{partition: p, fromNode: n + 1}
				next = append(next, giver)
				if b.isMoreEven(giver, to) && (best == noNode || b.isHeavier(giver, best)) {
					best = giver
				}
			}
		}

		if best != noNode {
			// Walk back along the path, handing each partition to the previous node.
			for from := best; from != to; from = reached[from].fromNode - 1 {
				b.assign(reached[from].partition, reached[from].fromNode-1)
			}
			return true
		}
		level = next
	}
	return false
}
