package partition

// fewestMoves returns the smallest number of moves that leads from a map to a balanced
// placement. It is the cost of a minimum-cost flow of replicas from partitions through
// zones to nodes. A node that has the partition now costs nothing; any other node costs one
// move.
func fewestMoves(m *Map) int {
	p := newPlan(m, PlanOptions{})
	g := &flow{}
	source := g.node()
	sink := g.node()

	nodes := make([]int, len(p.nodes))
	mandatory := 0
	for i := range p.nodes {
		nodes[i] = g.node()
		low, high := p.allowedRange(i)
		mandatory += low
		g.edge(nodes[i], sink, low, -mandatoryCost)
		g.edge(nodes[i], sink, high-low, 0)
	}

	for i := range p.current {
		from := g.node()
		g.edge(source, from, p.factor, 0)
		zones := map[int]int{}
		for n := range p.nodes {
			z, seen := zones[p.spread[0].domain[n]]
			if !seen {
				z = g.node()
				zones[p.spread[0].domain[n]] = z
				g.edge(from, z, p.spread[0].limit, 0)
			}
			g.edge(z, nodes[n], 1, p.moveCost(ID(i), n))
		}
	}

	return g.minimumCost(source, sink) + mandatoryCost*mandatory
}

// allowedRange returns how many replicas a node may have in a balanced placement. Without
// zones and weights, either of two numbers is balanced.
func (p *plan) allowedRange(node int) (low, high int) {
	for i := range p.nodes {
		if p.weights[i] != p.weights[0] || !p.spread.inSameDomains(i, 0) {
			return p.quota[node], p.quota[node]
		}
	}
	all := len(p.current) * p.factor
	low = all / len(p.nodes)
	if all%len(p.nodes) > 0 {
		return low, low + 1
	}
	return low, low
}

// mandatoryCost is the reward for a replica that a node must have. It outweighs all moves.
const mandatoryCost = 10_000

// flow is a flow network. Every edge is followed by its reverse edge.
type flow struct {
	out   [][]int // edges of each node
	edges []flowEdge
}

type flowEdge struct{ to, capacity, cost int }

func (g *flow) node() int {
	g.out = append(g.out, nil)
	return len(g.out) - 1
}

func (g *flow) edge(from, to, room, cost int) {
	g.out[from] = append(g.out[from], len(g.edges))
	g.out[to] = append(g.out[to], len(g.edges)+1)
	g.edges = append(g.edges, flowEdge{to, room, cost}, flowEdge{from, 0, -cost})
}

// minimumCost sends the maximum flow by successive shortest paths and returns its cost.
func (g *flow) minimumCost(source, sink int) (total int) {
	for {
		distance := make([]int, len(g.out))
		by := make([]int, len(g.out))
		for i := range distance {
			distance[i] = 1 << 30
			by[i] = -1
		}
		distance[source] = 0
		queue := []int{source}
		queued := map[int]bool{}

		for len(queue) > 0 {
			n := queue[0]
			queue = queue[1:]
			queued[n] = false
			for _, e := range g.out[n] {
				to := g.edges[e].to
				if d := distance[n] + g.edges[e].cost; g.edges[e].capacity > 0 && d < distance[to] {
					distance[to] = d
					by[to] = e
					if !queued[to] {
						queued[to] = true
						queue = append(queue, to)
					}
				}
			}
		}

		if by[sink] < 0 {
			return total
		}

		for n := sink; n != source; n = g.edges[by[n]^1].to {
			g.edges[by[n]].capacity--
			g.edges[by[n]^1].capacity++
		}
		total += distance[sink]
	}
}
