package partition

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// An avoided node gets a replica only if a partition lacks one and no other node can take
// it.
func TestAvoidedNodeGetsOnlyMissingReplicas(t *testing.T) {
	t.Parallel()
	avoid := PlanOptions{ShouldAvoid: func(id NodeID) bool { return id == "n04" }}

	for name, c := range map[string]struct {
		zones []string
		on    []NodeID
		n03   Membership
		to    NodeID
	}{
		"uneven":                   {[]string{"", "", "", ""}, []NodeID{"n01", "n02", "n03"}, Active, ""},
		"a zone has too many":      {[]string{"a", "b", "b", "c"}, []NodeID{"n01", "n02", "n03"}, Active, ""},
		"a node drains":            {[]string{"", "", "", ""}, []NodeID{"n01", "n02", "n03"}, Draining, ""},
		"a replica is missing":     {[]string{"", "", "", ""}, []NodeID{"n01", "n02"}, Replaced, "n04"},
		"another node can take it": {[]string{"", "", "", "", ""}, []NodeID{"n01", "n02"}, Replaced, "n05"},
	} {
		m := placedMap(t, nodesIn(c.zones...), settings(3, 3))
		m.Nodes[2].Membership = c.n03
		for id := range m.Partitions {
			placeOn(m, ID(id), c.on...)
		}

		moves := Plan(m, avoid)
		if want := 3; (c.to != "" && len(moves) != want) || (c.to == "" && len(moves) > 0) {
			t.Errorf("%s: got %v, want a replica of each partition on %q", name, moves, c.to)
		}
		for _, v := range moves {
			if v.To != c.to {
				t.Errorf("%s: got %v, want the replica on %q", name, v, c.to)
			}
		}
	}
}

// Six nodes share eight replicas, so two of them have a higher quota. It goes to nodes that
// can take the missing replicas, and no other replica moves.
func TestMissingReplicasDecideAmongEqualNodes(t *testing.T) {
	t.Parallel()
	m := placeMap(t, nodesIn("", "", "", "", "", ""), settings(2, 4))
	placeOn(m, 0, "n01", "n02")
	placeOn(m, 1, "n03", "n04", "n05", "n06")
	end, moved := applyPlans(t, m)
	if moved != 2 {
		t.Errorf("got %d moves, want 2", moved)
	}
	checkBalanced(t, end)
}

// If the only other node of a zone is full, a partition gets a second replica in another
// zone. That replica moves back when the node has free space.
func TestMissingReplicaMayExceedZoneLimit(t *testing.T) {
	t.Parallel()
	m := placeMap(t, nodesIn("a", "a", "b", "b", "c", "c"), settings(12, 3))
	for i := range m.Partitions {
		c := &m.Partitions[i]
		c.Replicas = slices.DeleteFunc(c.Replicas, func(r Replica) bool { return r.Node == "n01" })
		c.Primary = c.Replicas[0].Node
	}
	m.Nodes[0].Membership = Replaced

	full := PlanOptions{IsFull: func(id NodeID) bool { return id == "n02" }}
	m = applyPlansInSteps(t, m, full)
	for _, c := range m.Partitions {
		if len(c.Replicas) != 3 {
			t.Errorf("%v has %d replicas, want 3", c.ID, len(c.Replicas))
		}
	}

	end, _ := applyPlans(t, m)
	checkBalanced(t, end)
}

// A partition lacks a replica, and has too many in the only zone with free space. It keeps those, and gets another one.
func TestMissingReplicaIsAddedToZoneAboveLimit(t *testing.T) {
	t.Parallel()
	m := placeMap(t, nodesIn("a", "a", "a", "a"), settings(1, 4))
	m.Partitions[0].Replicas = m.Partitions[0].Replicas[:3]
	m.Partitions[0].Primary = m.Partitions[0].Replicas[0].Node
	last := m.Nodes[3].ID
	m.Nodes = nodesIn("a", "a", "a", "a", "b", "b")

	moves := Plan(m, PlanOptions{IsFull: func(id NodeID) bool { return id > last }})
	if len(moves) != 1 {
		t.Fatalf("got the moves %v, want 1", moves)
	}
	if v := moves[0]; v.From != "" || v.To != last {
		t.Errorf("got a move from %q to %q, want only another replica on %s", v.From, v.To, last)
	}
}

