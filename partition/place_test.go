package partition

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

// countReplicas counts the replicas and primaries of each node. inZone is the maximum
// number of a partition's replicas in one zone.
func countReplicas(nodes []Node, list []Configuration) (replicas, primaries map[NodeID]int, inZone int) {
	replicas = map[NodeID]int{}
	primaries = map[NodeID]int{}
	zones := map[NodeID]string{}
	for _, n := range nodes {
		zones[n.ID] = n.Zone
		replicas[n.ID] = 0
		primaries[n.ID] = 0
	}

	for _, c := range list {
		primaries[c.Primary]++
		shared := map[string]int{}
		for _, r := range c.Replicas {
			replicas[r.Node]++
			shared[zones[r.Node]]++
			inZone = max(inZone, shared[zones[r.Node]])
		}
	}
	return replicas, primaries, inZone
}

func spreadOf(counts map[NodeID]int) int {
	lowest, highest := 1<<30, 0
	for _, n := range counts {
		lowest, highest = min(lowest, n), max(highest, n)
	}
	return highest - lowest
}

func TestPlaceWithoutZones(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 5).Draw(t, "factor")
		nodes := nodesIn(make([]string, rapid.IntRange(factor, 20).Draw(t, "nodes"))...)
		s := settings(rapid.IntRange(1, 300).Draw(t, "partitions"), factor)
		list, err := Place(nodes, s, fixedLineages())
		if err != nil {
			t.Fatal(err)
		}
		checkPlacement(t, nodes, s, list)
		replicas, primaries, _ := countReplicas(nodes, list)
		if spreadOf(replicas) > 1 || spreadOf(primaries) > 1 {
			t.Fatalf("uneven: replicas %v, primaries %v", replicas, primaries)
		}
	})
}

// checkPlacement checks that the placement makes a valid map of first configurations.
func checkPlacement(t *rapid.T, nodes []Node, s Settings, list []Configuration) {
	m := &Map{Version: 1, ClusterID: "c", Settings: s, Nodes: nodes, Partitions: list}
	if err := m.Validate(); err != nil {
		t.Fatal(err)
	}
	for i := range list {
		c := &list[i]
		if c.Epoch != 1 {
			t.Fatalf("%v has epoch %d, want 1", c.ID, c.Epoch)
		}
		if len(c.Replicas) != s.ReplicationFactor {
			t.Fatalf("%v has the replicas %v, want %d", c.ID, c.Replicas, s.ReplicationFactor)
		}
		if c.Primary == "" {
			t.Fatalf("%v has no primary, want one", c.ID)
		}
	}
}

func TestPlaceInZones(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 4).Draw(t, "factor")
		count := rapid.IntRange(1, 6).Draw(t, "zones")
		var zones []string
		sizes := map[string]int{}
		for i := range rapid.IntRange(factor, 16).Draw(t, "nodes") {
			z := fmt.Sprint("z", rapid.IntRange(0, count-1).Draw(t, fmt.Sprint("zone of ", i)))
			zones = append(zones, z)
			sizes[z]++
		}

		nodes := nodesIn(zones...)
		s := settings(rapid.IntRange(1, 200).Draw(t, "partitions"), factor)
		list, err := Place(nodes, s, fixedLineages())
		if err != nil {
			t.Fatal(err)
		}
		checkPlacement(t, nodes, s, list)

		replicas, _, inZone := countReplicas(nodes, list)
		limit := 1
		for room := len(sizes); room < factor; limit++ {
			for _, n := range sizes {
				if n > limit {
					room++
				}
			}
		}
		if inZone > limit {
			t.Fatalf("got %d replicas of a partition in one zone, want at most %d", inZone, limit)
		}

		// The nodes of a zone are even, whatever the sizes of the zones.
		for z := range sizes {
			own := map[NodeID]int{}
			for _, n := range nodes {
				if n.Zone == z {
					own[n.ID] = replicas[n.ID]
				}
			}
			if spreadOf(own) > 1 {
				t.Fatalf("uneven in zone %s: %v", z, own)
			}
		}
	})
}

func TestPlaceInEvenZones(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 3).Draw(t, "factor")
		count := rapid.IntRange(factor, 5).Draw(t, "zones")
		var zones []string
		for range rapid.IntRange(1, 4).Draw(t, "size") {
			for z := range count {
				zones = append(zones, fmt.Sprint("z", z))
			}
		}

		nodes := nodesIn(zones...)
		list, err := Place(nodes, settings(rapid.IntRange(1, 256).Draw(t, "partitions"), factor), fixedLineages())
		if err != nil {
			t.Fatal(err)
		}

		replicas, primaries, inZone := countReplicas(nodes, list)
		if spreadOf(replicas) > 1 {
			t.Fatalf("got the replica counts %v, want them within 1 of each other", replicas)
		}
		if spreadOf(primaries) > 1 {
			t.Fatalf("got the primary counts %v, want them within 1 of each other", primaries)
		}
		if inZone > 1 {
			t.Fatalf("got %d replicas of a partition in one zone, want at most 1", inZone)
		}
	})
}

