package partition

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// checkNoMoveWeakens completes the moves of a plan in their order, and checks the partition after each.
func checkNoMoveWeakens(t rapid.TB, m *Map, plan []Move) {
	t.Helper()
	byPartition := make([][]Move, len(m.Partitions))
	for _, v := range plan {
		byPartition[v.Partition] = append(byPartition[v.Partition], v)
	}

	for id, moves := range byPartition {
		start := m.Partitions[id].Nodes()
		goal := start
		for _, v := range moves {
			goal = v.ApplyTo(goal)
		}

		now := start
		for _, v := range moves {
			now = v.ApplyTo(now)
			if m.IsWeakened(start, now, goal) {
				t.Fatalf("%v weakens the partition: it is on %v, between %v and %v", v, now, start, goal)
			}
		}
	}
}

// ids splits a list of nodes at its spaces.
func ids(list string) (out []NodeID) {
	for id := range strings.FieldsSeq(list) {
		out = append(out, NodeID(id))
	}
	return out
}

// mapOfNames returns a map with one partition on the nodes in on. The names describe the nodes: "a1" is in zone a,
// and "a1x" is also on that zone's machine x.
func mapOfNames(t *testing.T, factor int, on, others string) *Map {
	t.Helper()
	var nodes []Node
	for i, id := range slices.Compact(slices.Sorted(slices.Values(ids(on + " " + others)))) {
		nodes = append(nodes, Node{
			ID: id, Store: StoreID(i + 1), IncarnationNumber: 1, Weight: 1, Zone: string(id[:1]), Machine: string(id[2:]),
		})
	}

	m := placedMap(t, nodes, settings(1, factor))
	placeOn(m, 0, ids(on)...)
	return m
}

func TestIsWeakened(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, start, now, goal string
		want                   bool
	}{
		{"a replica stays in its zone", "a1 b1 c1", "a2 b1 c1", "a2 b2 c1", false},
		{"the goal has fewer zones", "a1 b1 c1", "a1 a2 b1", "a1 a2 b2", false},
		{"the start has fewer zones", "a1 a2 b1", "a1 a2 b2", "a1 b2 c1", false},
		{"too few zones", "a1 b1 c1 c2", "a1 a2 c1 c2", "a1 a2 d1 e1", true},
		{"a crowded zone", "a1 b1 c1", "a1 a2 b1 c1", "a2 b1 c1 d1", true},
		{"another zone is crowded than at either end", "a1 a2 b1", "a1 b1 b2", "a1 a3 b2", true},
		{"too few machines", "a1x a2y a3z a4z", "a1x a5x a3z a4z", "a1x a5x a6v a7w", true},
		{"a crowded machine", "a1x a2y", "a1x a2y a3x", "a2y a3x a4z", true},
		{"one name in two zones is two machines", "a1x b1y", "a1x b2x", "a2y b2x", false},
		{"nodes without a machine share none", "a1 a2x", "a1 a3", "a3 a4x", false},
	} {
		m := mapOfNames(t, 1, test.start, test.now+" "+test.goal)
		if got := m.IsWeakened(ids(test.start), ids(test.now), ids(test.goal)); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}

func TestMovesOfOnePartition(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name                           string
		factor                         int
		on, others, draining, replaced string
		down, corrupt                  NodeID
		want                           string
	}{
		{
			name: "replicas stay in their zones", factor: 2, on: "a1 b1", others: "b2 c1", draining: "a1 b1",
			want: "a1>c1 b1>b2",
		},
		{
			name: "replicas stay on their machines", factor: 2, on: "a1x a2y", others: "a3y a4x", draining: "a1x a2y",
			want: "a1x>a4x a2y>a3y",
		},
		{
			name: "a replica that cannot leave takes no other's place", factor: 3, on: "a1 b1 c1", others: "a2 b2",
			draining: "a1 b1", down: "a2",
			want: "b1>b2",
		},
		{
			name: "an added replica does not crowd a zone", factor: 3, on: "b1 c1", others: "a1 b2", draining: "b1",
			want: ">a1 b1>b2",
		},
		{
			name: "a repair goes first", factor: 2, on: "a1 b1", others: "a2 b2", draining: "a1", replaced: "b1",
			want: "b1>b2 a1>a2",
		},
		{
			name: "a corrupt replica is removed first", factor: 1, on: "a1 b1 c1", draining: "a1", corrupt: "c1",
			want: "c1> a1>",
		},
	} {
		m := mapOfNames(t, test.factor, test.on, test.others)
		for i := range m.Nodes {
			switch n := &m.Nodes[i]; {
			case slices.Contains(ids(test.draining), n.ID):
				n.Membership = Draining
			case slices.Contains(ids(test.replaced), n.ID):
				n.Membership = Replaced
			}
		}

		var got []string
		for _, v := range Plan(m, PlanOptions{
			IsLive:    func(id NodeID) bool { return id != test.down },
			IsCorrupt: func(_ ID, id NodeID) bool { return id == test.corrupt },
		}) {
			got = append(got, fmt.Sprintf("%s>%s", v.From, v.To))
		}
		if strings.Join(got, " ") != test.want {
			t.Errorf("%s: got the moves %v, want %s", test.name, got, test.want)
		}
	}
}

