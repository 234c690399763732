package partition

import (
	"cmp"
	"container/heap"
	"fmt"
	"slices"
	"strings"
)

// Place computes the first placement: every partition gets epoch 1, as many replicas as the
// replication factor, and one of them as its primary.
//
// No two replicas of a partition are on the same node. They are in different zones if there
// are enough zones; otherwise the zones share the replicas evenly. Nodes without a zone
// form one zone. As far as the zones allow, the same holds for machines. Within these limits,
// replicas and primaries are proportional to the nodes' weights: the counts of two nodes of
// equal weight differ by at most one.
//
// newLineage returns a random lineage for each partition; Place draws again if it returns
// zero. The same nodes and lineages give the same placement. Place fails if the settings
// are invalid or if there are fewer nodes than the replication factor.
func Place(nodes []Node, s Settings, newLineage func() uint32) ([]Configuration, error) {
	if err := s.Validate(); err != nil {
		return nil, fmt.Errorf("place partitions: %w", err)
	}
	if len(nodes) < s.ReplicationFactor {
		return nil, fmt.Errorf("place partitions: replication factor %[2]d needs at least %[2]d nodes, there are %[1]d",
			len(nodes), s.ReplicationFactor)
	}

	p := newPlacer(nodes, s)
	p.setQuotas()
	sets := make([][]int, s.Partitions)
	for i := range sets {
		sets[i] = p.placeNext(s.Partitions - i)
	}
	primaries := choosePrimaries(sets, p.weights, nil)

	out := make([]Configuration, s.Partitions)
	for i, set := range sets {
		c := Configuration{ID: ID(i), Epoch: 1, Primary: p.nodes[primaries[i]].ID, MinInSync: s.MinInSync}
		for c.Lineage == 0 {
			c.Lineage = newLineage()
		}
		for _, n := range set {
			c.Replicas = append(c.Replicas, Replica{Node: p.nodes[n].ID, Store: p.nodes[n].Store})
		}
		slices.SortFunc(c.Replicas, compareReplicas)
		out[i] = c
	}
	return out, nil
}

// PlacementStatus describes what the first placement is waiting for. It completes a sentence that
// starts with "the cluster" or "the first placement". silent lists the nodes from which the
// coordinators receive no heartbeats.
func (m *Map) PlacementStatus(silent []NodeID) string {
	var silentNodes []string
	for i := range m.Nodes {
		if id := m.Nodes[i].ID; slices.Contains(silent, id) {
			silentNodes = append(silentNodes, string(id))
		}
	}

	switch {
	case len(m.Nodes) < m.Settings.ExpectNodes:
		return fmt.Sprintf("waits for %d nodes, has %d", m.Settings.ExpectNodes, len(m.Nodes))
	case len(m.Nodes)-len(silentNodes) < m.Settings.ExpectNodes:
		return fmt.Sprintf("waits for %d live nodes, has %d: the leading coordinator receives no heartbeats from %s",
			m.Settings.ExpectNodes, len(m.Nodes)-len(silentNodes), strings.Join(silentNodes, ", "))
	}
	return "has all nodes: the partitions are being placed"
}

// placer chooses the nodes for one partition after the other. It refers to nodes by their
// index in nodes.
//
// Each node has a quota of replicas, fixed in advance. While k partitions are left, the
// rest can be placed exactly if no node's quota exceeds k and no domain's quota exceeds
// k times its limit. (These limits form a laminar family. If every remaining partition took 1/k
// of each quota, the limits would hold; so a solution in whole replicas exists too.) A
// partition must therefore take the nodes and domains that are at their limit. For the rest
// it takes the nodes that share the fewest partitions so far, which spreads the load of a
// failed node over all others.
type placer struct {
	nodes   []Node
	weights []int
	spread  spread
	factor  int // the replicas of each partition
	total   int // the number of partitions

	quota            []int   // the number of replicas still to be placed on each node
	domainQuota      [][]int // the sum of the quotas of each domain, by level
	sharedPartitions [][]int // the number of partitions that two nodes share

	chosen   []int  // the nodes of the current partition
	isChosen []bool // whether each node is in chosen
}

func newPlacer(nodes []Node, s Settings) *placer {
	p := &placer{nodes: slices.Clone(nodes), factor: s.ReplicationFactor, total: s.Partitions}
	slices.SortFunc(p.nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })

	n := len(p.nodes)
	p.weights = make([]int, n)
	p.quota = make([]int, n)
	p.isChosen = make([]bool, n)
	p.sharedPartitions = make([][]int, n)

	numbered := make([]*Node, n)
	for i := range p.nodes {
		numbered[i] = &p.nodes[i]
		p.weights[i] = p.nodes[i].Weight.thousandths()
		p.sharedPartitions[i] = make([]int, n)
	}

	p.spread = newSpread(numbered, p.factor)
	return p
}

