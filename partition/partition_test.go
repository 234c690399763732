package partition

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
)

// fixedLineages returns the same sequence of lineages every time.
func fixedLineages() func() uint32 { return rand.New(rand.NewPCG(1, 2)).Uint32 }

// nodesIn returns one node for each zone: n01, n02, ...
func nodesIn(zones ...string) []Node {
	nodes := make([]Node, len(zones))
	for i, z := range zones {
		nodes[i] = Node{ID: NodeID(fmt.Sprintf("n%02d", i+1)), Store: StoreID(100 + i), IncarnationNumber: 1, Zone: z, Weight: 1}
	}
	return nodes
}

func settings(partitions, factor int) Settings {
	return Settings{Partitions: partitions, ReplicationFactor: factor, MinInSync: factor/2 + 1, ExpectNodes: factor}
}

func placedMap(t *testing.T, nodes []Node, s Settings) *Map {
	t.Helper()
	c, err := Place(nodes, s, fixedLineages())
	if err != nil {
		t.Fatal(err)
	}
	m := &Map{Version: 7, ClusterID: "c", Application: "holdfast", Settings: s, Nodes: nodes, Partitions: c}
	if err := m.Validate(); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestOf(t *testing.T) {
	t.Parallel()
	same := func(a, b string) {
		t.Helper()
		if x, y := SlotOf([]byte(a)), SlotOf([]byte(b)); x != y {
			t.Errorf("got %v for %q and %v for %q, want the same partition", x, a, y, b)
		}
	}

	same("{user1}.name", "{user1}.mail")
	same("{user1}.name", "user1")
	same("a{user1}b{user2}", "user1")
	same("foo{{bar}}zap", "{bar") // the first '}' ends the tag, as in Redis Cluster

	differ := func(a, b string) {
		t.Helper()
		if x, y := SlotOf([]byte(a)), SlotOf([]byte(b)); x == y {
			t.Errorf("got %v for both %q and %q, want different partitions", x, a, b)
		}
	}

	differ("foo{}{bar}", "bar") // an empty tag does not count
	differ("foo{bar", "bar")
	differ("a", "b")
}

// The hash must never change, or keys would be looked up in other partitions.
func TestSlots(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]uint16{ // from the specification of Redis Cluster, and redis-cli
		"123456789": 0x31c3, "": 0, "foo": 12182, "{foo}.bar": 12182, "somekey": 11058, "foo{hash_tag}": 2515,
	} {
		if got := SlotOf([]byte(key)); got != want {
			t.Errorf("%q: got slot %d, want %d", key, got, want)
		}
	}

	counts := make([]int, 256)
	for slot := range uint32(Slots) {
		counts[slot*256/Slots]++
	}
	for id, n := range counts {
		if n != Slots/256 {
			t.Errorf("partition-%d has %d slots, want %d", id, n, Slots/256)
		}
	}

	if got := Of([]byte("foo"), 256); got != 190 {
		t.Errorf("got %v, want partition-190", got)
	}
}

func TestParseID(t *testing.T) {
	t.Parallel()
	for _, ok := range []string{"5", "partition-5"} {
		if id, err := ParseID(ok); err != nil || id != 5 {
			t.Errorf("ParseID(%q) = %v, %v, want 5", ok, id, err)
		}
	}
	for _, bad := range []string{"", "partition-", "-5", "+5", "05", "partition-5 ", "partition-partition-5", "4294967296", "x"} {
		if id, err := ParseID(bad); err == nil {
			t.Errorf("ParseID(%q) = %v, want an error", bad, id)
		}
	}
}

func TestLookups(t *testing.T) {
	t.Parallel()
	empty := &Map{}
	if empty.Placed() {
		t.Error("Placed() = true for an empty map")
	}
	if _, ok := empty.Partition(0); ok {
		t.Error("Partition(0) found a partition in an empty map")
	}

	m := placedMap(t, nodesIn("", "", ""), settings(4, 3))
	if n, ok := m.Node("n02"); !ok || n.Store != 101 {
		t.Errorf("Node(n02) = %v, %v, want store 101", n, ok)
	}
	if _, ok := m.Node("n04"); ok {
		t.Error("Node(n04) found a node, want none")
	}

	if c, ok := m.Partition(3); !ok || c.ID != 3 {
		t.Errorf("Partition(3) = %v, %v, want partition 3", c, ok)
	}
	if _, ok := m.Partition(4); ok {
		t.Error("Partition(4) found a partition, want none")
	}

	sum := 0
	for _, n := range m.PrimaryCounts() {
		sum += n
	}
	if sum != 4 {
		t.Errorf("got %d primaries for 4 partitions", sum)
	}
}

func TestStoreIDText(t *testing.T) {
	t.Parallel()
	b, err := json.Marshal(Replica{Node: "n1", Store: 0xabc})
	if err != nil || string(b) != `{"node":"n1","store_id":"0000000000000abc"}` {
		t.Fatalf("%s, %v", b, err)
	}
	var r Replica
	if err := json.Unmarshal(b, &r); err != nil || r.Store != 0xabc {
		t.Fatalf("%v, %v", r, err)
	}
	if err := json.Unmarshal([]byte(`{"store_id":"abc"}`), &r); err == nil {
		t.Error("parsed a store ID of 3 digits, want an error")
	}
}
