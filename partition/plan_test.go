package partition

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// placeMap returns a map after the first placement.
func placeMap(t rapid.TB, nodes []Node, s Settings) *Map {
	t.Helper()
	list, err := Place(nodes, s, fixedLineages())
	if err != nil {
		t.Fatal(err)
	}
	return &Map{Version: 1, ClusterID: "c", Application: "a", Settings: s, Nodes: nodes, Partitions: list}
}

// applyMoves applies moves as the coordinators do: it adds a replica before it removes one,
// and an outgoing primary hands over to its replacement. It fails if a step breaks an
// invariant.
func applyMoves(t rapid.TB, m *Map, moves []Move) *Map {
	t.Helper()
	next := *m
	next.Partitions = slices.Clone(m.Partitions)

	for _, v := range moves {
		c := &next.Partitions[v.Partition]
		if v.Primary != "" {
			if !c.InSync(v.Primary) {
				t.Fatalf("%v: the next primary is not in sync", v)
			}
			c.Primary = v.Primary
			continue
		}

		if v.To != "" {
			n, known := next.Node(v.To)
			if !known {
				t.Fatalf("%v: the node is not in the map", v)
			}
			if n.Membership != Active {
				t.Fatalf("%v: the node is %v, want it active", v, n.Membership)
			}
			if c.Contains(v.To) {
				t.Fatalf("%v: the node has a replica already: %+v", v, c)
			}
			c.Replicas = append(slices.Clone(c.Replicas), Replica{Node: v.To, Store: n.Store})
			slices.SortFunc(c.Replicas, compareReplicas)
		}

		if v.From != "" {
			if !c.Contains(v.From) {
				t.Fatalf("%v: the node has no replica", v)
			}
			isFrom := func(r Replica) bool { return r.Node == v.From }
			c.Replicas = slices.DeleteFunc(slices.Clone(c.Replicas), isFrom)
			c.Learners = slices.DeleteFunc(slices.Clone(c.Learners), isFrom)
			if c.Primary == v.From {
				c.Primary = c.Replicas[0].Node
				if v.To != "" {
					c.Primary = v.To
				}
			}
		}

		if len(c.Replicas) == 0 {
			t.Fatalf("%v: the partition has no replica left", v)
		}
	}

	if err := next.Validate(); err != nil {
		t.Fatal(err)
	}
	return &next
}

// applyPlans plans and applies all moves until a plan is empty. It returns the number of
// replicas that moved.
func applyPlans(t rapid.TB, m *Map) (*Map, int) {
	t.Helper()
	replicas := 0
	for rounds := 0; ; rounds++ {
		moves := Plan(m, PlanOptions{})
		if len(moves) == 0 {
			return m, replicas
		}

		for _, v := range moves {
			if v.Reason == "" {
				t.Fatalf("%v has no reason", v)
			}
			if v.To != "" {
				replicas++
			}
		}

		if rounds == 3 {
			t.Fatalf("the map is not balanced after 3 plans; the next one is %v", moves)
		}
		checkNoMoveWeakens(t, m, moves)
		m = applyMoves(t, m, moves)
	}
}

// checkBalanced fails if the placement is not balanced, as Plan defines it.
func checkBalanced(t rapid.TB, m *Map) {
	t.Helper()
	p := newPlan(m, PlanOptions{})
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if len(c.Replicas) != p.factor || len(c.Learners) > 0 {
			t.Errorf("%v has replicas %v and learners %v, want %d", c.ID, c.Replicas, c.Learners, p.factor)
		}
		for _, r := range c.Replicas {
			n, ok := p.index[r.Node]
			if !ok {
				t.Errorf("%v is on %s, which is not active", c.ID, r.Node)
				continue
			}
			if p.spread.countExceeded(p.planned[c.ID], n) > 0 {
				t.Errorf("%v has too many replicas in the zone or on the machine of %s: %v", c.ID, r.Node, c.Replicas)
			}
		}
	}

	primaries := m.PrimaryCounts()
	for a := range p.nodes {
		if p.replicaCount[a] != p.quota[a] {
			t.Errorf("%s has %d replicas, want %d", p.nodes[a].ID, p.replicaCount[a], p.quota[a])
		}
		for b := range p.nodes {
			if p.spread.inSameDomains(a, b) && p.weights[a] == p.weights[b] && p.replicaCount[a] > p.replicaCount[b]+1 {
				t.Errorf("%s has %d replicas, %s has %d", p.nodes[a].ID, p.replicaCount[a], p.nodes[b].ID, p.replicaCount[b])
			}
			if len(p.spread) == 1 && p.spread[0].limit == p.factor && p.weights[a] == p.weights[b] && primaries[p.nodes[a].ID] > primaries[p.nodes[b].ID]+1 {
				t.Errorf("%s has %d primaries, %s has %d", p.nodes[a].ID, primaries[p.nodes[a].ID], p.nodes[b].ID, primaries[p.nodes[b].ID])
			}
		}
	}
}

