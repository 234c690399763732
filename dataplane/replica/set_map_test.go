package replica

import (
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/partition"
)

// The coordinators were restored from a backup, and the map is behind the epoch that the replicas
// adopted. The partition waits for an operator.
func TestLowerEpochThanOnDiskIsNotAdopted(t *testing.T) { // W4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	old := c.m
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[1:] })
	c.waitUntilServing("n2")
	for _, n := range c.sorted() {
		n.down = true
	}
	restored := *old
	restored.Version = c.m.Version + 1
	c.m = &restored
	for _, n := range c.sorted() {
		n.start(0)
	}
	c.advance(3 * time.Second)
	for _, n := range c.sorted() {
		if s, ok := n.g.Status(0); ok {
			t.Fatalf("%s is %v in epoch %d, want no configuration below epoch %d", n.self.Node, s.Role, s.Epoch, n.g.replicas[0].adopted)
		}
	}
}

// The coordinators went back to an old map, and this node has reported its copies. If it then
// adopted more from other nodes, the recovered map would not know of it.
func TestFrozenShardAdoptsNothingBeforeNextMap(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	n := c.nodes["n2"]
	n.g.Freeze(c.m.Version + 1)
	later := c.m.Partitions[0]
	later.Epoch, later.Replicas = later.Epoch+1, later.Replicas[:2]
	n.g.Step(c.now, c.nodes["n1"].self, &Message{Kind: Probe, Epoch: later.Epoch, Configuration: &later})
	old := *c.m // published before the report, and delivered after it
	old.Version++
	old.Partitions = []partition.Configuration{later}
	n.g.SetMap(c.now, &old)
	if s, _ := n.g.Status(0); s.Epoch >= later.Epoch {
		t.Errorf("got epoch %d while the group is frozen, want less than %d", s.Epoch, later.Epoch)
	}
	next := *c.m
	next.Version += 2
	n.g.SetMap(c.now, &next)
	n.g.Step(c.now, c.nodes["n1"].self, &Message{Kind: Probe, Epoch: later.Epoch, Configuration: &later})
	if s, _ := n.g.Status(0); s.Epoch != later.Epoch {
		t.Errorf("got epoch %d after the next map, want %d", s.Epoch, later.Epoch)
	}
}

// The coordinators were restored from an old backup, and count versions from there. Replicas must
// adopt their later changes.
func TestMapOfRestoredCoordinatorsIsAdopted(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for range 5 {
		c.configure(func(*partition.Configuration) {})
	}
	c.settle()
	restored := *c.m
	restored.Version = 1
	c.m = &restored
	for _, n := range c.sorted() {
		n.g.SetMap(c.now, c.m)
	}
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.waitUntilServing("n2") // after the end of n1's read grants
}

// The restored map names earlier incarnations. The present ones were registered before, so they
// continue until they have registered again.
func TestRestoredMapWithEarlierIncarnationStopsNoNode(t *testing.T) { // W4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	restored := *c.m
	restored.Nodes = slices.Clone(c.m.Nodes)
	for i := range restored.Nodes {
		restored.Nodes[i].IncarnationNumber = 0
	}
	restored.Version = 0
	c.m = &restored
	for _, n := range c.sorted() {
		n.g.SetMap(c.now, c.m)
	}
	c.advance(3 * maxTickDelay)
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
	c.do("n1", c.operation("get", Get, "k", ""))
	c.want("get", Found)
}

// manyPartitions returns a map of n partitions with primary n2.
func manyPartitions(n int) *partition.Map {
	m := &partition.Map{Version: 1, Settings: partition.Settings{Partitions: n, ReplicationFactor: 3, MinInSync: 2}}
	for i, id := range []partition.NodeID{"n1", "n2", "n3"} {
		m.Nodes = append(m.Nodes, partition.Node{ID: id, Store: partition.StoreID(101 + i), IncarnationNumber: 1})
	}
	replicas := []partition.Replica{{Node: "n1", Store: 101}, {Node: "n2", Store: 102}, {Node: "n3", Store: 103}}
	for i := range n {
		m.Partitions = append(m.Partitions, partition.Configuration{ID: partition.ID(i), Epoch: 1, Lineage: 7, Primary: "n2", Replicas: replicas})
	}
	return m
}

// Each partition changes in another version of the map, as during moves. A replica that kept a
// pointer into its version would keep that whole map in memory.
func TestReplicasRetainNoOldMap(t *testing.T) {
	t.Parallel()
	const partitions = 128
	m := manyPartitions(partitions)
	g := NewShard(Config{
		Self: Peer{Node: "n1", Store: 101, Incarnation: partition.Incarnation{Number: 1}}, MinInSync: 2, ReplicationFactor: 3,
		Driver: &testNode{},
	})
	now := Time(time.Hour)
	var out Output
	var versions []weak.Pointer[partition.Configuration] // one from each version
	take := func() {
		versions = append(versions, weak.Make(&m.Partitions[0]))
		g.SetMap(now, m)
		g.TakeOutput(&out)
		g.Synced(now, 0, g.lastRecord)
	}
	take()
	for i := range partitions {
		c := m.Partitions[i]
		c.Epoch++
		if i%2 == 0 {
			c.Primary = "n1" // these send beacons
		}
		next, err := m.Apply(partition.Delta{BaseVersion: m.Version, Version: m.Version + 1, Partitions: []partition.Configuration{c}})
		if err != nil {
			t.Fatal(err)
		}
		m, now = next, now.Add(100*time.Millisecond)
		take()
		g.Tick(now)
	}
	g.TakeOutput(&out)
	out = Output{}
	alive := 0
	for range 10 {
		runtime.GC()
		alive = 0
		for _, v := range versions {
			if v.Value() != nil {
				alive++
			}
		}
		if alive == 1 {
			break
		}
	}
	if alive != 1 {
		t.Errorf("got %d of %d versions of the map in memory, want only the newest", alive, len(versions))
	}
	runtime.KeepAlive(g)
	runtime.KeepAlive(m)
}