func (p *placer) setQuotas() {
	p.quota = computeQuotas(p.weights, p.spread, p.total, p.factor, nil)
	p.domainQuota = p.spread.newCounts()
	for i, q := range p.quota {
		p.spread.add(p.domainQuota, i, q)
	}
}

// placeNext chooses the nodes of the next partition. remaining is the number of partitions
// to place, including this one.
func (p *placer) placeNext(remaining int) []int {
	p.chosen = nil
	clear(p.isChosen)

	// Take the nodes that must be in every remaining partition to use up their quota.
	for i, q := range p.quota {
		if q == remaining {
			p.choose(i)
		}
	}

	// Do the same for domains. Machines come first, because their replicas count towards their zones too.
	for depth, l := range slices.Backward(p.spread) {
		for domain, q := range p.domainQuota[depth] {
			for l.count(p.chosen, domain) < q-l.limit*(remaining-1) {
				p.choose(p.leastShared(func(i int) bool { return l.domain[i] == domain }))
			}
		}
	}

	// The remaining replicas can go anywhere.
	for len(p.chosen) < p.factor {
		p.choose(p.leastShared(func(int) bool { return true }))
	}

	for _, i := range p.chosen {
		p.quota[i]--
		p.spread.add(p.domainQuota, i, -1)
		for _, j := range p.chosen {
			p.sharedPartitions[i][j]++
		}
	}
	return p.chosen
}

func (p *placer) choose(i int) {
	p.chosen = append(p.chosen, i)
	p.isChosen[i] = true
}

// leastShared returns the allowed node within the limits that shares the fewest partitions with
// the nodes chosen so far. Among equals it returns the node with the highest quota.
func (p *placer) leastShared(allowed func(i int) bool) int {
	best := noNode
	bestScore := 0
	for i, q := range p.quota {
		isCandidate := q != 0 && !p.isChosen[i] && allowed(i)
		if !isCandidate || !p.spread.allows(p.chosen, i, noNode) {
			continue
		}

		score := 0
		for _, j := range p.chosen {
			score += p.sharedPartitions[i][j]
		}
		isBetter := best == noNode || cmp.Or(cmp.Compare(score, bestScore), cmp.Compare(p.quota[best], q)) < 0
		if isBetter {
			best = i
			bestScore = score
		}
	}
	return best
}

// computeQuotas distributes total*factor replicas over the nodes, one by one. Each replica
// goes to the node that would end up with the fewest relative to its weight. A node receives
// at most one replica of each partition, and a domain at most its limit. Ties favour a node that
// currently holds more than its quota, so that it can keep its replicas. If the limits leave
// too little room, the quotas add up to less than total*factor.
func computeQuotas(weights []int, s spread, total, factor int, current []int) []int {
	d := &quotaHeap{weights: weights, current: current, quota: make([]int, len(weights))}
	inDomain := s.newCounts()
	for i := range weights {
		d.queue = append(d.queue, i)
	}
	heap.Init(d)

	for assigned := 0; assigned < total*factor && len(d.queue) > 0; {
		best := d.queue[0]
		if d.quota[best] == total || s.isSaturated(inDomain, best, total) {
			heap.Pop(d)
			continue
		}

		d.quota[best]++
		s.add(inDomain, best, 1)
		assigned++
		heap.Fix(d, 0)
	}
	return d.quota
}

// quotaHeap is a heap of the nodes that may still get replicas.
type quotaHeap struct {
	weights, current, quota []int
	queue                   []int
}

func (d *quotaHeap) Len() int      { return len(d.queue) }
func (d *quotaHeap) Swap(i, j int) { d.queue[i], d.queue[j] = d.queue[j], d.queue[i] }
func (d *quotaHeap) Push(x any)    { d.queue = append(d.queue, x.(int)) }

func (d *quotaHeap) Pop() any {
	last := d.queue[len(d.queue)-1]
	d.queue = d.queue[:len(d.queue)-1]
	return last
}

// Less compares (quota+1)/weight without dividing.
func (d *quotaHeap) Less(i, j int) bool {
	a, b := d.queue[i], d.queue[j]
	if x, y := (d.quota[a]+1)*d.weights[b], (d.quota[b]+1)*d.weights[a]; x != y {
		return x < y
	}
	if d.current != nil {
		if x, y := d.current[a] > d.quota[a], d.current[b] > d.quota[b]; x != y {
			return x
		}
	}
	return a < b
}
