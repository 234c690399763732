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
		if s, ok := n.group.Status(0); ok {
			t.Fatalf("%s is %v in epoch %d, want no configuration below epoch %d", n.self.Node, s.Role, s.Epoch, n.group.replicas[0].adopted)
		}
	}
}

// The coordinators went back to an old map, and this node has reported its copies. If it then
// adopted more from other nodes, the recovered map would not know of it.
func TestFrozenExecutorGroupAdoptsNothingBeforeNextMap(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	n := c.nodes["n2"]
	n.group.Freeze(c.m.Version + 1)

	later := c.m.Partitions[0]
	later.Epoch++
	later.Replicas = later.Replicas[:2]
	n.group.Step(c.now, c.nodes["n1"].self, &Message{Kind: Probe, Epoch: later.Epoch, Configuration: &later})
	old := *c.m // published before the report, and delivered after it
	old.Version++
	old.Partitions = []partition.Configuration{later}
	n.group.SetMap(c.now, &old)
	if s, _ := n.group.Status(0); s.Epoch >= later.Epoch {
		t.Errorf("got epoch %d while the group is frozen, want less than %d", s.Epoch, later.Epoch)
	}

	next := *c.m
	next.Version += 2
	n.group.SetMap(c.now, &next)
	n.group.Step(c.now, c.nodes["n1"].self, &Message{Kind: Probe, Epoch: later.Epoch, Configuration: &later})
	if s, _ := n.group.Status(0); s.Epoch != later.Epoch {
		t.Errorf("got epoch %d after the next map, want %d", s.Epoch, later.Epoch)
	}
}

// A former primary deletes its copy only after it has released its successor. If it reports the copy in the meantime,
// the recovered map may rely on it.
func TestFrozenExecutorGroupKeepsReportedCopy(t *testing.T) { // K3
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.setPrimary("n2", "n1", "n2", "n3", "n4")
	c.removeNode("n1")

	n := c.nodes["n1"]
	n.group.Freeze(c.m.Version)
	var reported *partition.Configuration
	n.group.Copies(func(own Copy) { reported = own.Configuration })
	if reported == nil || !reported.InSync("n1") {
		t.Fatalf("got the report %+v, want a copy that was in sync", reported)
	}

	c.advance(5 * time.Second)
	if !c.hasCopy("n1") {
		t.Fatal("n1 has deleted the copy that it has reported")
	}

	recovered := *c.m
	recovered.Version++
	n.group.SetMap(c.now, &recovered)
	if c.hasCopy("n1") {
		t.Error("n1 keeps a copy that the recovered map does not list")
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
		n.group.SetMap(c.now, c.m)
	}

	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.waitUntilServing("n2") // after n1's read grants have expired
}

// The restored map names earlier incarnations. The current ones were registered before, so they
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
		n.group.SetMap(c.now, c.m)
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
		m.Partitions = append(m.Partitions, partition.Configuration{ID: partition.ID(i), Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n2", Replicas: replicas})
	}
	return m
}

// Each partition changes in another version of the map, as during moves. A replica that kept a
// pointer into its version would keep that whole map in memory.
func TestReplicasRetainNoOldMap(t *testing.T) {
	t.Parallel()
	const partitions = 128
	m := manyPartitions(partitions)
	group := NewExecutorGroup(Config{
		Self: Peer{Node: "n1", Store: 101, Incarnation: partition.Incarnation{Number: 1}},
		Host: &testNode{},
	})

	now := Time(time.Hour)
	var out Output
	var versions []weak.Pointer[partition.Configuration] // one from each version
	take := func() {
		versions = append(versions, weak.Make(&m.Partitions[0]))
		group.SetMap(now, m)
		group.TakeOutput(&out)
		group.Synced(now, 0, group.lastRecord)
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
		m = next
		now = now.Add(100 * time.Millisecond)
		take()
		group.Tick(now)
	}

	group.TakeOutput(&out)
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
	runtime.KeepAlive(group)
	runtime.KeepAlive(m)
}

// supersede gives a node a map that names another incarnation of it.
func (c *cluster) supersede(id partition.NodeID, store partition.StoreID, incarnation uint64) {
	m := *c.m
	m.Version++
	m.Nodes = slices.Clone(m.Nodes)
	for i := range m.Nodes {
		if m.Nodes[i].ID == id {
			m.Nodes[i].Store = store
			m.Nodes[i].IncarnationNumber = incarnation
			m.Nodes[i].IncarnationID = 0
		}
	}
	c.nodes[id].group.SetMap(c.now, &m)
}

// wantSilent fails the test if the executor group has output other than responses.
func wantSilent(t *testing.T, n *testNode) {
	t.Helper()
	n.group.TakeOutput(&n.out)
	if len(n.out.Messages)+len(n.out.Records)+len(n.out.Changes)+len(n.out.SnapshotRequests)+len(n.out.Observations) > 0 {
		t.Errorf("got output %+v from a fenced group, want only responses", n.out)
	}
	for _, a := range n.out.Responses {
		n.c.responses[a.Tag.(string)] = a
	}
}

