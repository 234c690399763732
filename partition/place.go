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
// form one zone. Within these limits, replicas and primaries are proportional to the nodes'
// weights: the counts of two nodes of equal weight differ by at most one.
//
// newLineage returns a random lineage for each partition; Place draws again if it returns
// zero. The same nodes and lineages give the same placement. Place fails if the settings
// are invalid or if there are fewer nodes than the replication factor.
func Place(nodes []Node, s Settings, newLineage func() uint32) ([]Configuration, error) {
	if err := s.Validate(); err != nil {
		return nil, fmt.Errorf("place partitions: %w", err)
	}
	if len(nodes) < s.ReplicationFactor {
		return nil, fmt.Errorf("place partitions: replication factor %[2]d needs at least %[2]d nodes, there are %[1]d", len(nodes), s.ReplicationFactor)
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

// PlacementStatus says what the first placement waits for. It completes a sentence that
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

// placer chooses the nodes of the partitions, one partition after the other. It numbers the
// nodes and the zones.
//
// Each node has a quota of replicas, fixed in advance. While k partitions are left, the
// rest can be placed exactly if no node's quota exceeds k and no zone's quota exceeds
// k*zoneLimit. (These limits form a laminar family. If every remaining partition took 1/k
// of each quota, the limits would hold; so a solution in whole replicas exists too.) A
// partition must therefore take the nodes and zones that are at their limit. For the rest
// it takes the nodes that share the fewest partitions so far, which spreads the load of a
// failed node over all others.
type placer struct {
	nodes     []Node
	weights   []int
	zone      []int // the zone of each node
	zoneLimit int   // the maximum number of a partition's replicas in one zone
	factor    int   // the replicas of each partition
	total     int   // the number of partitions

	quota            []int   // the replicas that each node still gets
	zoneQuota        []int   // the sum of the quotas of each zone
	sharedPartitions [][]int // the number of partitions that two nodes share

	chosen   []int  // the nodes of the current partition
	isChosen []bool // whether each node is in chosen
	inZone   []int  // the replicas of the current partition in each zone
}

func newPlacer(nodes []Node, s Settings) *placer {
	p := &placer{nodes: slices.Clone(nodes), factor: s.ReplicationFactor, total: s.Partitions}
	slices.SortFunc(p.nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	n := len(p.nodes)
	p.weights = make([]int, n)
	p.zone = make([]int, n)
	p.quota = make([]int, n)
	p.isChosen = make([]bool, n)
	p.sharedPartitions = make([][]int, n)
	numbers := map[string]int{}
	var sizes []int
	for i, node := range p.nodes {
		p.weights[i] = node.Weight.thousandths()
		p.sharedPartitions[i] = make([]int, n)
		z, seen := numbers[node.Zone]
		if !seen {
			z = len(numbers)
			numbers[node.Zone] = z
			sizes = append(sizes, 0)
		}
		p.zone[i] = z
		sizes[z]++
	}
	p.zoneQuota = make([]int, len(sizes))
	p.inZone = make([]int, len(sizes))
	p.zoneLimit = smallestZoneLimit(sizes, p.factor)
	return p
}

// smallestZoneLimit returns the smallest limit of a partition's replicas in one zone that
// leaves room for all of them: 1 if there are enough zones.
func smallestZoneLimit(sizes []int, factor int) int {
	for limit := 1; ; limit++ {
		room := 0
		for _, size := range sizes {
			room += min(limit, size)
		}
		if room >= factor {
			return limit
		}
	}
}

func (p *placer) setQuotas() {
	p.quota = computeQuotas(p.weights, p.zone, p.zoneLimit, p.total, p.factor, nil)
	for i, q := range p.quota {
		p.zoneQuota[p.zone[i]] += q
	}
}

// placeNext chooses the nodes of the next partition. remaining is the number of partitions
// to place, including this one.
func (p *placer) placeNext(remaining int) []int {
	p.chosen = nil
	clear(p.isChosen)
	clear(p.inZone)
	for i, q := range p.quota {
		if q == remaining {
			p.choose(i)
		}
	}
	for z, q := range p.zoneQuota {
		for p.inZone[z] < q-p.zoneLimit*(remaining-1) {
			p.choose(p.leastShared(func(i int) bool { return p.zone[i] == z }))
		}
	}
	for len(p.chosen) < p.factor {
		p.choose(p.leastShared(func(i int) bool { return p.inZone[p.zone[i]] < p.zoneLimit }))
	}
	for _, i := range p.chosen {
		p.quota[i]--
		p.zoneQuota[p.zone[i]]--
		for _, j := range p.chosen {
			p.sharedPartitions[i][j]++
		}
	}
	return p.chosen
}

func (p *placer) choose(i int) {
	p.chosen = append(p.chosen, i)
	p.isChosen[i] = true
	p.inZone[p.zone[i]]++
}

// leastShared returns the allowed node that shares the fewest partitions with the nodes
// chosen so far. Among equals it returns the node with the highest quota.
func (p *placer) leastShared(allowed func(i int) bool) int {
	best := noNode
	bestScore := 0
	for i, q := range p.quota {
		if q == 0 || p.isChosen[i] || !allowed(i) {
			continue
		}
		score := 0
		for _, j := range p.chosen {
			score += p.sharedPartitions[i][j]
		}
		if best == noNode || score < bestScore || (score == bestScore && q > p.quota[best]) {
			best = i
			bestScore = score
		}
	}
	return best
}

// computeQuotas distributes total*factor replicas over the nodes, one by one. Each replica
// goes to the node that then has the fewest for its weight. A node gets at most one replica
// of each partition, a zone at most zoneLimit. Among equals, a node that has more replicas
// now than its quota comes first, so that it keeps them. If the limits leave too little
// room, the quotas add up to less.
func computeQuotas(weights, zone []int, zoneLimit, total, factor int, current []int) []int {
	d := &quotaHeap{weights: weights, current: current, quota: make([]int, len(weights))}
	zones := 0
	for _, z := range zone {
		zones = max(zones, z+1)
	}
	inZone := make([]int, zones)
	for i := range weights {
		d.queue = append(d.queue, i)
	}
	heap.Init(d)
	for assigned := 0; assigned < total*factor && len(d.queue) > 0; {
		best := d.queue[0]
		if d.quota[best] == total || inZone[zone[best]] == total*zoneLimit {
			heap.Pop(d)
			continue
		}
		d.quota[best]++
		inZone[zone[best]]++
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
