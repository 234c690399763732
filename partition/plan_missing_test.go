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
		if want := 3; c.to != "" && len(moves) != want || c.to == "" && len(moves) > 0 {
			t.Errorf("%s: got %v, want a replica of each partition on %q", name, moves, c.to)
		}
		for _, v := range moves {
			if v.To != c.to {
				t.Errorf("%s: got %v, want the replica on %q", name, v, c.to)
			}
		}
	}
}

// If the only other node of a zone is full, a partition gets a second replica in another
// zone. That replica moves back when the node has room.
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

// A partition lacks a replica, and has too many in the only zone with room. It keeps those, and gets another one.
func TestMissingReplicaIsAddedToZoneAboveLimit(t *testing.T) {
	t.Parallel()
	m := placeMap(t, nodesIn("a", "a", "a", "a"), settings(1, 4))
	m.Partitions[0].Replicas = m.Partitions[0].Replicas[:3]
	m.Partitions[0].Primary = m.Partitions[0].Replicas[0].Node
	last := m.Nodes[3].ID
	m.Nodes = nodesIn("a", "a", "a", "a", "b", "b")
	moves := Plan(m, PlanOptions{IsFull: func(id NodeID) bool { return id > last }})
	if len(moves) != 1 || moves[0].From != "" || moves[0].To != last {
		t.Errorf("got %v, want only another replica on %s", moves, last)
	}
}

// While some nodes stay full, repeated plans come to an end. No partition then lacks a
// replica that a node with room could take.
func TestPlansWithFullNodesConverge(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor, zones := rapid.IntRange(1, 4).Draw(t, "factor"), rapid.IntRange(1, 4).Draw(t, "zones")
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
					t.Errorf("%v has %d replicas, want %d: %s has room", c.ID, len(c.Replicas), factor, n.ID)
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