func TestSupersededIncarnationIsFenced(t *testing.T) {
	t.Parallel()
	for name, by := range map[string]Peer{
		"another store":     {Store: 999, Incarnation: partition.Incarnation{Number: 1}},
		"later incarnation": {Store: 101, Incarnation: partition.Incarnation{Number: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.do("n1", c.operation("before", Put, "k", "v"))
			c.want("before", Done)

			c.cut[[2]partition.NodeID{"n1", "n2"}] = true
			c.do("n1", c.operation("logged", Put, "k", "w"))
			c.wantNoResponse("logged")
			n := c.nodes["n1"]
			later := c.operation("too early", Get, "k", "")
			later.Epoch++
			c.do("n1", later)

			c.supersede("n1", by.Store, by.Incarnation.Number)
			wantSilent(t, n)
			c.want("logged", Unknown)
			c.want("too early", NotPrimary)
			if !n.group.Fenced() {
				t.Error("the superseded incarnation is not fenced")
			}
			if n.view.MayRead(c.now) || n.view.MayReadClean(c.now) {
				t.Errorf("got view %+v, want one that allows no reads", n.view)
			}

			n.group.Propose(c.now, c.operation("after", Get, "k", ""))
			wantSilent(t, n)
			c.want("after", NotPrimary)

			n.group.SetMap(c.now, c.m) // an older map does not end the fence
			n.group.BeginShutdown(c.now)
			n.group.Tick(c.now.Add(time.Second))
			wantSilent(t, n)
			if c.status("n1").Serving {
				t.Error("a fenced replica serves")
			}
		})
	}
}

func TestFencedReplicaSendsNoAck(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	n := c.nodes["n2"]
	if !n.view.MayReadClean(c.now) {
		t.Fatal("n2 has no grant")
	}

	n.stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	n.group.Fence(c.now)
	if n.view.MayReadClean(c.now) {
		t.Error("a fenced replica may read under its grant")
	}

	n.group.Synced(c.now, 0, n.lastRecord)
	wantSilent(t, n)
	n.stalled = false
	c.settle()
	c.wantNoResponse("put")
	c.advance(100 * time.Millisecond)
	c.wantNoResponse("put")
}

// The map has not named this incarnation yet: its registration is still under way.
func TestUnregisteredIncarnationIsNotFenced(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	n := c.nodes["n3"]
	n.self.Incarnation.Number = 3
	n.start(0)
	c.supersede("n3", 103, 2) // the registration of an earlier incarnation was late
	c.supersede("n3", 999, 1)
	if n.group.Fenced() {
		t.Error("an incarnation that no map has named is fenced")
	}
}

// removeNode removes a node from the configuration, like the end of a move.
func (c *cluster) removeNode(node partition.NodeID) {
	conf := c.m.Partitions[0]
	conf.Epoch++
	is := func(r partition.Replica) bool { return r.Node == node }
	conf.Replicas = slices.DeleteFunc(slices.Clone(conf.Replicas), is)
	conf.Learners = slices.DeleteFunc(slices.Clone(conf.Learners), is)
	c.publish(conf)
}

// clusterWithFourReplicas returns a cluster with four replicas in sync.
func clusterWithFourReplicas(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 4)
	c.waitUntilServing("n1")
	c.addLearner("n4")
	c.advance(5 * time.Second)
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
	if !c.m.Partitions[0].InSync("n4") {
		t.Fatal("n4 is not in sync")
	}
	return c
}

func (c *cluster) hasCopy(node partition.NodeID) (has bool) {
	c.nodes[node].group.Copies(func(Copy) { has = true })
	return has
}

func TestUnlistedCopyIsDeleted(t *testing.T) { // K3
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.removeNode("n4")
	c.advance(time.Second)
	if c.hasCopy("n4") {
		t.Fatal("n4 still has its copy")
	}

	// The node may get a new copy.
	c.addLearner("n4")
	c.advance(5 * time.Second)
	if !c.m.Partitions[0].InSync("n4") {
		t.Fatal("n4 is not in sync again")
	}

	c.setPrimary("n4", "n1", "n2", "n3", "n4")
	c.advance(3 * time.Second)
	c.do("n4", c.operation("get", Get, "k", ""))
	c.want("get", Found)
}

func TestUnlistedCopyIsKeptWhileReplicasAreMissing(t *testing.T) { // K3
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.kill("n3")
	c.setPrimary("n1", "n1", "n2", "n4")
	c.removeNode("n4")
	c.advance(3 * time.Second)
	if !c.hasCopy("n4") {
		t.Fatal("n4's copy was deleted with 2 other replicas in sync, want 3 for that")
	}

	lowered := *c.m
	lowered.Version++
	lowered.Settings.ReplicationFactor = 2
	c.nodes["n4"].group.SetMap(c.now, &lowered)
	if c.hasCopy("n4") {
		t.Fatal("n4 keeps its copy with a replication factor of 2")
	}
}

// The coordinators were restored from an old backup. Their map does not have the copy yet.
func TestOlderMapDeletesNoCopy(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 4)
	c.waitUntilServing("n1")
	before := *c.m
	c.addLearner("n4")
	c.advance(5 * time.Second)
	n4 := c.nodes["n4"]
	if !c.hasCopy("n4") {
		t.Fatal("n4 has no copy")
	}

	n4.group.SetMap(c.now, &before)
	c.advance(3 * time.Second)
	if !c.hasCopy("n4") {
		t.Fatal("a map that is older than the copy deleted it")
	}
}

// A node deleted its copy, and gets a new one. Its promise to an old primary, which does not know
// of either, still holds.
func TestPromisesOutliveDeletedCopy(t *testing.T) { // L2, K3
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.removeNode("n4")
	c.settle()
	if c.hasCopy("n4") {
		t.Fatal("n4 still has its copy")
	}

	c.nodes["n1"].withoutMap = true
	c.cut[[2]partition.NodeID{"n2", "n1"}] = true
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true
	c.cut[[2]partition.NodeID{"n4", "n1"}] = true

	conf := c.m.Partitions[0]
	conf.Epoch++
	conf.Primary = "n4"
	conf.Replicas = append(slices.Clone(conf.Replicas), partition.Replica{Node: "n4", Store: c.nodes["n4"].self.Store})
	c.publish(conf)
	c.settle()
	if role := c.status("n4").Role; role != Waiting {
		t.Fatalf("n4 is %v, want waiting for its promise to n1", role)
	}
}