func TestPlaceByWeight(t *testing.T) {
	t.Parallel()
	nodes := nodesIn("", "", "", "", "")
	nodes[4].Weight = 2
	list, err := Place(nodes, settings(600, 3), fixedLineages())
	if err != nil {
		t.Fatal(err)
	}

	replicas, primaries, _ := countReplicas(nodes, list)
	for _, n := range nodes {
		if want := 300 * int(n.Weight); replicas[n.ID] != want {
			t.Errorf("node %s of weight %v has %d replicas, want %d", n.ID, n.Weight, replicas[n.ID], want)
		}
		if want := 100 * int(n.Weight); primaries[n.ID] != want {
			t.Errorf("node %s of weight %v has %d primaries, want %d", n.ID, n.Weight, primaries[n.ID], want)
		}
	}
}

// If a node fails, its load must spread over all other nodes.
func TestPlaceSpreadsSharedPartitions(t *testing.T) {
	t.Parallel()
	nodes := nodesIn(make([]string, 10)...)
	list, err := Place(nodes, settings(256, 3), fixedLineages())
	if err != nil {
		t.Fatal(err)
	}

	together := map[NodeID]int{}
	for _, c := range list {
		if c.InSync("n01") {
			for _, r := range c.Replicas {
				if r.Node != "n01" {
					together[r.Node]++
				}
			}
		}
	}
	if len(together) != 9 || spreadOf(together) > 4 {
		t.Errorf("got %v partitions shared with n01, want all 9 nodes within 4 of each other", together)
	}
}

func TestPlaceIsDeterministic(t *testing.T) {
	t.Parallel()
	nodes := nodesIn("a", "b", "c", "a", "b", "c", "a")
	first, err := Place(nodes, settings(64, 3), fixedLineages())
	if err != nil {
		t.Fatal(err)
	}

	nodes[0], nodes[6] = nodes[6], nodes[0]
	second, err := Place(nodes, settings(64, 3), fixedLineages())
	if err != nil {
		t.Fatal(err)
	}
	for i := range first {
		if !first[i].Equal(&second[i]) {
			t.Fatalf("%v: got %+v first and %+v second, want the same", first[i].ID, first[i], second[i])
		}
	}
}

func TestPlaceErrors(t *testing.T) {
	t.Parallel()
	if _, err := Place(nodesIn("", ""), settings(8, 3), fixedLineages()); err == nil {
		t.Error("placed three replicas on two nodes, want an error")
	}
	if _, err := Place(nodesIn("", "", ""), Settings{}, fixedLineages()); err == nil {
		t.Error("placed with empty settings, want an error")
	}
	draws := []uint32{0, 0, 9}
	list, err := Place(nodesIn(""), settings(1, 1), func() uint32 { v := draws[0]; draws = draws[1:]; return v })
	if err != nil || list[0].Lineage != 9 {
		t.Errorf("got %v, %v, want lineage 9 after two zeros", list, err)
	}
}

// BenchmarkPlace places the largest possible cluster. Measured: 0.35 s.
func BenchmarkPlace(b *testing.B) {
	nodes := nodesIn(make([]string, 50)...)
	for b.Loop() {
		list, err := Place(nodes, settings(MaxPartitions, 3), fixedLineages())
		if err != nil {
			b.Fatal(err)
		}
		if replicas, primaries, _ := countReplicas(nodes, list); spreadOf(replicas) > 1 || spreadOf(primaries) > 1 {
			b.Fatalf("uneven: %v, %v", replicas, primaries)
		}
	}
}

func TestPlacementStatus(t *testing.T) {
	t.Parallel()
	three := []Node{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}}
	for _, v := range []struct {
		nodes  []Node
		silent []NodeID
		want   string
	}{
		{three[:2], nil, "waits for 3 nodes, has 2"},
		{three[:2], []NodeID{"n1"}, "waits for 3 nodes, has 2"},
		{three, []NodeID{"n1", "n3"}, "waits for 3 live nodes, has 1: the leading coordinator receives no heartbeats from n1, n3"},
		{three, nil, "has all nodes: the partitions are being placed"},
	} {
		m := &Map{Settings: Settings{ExpectNodes: 3}, Nodes: v.nodes}
		if got := m.PlacementStatus(v.silent); got != v.want {
			t.Errorf("%d nodes, silent %v: %q, want %q", len(v.nodes), v.silent, got, v.want)
		}
	}
}
