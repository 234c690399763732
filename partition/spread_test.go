package partition

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// drawMachines puts the nodes on random machines, and the machines into random zones.
func drawMachines(t *rapid.T, nodes []Node) []Node {
	nodes = slices.Clone(nodes)
	zones := rapid.SliceOfN(rapid.SampledFrom([]string{"", "a", "b"}), 1, 6).Draw(t, "zones of the machines")
	for i := range nodes {
		machine := rapid.IntRange(0, len(zones)-1).Draw(t, "machine")
		nodes[i].Machine = fmt.Sprint("m", machine)
		nodes[i].Zone = zones[machine]
	}
	return nodes
}

// crowding returns the most nodes of a set that share a zone, and the most that share a machine.
func crowding(nodes []Node, isInSet func(i int) bool) []int {
	most := make([]int, 2)
	inZone := map[string]int{}
	onMachine := map[string]int{}
	for i, n := range nodes {
		if isInSet(i) {
			inZone[n.Zone]++
			onMachine[n.Machine]++
			most[0] = max(most[0], inZone[n.Zone])
			most[1] = max(most[1], onMachine[n.Machine])
		}
	}
	return most
}

// checkSpread compares each partition with the best of all sets of nodes.
func checkSpread(t *rapid.T, m *Map) {
	best := []int{len(m.Nodes), len(m.Nodes)}
	for set := range uint(1) << len(m.Nodes) {
		got := crowding(m.Nodes, func(i int) bool { return set>>i&1 == 1 })
		if bits.OnesCount(set) == m.Settings.ReplicationFactor && slices.Compare(got, best) < 0 {
			best = got
		}
	}
	for _, c := range m.Partitions {
		if got := crowding(m.Nodes, func(i int) bool { return c.InSync(m.Nodes[i].ID) }); !slices.Equal(got, best) {
			t.Fatalf("%v on %v has %v replicas in one zone and on one machine, want %v", c.ID, c.Replicas, got, best)
		}
	}
}

// The first placement spreads the replicas, and plans spread them again after the nodes have moved.
func TestReplicasAreSpreadOverMachines(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 5).Draw(t, "factor")
		nodes := drawMachines(t, nodesIn(make([]string, rapid.IntRange(factor, 9).Draw(t, "nodes"))...))
		m := placeMap(t, nodes, settings(rapid.IntRange(1, 64).Draw(t, "partitions"), factor))
		checkPlacement(t, nodes, m.Settings, m.Partitions)
		checkSpread(t, m)
		if _, moved := applyPlans(t, m); moved > 0 {
			t.Fatalf("plans move %d replicas of the first placement", moved)
		}
		m.Nodes = drawMachines(t, nodes)
		m, _ = applyPlans(t, m)
		checkSpread(t, m)
		checkBalanced(t, m)
	})
}

func TestOwnMachinesChangeNoPlacement(t *testing.T) {
	t.Parallel()
	nodes := nodesIn("a", "a", "b", "b", "b")
	want := placeMap(t, nodes, settings(64, 3)).Partitions
	for i := range nodes {
		nodes[i].Machine = fmt.Sprint("m", i)
	}
	got := placeMap(t, nodes, settings(64, 3)).Partitions
	if !slices.EqualFunc(got, want, func(a, b Configuration) bool { return a.Equal(&b) }) {
		t.Errorf("got %v, want %v", got, want)
	}
}