// Whatever goal the planner chooses, its moves reach it safely. Replicas stay behind only if the goal has too few.
func TestMovesReachAnyGoal(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		const partitions = 64
		nodes := drawMachines(t, nodesIn(make([]string, 12)...))
		factor := rapid.IntRange(1, 5).Draw(t, "factor")
		m := placeMap(t, nodes, settings(partitions, factor))
		for i := factor; i < len(nodes); i++ {
			nodes[i].Membership = rapid.SampledFrom([]Membership{Active, Draining, Replaced}).Draw(t, "membership")
		}

		random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		for id := range ID(partitions) {
			var start []NodeID
			for _, n := range random.Perm(len(nodes))[:1+random.IntN(6)] {
				start = append(start, nodes[n].ID)
			}
			placeOn(m, id, start...)
		}
		p := newPlan(m, PlanOptions{})
		for id := range p.planned {
			p.planned[id] = random.Perm(len(p.nodes))[:max(1, factor-random.IntN(3))]
		}

		plan := p.moves()
		checkNoMoveWeakens(t, m, plan)

		for id, c := range applyMoves(t, m, plan).Partitions {
			for _, n := range p.planned[id] {
				if !c.InSync(p.nodes[n].ID) {
					t.Fatalf("%v ends on %v, want it on %s too", c.ID, c.Nodes(), p.nodes[n].ID)
				}
			}
			if len(p.planned[id]) == factor && len(c.Replicas) != factor {
				t.Fatalf("%v ends on %v, want %d replicas", c.ID, c.Nodes(), factor)
			}
		}
	})
}

// Random operations follow each other, each after only some moves of the last plan. Some nodes are down or full.
func TestNoMoveWeakensAPartition(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := nodesIn(make([]string, 16)...)
		zones := rapid.IntRange(1, 5).Draw(t, "zones")
		for i := range nodes {
			nodes[i].Zone = fmt.Sprint("z", rapid.IntRange(1, zones).Draw(t, "zone"))
			nodes[i].Machine = rapid.SampledFrom([]string{"x", "y", ""}).Draw(t, "machine")
		}
		factor := rapid.IntRange(1, 5).Draw(t, "factor")
		m := placeMap(t, nodes[:rapid.IntRange(factor, 8).Draw(t, "nodes")], settings(16, factor))

		for range 8 {
			for range rapid.IntRange(1, 5).Draw(t, "operations") {
				operateAtRandom(t, m, nodes)
			}
			down := rapid.SliceOfN(rapid.SampledFrom(nodes), 0, 3).Draw(t, "down")
			isDown := func(id NodeID) bool { return slices.ContainsFunc(down, func(n Node) bool { return n.ID == id }) }
			full := rapid.SampledFrom(nodes).Draw(t, "full").ID

			plan := Plan(m, PlanOptions{
				IsLive: func(id NodeID) bool { return !isDown(id) },
				IsLost: isDown,
				IsFull: func(id NodeID) bool { return id == full },
			})
			checkNoMoveWeakens(t, m, plan)

			completed := plan[:rapid.IntRange(0, len(plan)).Draw(t, "completed moves")]
			m = applyMoves(t, promoteLearners(m), completed)
		}
	})
}

// operateAtRandom changes the map in place. Nodes join in the order of all.
func operateAtRandom(t *rapid.T, m *Map, all []Node) {
	n := &m.Nodes[rapid.IntRange(0, len(m.Nodes)-1).Draw(t, "node")]
	operations := []string{"join", "drain", "undrain", "remove", "replace", "fail", "weight", "factor"}
	leave := func(to Membership) {
		if m.ActiveNodes() > m.Settings.ReplicationFactor {
			n.Membership = to
		}
	}

	switch rapid.SampledFrom(operations).Draw(t, "operation") {
	case "join":
		m.Nodes = all[:min(len(all), len(m.Nodes)+rapid.IntRange(1, 6).Draw(t, "joins"))]
	case "drain":
		leave(Draining)
	case "undrain":
		n.Membership = Active
	case "remove":
		leave(Removing)
	case "replace":
		leave(Replaced)
		demote(m, n.ID)
	case "fail":
		demote(m, n.ID)
	case "weight":
		n.Weight = Weight(rapid.IntRange(1, 8).Draw(t, "weight")) / 2
	case "factor":
		m.Settings.ReplicationFactor = rapid.IntRange(1, min(5, m.ActiveNodes())).Draw(t, "new factor")
		m.Settings.MinInSync = 1
		m.Settings.ExpectNodes = m.Settings.ReplicationFactor
	}
}

// demote makes learners of a node's secondaries.
func demote(m *Map, id NodeID) {
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if r, isInSync := FindReplica(c.Replicas, id); isInSync && c.Primary != id {
			c.Replicas = slices.DeleteFunc(slices.Clone(c.Replicas), func(o Replica) bool { return o == r })
			c.Learners = append(slices.Clone(c.Learners), r)
			slices.SortFunc(c.Learners, compareReplicas)
		}
	}
}