// While some nodes stay full, successive plans come to an end. No partition then lacks a
// replica that a node with free space could take.
func TestPlansWithFullNodesConverge(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 4).Draw(t, "factor")
		zones := rapid.IntRange(1, 4).Draw(t, "zones")
		names := make([]string, rapid.IntRange(factor, 9).Draw(t, "nodes"))
		for i := range names {
			names[i] = string(rune('a' + i%zones))
		}
		m := placeMap(t, nodesIn(names...), settings(rapid.IntRange(1, 40).Draw(t, "partitions"), factor))
		m = randomChanges(t, m, zones)

		full := map[NodeID]bool{}
		for range rapid.IntRange(0, 4).Draw(t, "full") {
			full[m.Nodes[rapid.IntRange(0, len(m.Nodes)-1).Draw(t, "is full")].ID] = true
		}

		m = applyPlansInSteps(t, promoteLearners(m), PlanOptions{IsFull: func(id NodeID) bool { return full[id] }})
		for i := range m.Partitions {
			c := &m.Partitions[i]
			for _, n := range m.Nodes {
				if len(c.Replicas) < factor && n.Membership == Active && !full[n.ID] && !c.Contains(n.ID) {
					t.Errorf("%v has %d replicas, want %d: %s has free space", c.ID, len(c.Replicas), factor, n.ID)
				}
			}
		}
	})
}

// applyPlansInSteps plans and applies the first few moves, as the coordinators do, until a
// plan is empty.
func applyPlansInSteps(t rapid.TB, m *Map, o PlanOptions) *Map {
	t.Helper()
	for range 300 {
		moves := Plan(m, o)
		if len(moves) == 0 {
			return m
		}
		checkNoMoveWeakens(t, m, moves)

		first := map[ID]bool{} // partitions with a move in this step
		moves = slices.DeleteFunc(moves, func(v Move) bool {
			again := first[v.Partition]
			first[v.Partition] = true
			return again
		})
		m = applyMoves(t, m, moves[:min(len(moves), 3)])
	}
	t.Fatalf("300 plans did not balance the map; the next one is %v", Plan(m, o))
	return nil
}

// placeOn places a partition on the nodes. The first node is its primary.
func placeOn(m *Map, id ID, nodes ...NodeID) {
	c := &m.Partitions[id]
	c.Primary = nodes[0]
	c.Replicas = nil
	for _, name := range nodes {
		n, _ := m.Node(name)
		c.Replicas = append(c.Replicas, Replica{Node: name, Store: n.Store})
	}
	slices.SortFunc(c.Replicas, compareReplicas)
}

// If the replicas do not divide evenly, any node may have one more. A plan must not move
// that replica.
func TestPlanKeepsBalancedPlacement(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", "", ""), settings(3, 2))
	placeOn(m, 0, "n03", "n04")
	placeOn(m, 1, "n01", "n03")
	placeOn(m, 2, "n02", "n04")
	if moves := Plan(m, PlanOptions{}); len(moves) > 0 {
		t.Errorf("got %v for a balanced map, want no moves", moves)
	}

	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 3).Draw(t, "factor")
		nodes := nodesIn(make([]string, rapid.IntRange(factor, 7).Draw(t, "nodes"))...)
		m := placeMap(t, nodes, settings(rapid.IntRange(1, 30).Draw(t, "partitions"), factor))

		names := rapid.Permutation(m.Nodes).Draw(t, "names")
		renamed := placeMap(t, nodes, m.Settings)
		for id := range m.Partitions {
			c := &m.Partitions[id]
			list := []NodeID{names[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == c.Primary })].ID}
			for _, r := range c.Replicas {
				if r.Node != c.Primary {
					list = append(list, names[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == r.Node })].ID)
				}
			}
			placeOn(renamed, ID(id), list...)
		}

		if moves := Plan(renamed, PlanOptions{}); len(moves) > 0 {
			t.Fatalf("got %v for a balanced map with renamed nodes, want no moves", moves)
		}
	})
}