// randomChanges changes a placed map at random: nodes join, are drained, removed or
// replaced, and replicas are lost or become learners.
func randomChanges(t *rapid.T, m *Map, zones int) *Map {
	next := *m
	next.Nodes = slices.Clone(m.Nodes)
	next.Partitions = slices.Clone(m.Partitions)

	for i := range rapid.IntRange(0, 3).Draw(t, "joins") {
		n := Node{
			ID: NodeID(fmt.Sprintf("new%d", i)), Store: StoreID(1000 + i), IncarnationNumber: 1,
			Weight: 1, Zone: fmt.Sprintf("z%d", rapid.IntRange(0, zones-1).Draw(t, "zone")),
		}
		next.Nodes = append(next.Nodes, n)
	}
	slices.SortFunc(next.Nodes, func(a, b Node) int { return compareReplicas(Replica{Node: a.ID}, Replica{Node: b.ID}) })

	left := len(next.Nodes)
	for range rapid.IntRange(0, 3).Draw(t, "departures") {
		n := &next.Nodes[rapid.IntRange(0, len(next.Nodes)-1).Draw(t, "node")]
		if n.Membership == Active && left > m.Settings.ReplicationFactor {
			n.Membership = Membership(rapid.IntRange(1, 3).Draw(t, "membership"))
			left--
		}
	}

	for i := range next.Partitions {
		c := &next.Partitions[i]
		for _, r := range c.Replicas {
			n, _ := next.Node(r.Node)
			// A replaced node usually has no in-sync replicas.
			lost := rapid.IntRange(0, 9).Draw(t, "lost")
			if len(c.Replicas) == 1 || (n.Membership != Replaced && lost > 0) {
				continue
			}
			c.Replicas = slices.DeleteFunc(slices.Clone(c.Replicas), func(o Replica) bool { return o == r })
			if lost != 1 {
				c.Learners = append(slices.Clone(c.Learners), r)
				slices.SortFunc(c.Learners, compareReplicas)
			}
			if c.Primary == r.Node {
				c.Primary = c.Replicas[0].Node
			}
		}
	}
	return &next
}

// promoteLearners makes all learners on active nodes in-sync replicas.
func promoteLearners(m *Map) *Map {
	next := *m
	next.Partitions = slices.Clone(m.Partitions)
	for i := range next.Partitions {
		c := &next.Partitions[i]
		var left []Replica
		c.Replicas = slices.Clone(c.Replicas)
		for _, r := range c.Learners {
			if n, _ := next.Node(r.Node); n.Membership == Active {
				c.Replicas = append(c.Replicas, r)
			} else {
				left = append(left, r)
			}
		}
		c.Learners = left
		slices.SortFunc(c.Replicas, compareReplicas)
	}
	return &next
}

func TestPlansConvergeToBalance(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 4).Draw(t, "factor")
		zones := rapid.IntRange(1, 4).Draw(t, "zones")
		names := make([]string, rapid.IntRange(factor, 9).Draw(t, "nodes"))
		for i := range names {
			names[i] = fmt.Sprintf("z%d", i%zones)
		}
		nodes := nodesIn(names...)
		if rapid.Bool().Draw(t, "weighted") {
			for i := range nodes {
				nodes[i].Weight = Weight(rapid.IntRange(1, 3).Draw(t, "weight")) / 2
			}
		}

		s := settings(rapid.IntRange(1, 60).Draw(t, "partitions"), factor)
		m := promoteLearners(randomChanges(t, placeMap(t, nodes, s), zones))

		end, made := applyPlans(t, m)
		if exact := fewestMoves(m); made > exact+1 {
			t.Errorf("got %d moves, want at most one more than the minimum, %d", made, exact)
		}
		checkBalanced(t, end)
	})
}
