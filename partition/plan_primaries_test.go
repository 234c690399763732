package partition

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// Full nodes hand their primary roles to replicas on nodes with free space, and get no replicas.
func TestPlanRelievesFullNodes(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", "", ""), settings(2, 3))
	placeOn(m, 0, "n01", "n02", "n03")
	placeOn(m, 1, "n02", "n03") // the partition lacks one replica
	full := func(id NodeID) bool { return id == "n01" || id == "n02" }

	moves := Plan(m, PlanOptions{IsFull: full})
	if len(moves) != 3 {
		t.Fatalf("got the moves %v, want 3", moves)
	}
	for _, v := range moves[:2] {
		if v.Primary != "n03" {
			t.Errorf("got %v, want n03 as the primary", v)
		}
	}
	if moves[2].To != "n04" {
		t.Errorf("got %v, want a replica on n04", moves[2])
	}

	placeOn(m, 0, "n01", "n02")
	for _, v := range Plan(m, PlanOptions{IsFull: full}) {
		if (v.Primary != "" && v.Partition == 0) || full(v.To) {
			t.Errorf("planned %v, but no replica of the partition is on a node with free space", v)
		}
	}
}

// A primary role moves only to a node with a lesser handicap, so it cannot move in a circle.
func TestPlanRelievesSlowNodes(t *testing.T) {
	t.Parallel()
	among := func(ids ...NodeID) func(NodeID) bool {
		return func(id NodeID) bool { return slices.Contains(ids, id) }
	}

	for name, test := range map[string]struct {
		options PlanOptions
		want    []Move
	}{
		"a quick node takes over": {
			PlanOptions{IsSlow: among("n01", "n02")},
			[]Move{{Primary: "n03", Reason: "n01 is slow"}},
		},
		"an avoided node is the last choice": {
			PlanOptions{IsSlow: among("n01"), ShouldAvoid: among("n02")},
			[]Move{{Primary: "n03", Reason: "n01 is slow"}},
		},
		"the others are slow or unreachable": {
			PlanOptions{IsSlow: among("n01", "n02"), IsUnreachable: among("n03")},
			nil,
		},
		"a slow node is better than an unreachable one": {
			PlanOptions{IsSlow: among("n01", "n02"), IsUnreachable: among("n01", "n03")},
			[]Move{{Primary: "n02", Reason: "not all nodes reach n01"}},
		},
	} {
		m := placedMap(t, nodesIn("", "", ""), settings(1, 3))
		placeOn(m, 0, "n01", "n02", "n03")

		if got := Plan(m, test.options); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// A primary has removed the replica at the other end of a cut link. Only another primary can add it again.
func TestPlanRelievesPrimaryThatCannotReachNeededLearner(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", ""), settings(1, 3))
	placeOn(m, 0, "n01", "n02", "n03")
	c := &m.Partitions[0]
	c.MinInSync = 3
	c.Learners = c.Replicas[2:]
	c.Replicas = c.Replicas[:2:2]

	got := Plan(m, PlanOptions{IsUnreachable: func(id NodeID) bool { return id != "n02" }})
	if want := []Move{{Primary: "n02", Reason: "not all nodes reach n01"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A learner on a full node may never get in sync. It is replaced if another node has free space.
func TestPlanReplacesLearnerOnFullNode(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", "", ""), settings(1, 3))
	placeOn(m, 0, "n01", "n02", "n03")
	c := &m.Partitions[0]
	c.Learners = c.Replicas[2:]
	c.Replicas = c.Replicas[:2:2]
	full := []NodeID{"n03"}
	o := PlanOptions{IsFull: func(id NodeID) bool { return slices.Contains(full, id) }}

	moves := Plan(m, o)
	if len(moves) != 1 {
		t.Fatalf("got the moves %v, want 1", moves)
	}
	if v := moves[0]; v.From != "n03" || v.To != "n04" {
		t.Errorf("got a move from %q to %q, want one from n03 to n04", v.From, v.To)
	}

	full = append(full, "n04")
	if moves := Plan(m, o); len(moves) > 0 {
		t.Errorf("planned %v, but no node has free space", moves)
	}
}

// Plans balance the primaries only when no other change could undo that.
func TestPrimariesAreBalancedLast(t *testing.T) {
	t.Parallel()
	uneven := func() *Map {
		m := placedMap(t, nodesIn("", "", ""), settings(6, 3))
		for id := range m.Partitions {
			placeOn(m, ID(id), "n01", "n02", "n03")
		}
		return m
	}

	if moves := Plan(uneven(), PlanOptions{}); len(moves) != 4 {
		t.Errorf("got %v, want 4 transfers from the primary of all six partitions", moves)
	}

	for name, plan := range map[string]func(m *Map) []Move{
		"a replica moves": func(m *Map) []Move {
			m.Moves = []Move{{Partition: 0, From: "n03", To: "n03", StartVersion: 1}}
			return Plan(m, PlanOptions{})
		},
		"a partition has a learner": func(m *Map) []Move {
			c := &m.Partitions[5]
			c.Learners = c.Replicas[2:]
			c.Replicas = c.Replicas[:2:2]
			return Plan(m, PlanOptions{})
		},
		"a node is not live": func(m *Map) []Move {
			return Plan(m, PlanOptions{IsLive: func(n NodeID) bool { return n != "n02" }})
		},
	} {
		if moves := plan(uneven()); len(moves) > 0 {
			t.Errorf("%s: got %v, want no moves", name, moves)
		}
	}
}

// The coordinators may apply only a part of a plan. Every prefix of its handovers must
// leave the primaries at least as even as before, and the whole plan must leave nothing to
// do.
func TestEveryHandoverImprovesBalance(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := nodesIn(make([]string, rapid.IntRange(2, 6).Draw(t, "nodes"))...)
		m := placeMap(t, nodes, settings(rapid.IntRange(1, 24).Draw(t, "partitions"), min(len(nodes), rapid.IntRange(2, 4).Draw(t, "factor"))))
		for id := range m.Partitions {
			c := &m.Partitions[id]
			c.Primary = c.Replicas[rapid.IntRange(0, len(c.Replicas)-1).Draw(t, "primary")].Node
		}

		moves := Plan(m, PlanOptions{})
		before := primarySpread(m)
		for n := range len(moves) + 1 {
			next := applyMoves(t, m, moves[:n])
			if after := primarySpread(next); after > before {
				t.Fatalf("after %d of %v the primaries differ by %d, want at most %d", n, moves, after, before)
			} else {
				before = after
			}
			if left := Plan(next, PlanOptions{}); n == len(moves) && len(left) > 0 {
				t.Fatalf("after all of %v: planned %v, want nothing", moves, left)
			}
		}
	})
}

// primarySpread returns the difference between the highest and the lowest number of
// primaries.
func primarySpread(m *Map) int {
	var counts []int
	primaries := m.PrimaryCounts()
	for i := range m.Nodes {
		counts = append(counts, primaries[m.Nodes[i].ID])
	}
	return slices.Max(counts) - slices.Min(counts)
}