// A plan does not touch a partition that is moving or that waits for an operator, even if
// its node is draining.
func TestPlanSkipsPinnedPartitions(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]func(m *Map, c *Configuration){
		"without a primary": func(_ *Map, c *Configuration) { c.Primary = "" },
		"without a replica": func(_ *Map, c *Configuration) {
			c.Learners = c.Replicas
			c.Unavailable = slices.Clone(c.Replicas[:1])
			c.Primary = ""
			c.Replicas = nil
		},
		"moving": func(m *Map, c *Configuration) {
			m.Moves = []Move{{Partition: c.ID, From: "n02", To: "n04", StartVersion: 1}}
		},
	} {
		m := placedMap(t, nodesIn("", "", "", ""), settings(4, 3))
		for id := range m.Partitions {
			placeOn(m, ID(id), "n01", "n02", "n03")
		}
		m.Nodes[0].Membership = Draining
		wait(m, &m.Partitions[2])

		moves := Plan(m, PlanOptions{})
		if len(moves) == 0 {
			t.Errorf("%s: got no moves, want the other partitions to leave the draining node", name)
		}
		for _, v := range moves {
			if v.Partition == 2 {
				t.Errorf("%s: planned %v, want partition 2 left alone", name, v)
			}
		}
	}
}

// A plan removes a learner before an in-sync replica, and moves a secondary before a
// primary.
func TestPlanPrefersLearnersAndSecondaries(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", "", ""), settings(1, 3))
	for _, learner := range []NodeID{"n01", "n02", "n03", "n04"} {
		var inSync []NodeID
		for i := range m.Nodes {
			if m.Nodes[i].ID != learner {
				inSync = append(inSync, m.Nodes[i].ID)
			}
		}
		placeOn(m, 0, inSync...)
		n, _ := m.Node(learner)
		m.Partitions[0].Learners = []Replica{{Node: learner, Store: n.Store}}

		moves := Plan(m, PlanOptions{})
		if len(moves) != 1 {
			t.Fatalf("learner on %s: got the moves %v, want 1", learner, moves)
		}
		if v := moves[0]; v.From != learner || v.To != "" {
			t.Errorf("got a move from %q to %q, want the learner on %s removed", v.From, v.To, learner)
		}
	}

	m = placedMap(t, nodesIn("", "", "", ""), settings(12, 3))
	primaries := []NodeID{"n01", "n02", "n03"}
	for id := range m.Partitions { // each node is primary of the partitions that a search finds first
		p := primaries[id*3/12]
		placeOn(m, ID(id), append([]NodeID{p}, slices.DeleteFunc(slices.Clone(primaries), func(n NodeID) bool { return n == p })...)...)
	}
	moves := Plan(m, PlanOptions{})
	if len(moves) != 9 {
		t.Fatalf("got %d moves to the empty node, want 9: %v", len(moves), moves)
	}
	for _, v := range moves {
		if m.Partitions[v.Partition].Primary == v.From {
			t.Errorf("%v moves a primary, want a secondary", v)
		}
	}
}

// A later label can move the replica that an earlier label of the chain relies on. The
// chain then stops, and the hops applied so far must leave a valid plan.
func TestChainStopsAtImpossibleHop(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		const nodes = 4
		var list []Node
		for n := range nodes {
			list = append(list, Node{ID: NodeID('a' + rune(n)), Membership: Active, Store: StoreID(n + 1), Weight: 1})
		}
		m := placeMap(t, list, Settings{Partitions: 4, ReplicationFactor: 2, MinInSync: 1, ExpectNodes: nodes})
		p := newPlan(m, PlanOptions{})

		s := &chainSearch{p: p, labels: make([]label, nodes)}
		for n := range nodes {
			h := hop{id: ID(rapid.IntRange(0, 3).Draw(t, "partition")), from: rapid.IntRange(-1, nodes-1).Draw(t, "from"), to: n}
			s.labels[n] = label{hop: h, reached: true}
		}

		s.applyChain(rapid.IntRange(0, nodes-1).Draw(t, "end"))
		for id, set := range p.planned {
			slices.Sort(set)
			if len(slices.Compact(slices.Clone(set))) != len(set) || len(set) < 2 {
				t.Fatalf("partition %d is on %v, want at least 2 different nodes", id, set)
			}
			for n, on := range p.hosted {
				if slices.Contains(on, ID(id)) != slices.Contains(set, n) {
					t.Fatalf("partition %d is on %v, but node %d hosts %v", id, set, n, on)
				}
			}
		}
	})
}
