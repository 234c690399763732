package state

import (
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestRegisterRaisesEpochs(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.nextIncarnation(2))
	c.wantPartition("2 n1 [n1 n2 n3] [] [] []")

	before := c.m.Map()
	again := c.nextIncarnation(2)
	again.Node.IncarnationNumber--
	again.Node.IncarnationID--
	c.mustApply(again)
	if c.m.Map() != before {
		t.Error("the retried registration changed the map")
	}

	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(c.nextIncarnation(3)) // as a learner
	c.wantPartition("4 n1 [n1 n2] [n3] [] []")
}

// Metadata belongs to an incarnation. A command that arrives late changes nothing.
func TestSetMetadata(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	set := func(role string, revision uint64) SetMetadata {
		n, _ := c.m.Map().Node("n2")
		return SetMetadata{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation(), Metadata: map[string]string{"role": role}, Revision: revision}
	}
	want := func(role string) {
		t.Helper()
		if n, _ := c.m.Map().Node("n2"); n.Metadata["role"] != role {
			t.Errorf("got metadata %v, want role %q", n.Metadata, role)
		}
	}

	move := c.beginMove(partition.Move{Partition: 0, Primary: "n3"})
	first := set("cache", 1)
	c.mustApply(first)
	want("cache")
	c.mustApply(move) // metadata does not change the plan

	c.mustApply(set("index", 2))
	c.mustApply(first)
	want("index")
	c.wantPartition("1 n1 [n1 n2 n3] [] [] []")

	// The next incarnation brings its own metadata, and counts revisions from the start.
	late := set("late", 3)
	next := c.nextIncarnation(2)
	next.Node.Metadata = map[string]string{"role": "new"}
	next.Node.MetadataRevision = 0
	c.mustApply(next)
	c.mustReject(late, ErrStale)
	want("new")
	c.mustApply(set("newer", 1))
	want("newer")

	late.Node = "n9"
	c.mustReject(late, ErrStale)

	later := partition.Stamp{Version: 1 << 40, History: 5}
	c.mustApply(ReportForeignMap{Stamp: later})
	c.mustReject(set("frozen", 2), ErrMapFrozen)

	// Each node reports what it has now, and the recovery takes the metadata from those reports.
	for i := 1; i <= 3; i++ {
		n, _ := c.m.Map().Node(node(i).ID)
		r := c.nextIncarnation(i)
		r.Node = *n
		r.AcceptedIncarnation = n.Incarnation()
		if i == 2 {
			r.Node.Metadata = map[string]string{"role": "reported"}
			r.Node.MetadataRevision = 2
		}
		c.mustReject(r, ErrMapFrozen)
	}
	plan, err := c.m.PlanRecovery(nil)
	if err != nil {
		t.Fatal(err)
	}
	c.mustApply(RecoverMap{ReportsRevision: plan.ReportsRevision})
	want("reported")
}

func TestRegisterMovesPrimaries(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.nextIncarnation(1))
	c.wantPartition("2 n1 [n1 n2 n3] [] [] []") // no other node is live
	c.mustApply(c.nextIncarnation(1, "n1", "n3"))
	c.wantPartition("3 n3 [n1 n2 n3] [] [] []")
	c.mustApply(c.nextIncarnation(3, "n4", "n3")) // n4 has no replica
	c.wantPartition("4 n3 [n1 n2 n3] [] [] []")
}

func TestRegisterSpreadsPrimaries(t *testing.T) {
	t.Parallel()
	c := newCluster(t, partition.Settings{Partitions: 5, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 3)
	var list []partition.Configuration
	for i := range 5 {
		list = append(list, partition.Configuration{ID: partition.ID(i), Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1", Replicas: replicas(1, 2, 3)})
	}
	list[4].Primary = "n2"
	c.mustApply(PlacePartitions{list})

	c.mustApply(c.nextIncarnation(1, "n1", "n2", "n3"))
	got := c.m.Map().PrimaryCounts()
	if got["n1"] != 0 {
		t.Errorf("got %d primaries on n1, want none", got["n1"])
	}
	if got["n2"] > 3 || got["n3"] > 3 {
		t.Errorf("got primaries %v, want at most 3 each on n2 and n3", got)
	}
}

func TestInvalidRegistrationIsRejected(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		change func(r *RegisterNode)
		want   error
	}{
		{"an earlier incarnation", func(r *RegisterNode) { r.Node.IncarnationNumber = 1 }, ErrOldIncarnation},
		{"another store at another address", func(r *RegisterNode) {
			r.Node.Store = 55
			r.Node.PeerAddr = "other:7071"
			r.AcceptedIncarnation = partition.Incarnation{}
		}, ErrNodeIDTaken},
		{"the address of a live node", func(r *RegisterNode) {
			r.Node.PeerAddr = node(3).PeerAddr
			r.LiveNodes = []partition.NodeID{"n3"}
		}, ErrAddressTaken},
		{"a new node at a live node's address", func(r *RegisterNode) {
			r.Node = node(9)
			r.LiveNodes = []partition.NodeID{"n3"}
			r.Node.PeerAddr = node(3).PeerAddr
		}, ErrAddressTaken},
		{"another node's store", func(r *RegisterNode) { r.Node.Store = node(3).Store }, ErrStoreTaken},
		{"no store", func(r *RegisterNode) { r.Node.Store = 0 }, ErrInvalid},
		{"no incarnation", func(r *RegisterNode) { r.Node.IncarnationNumber = 0 }, ErrInvalid},
		{"no ID", func(r *RegisterNode) { r.Node.ID = "" }, ErrInvalid},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := threeReplicas(t, 3)
			c.mustApply(c.nextIncarnation(2))
			r := c.nextIncarnation(2)
			test.change(&r)
			c.mustReject(r, test.want)
		})
	}

	// By contrast, the address of a node that is not live may be taken over.
	t.Run("a known store at another address", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		r := c.nextIncarnation(2)
		r.Node.PeerAddr = node(3).PeerAddr
		r.LiveNodes = []partition.NodeID{"n1"} // n3 is not live
		r.SilentIncarnation = r.AcceptedIncarnation
		c.mustApply(r)
	})
}

// emptyStore returns a registration of node i with an empty store.
func emptyStore(c *cluster, i int, live ...partition.NodeID) RegisterNode {
	r := c.nextIncarnation(i, live...)
	r.Node.Store += 1000
	r.Node.IncarnationNumber = 1
	r.AcceptedIncarnation = partition.Incarnation{}
	r.Replicas = nil
	return r
}

// A node with an empty disk must not become primary.
func TestLostDisk(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	old := c.nextIncarnation(1)

	c.mustApply(emptyStore(c, 1, "n1", "n2"))
	c.wantPartition("2 n2 [n2 n3] [n1] [] []")
	if r := c.partition(0).Learners[0]; r.Store != node(1).Store+1000 {
		t.Errorf("got n1 as a learner on store %v, want %v", r.Store, node(1).Store+1000)
	}

	late := old
	late.Node.IncarnationNumber--
	late.Node.IncarnationID--
	c.mustReject(late, ErrOldIncarnation) // a late message of the old store's last incarnation
	c.mustApply(old)                      // the old store returns: its replicas are only learners
	c.wantPartition("3 n2 [n2 n3] [n1] [] []")

	c.mustApply(emptyStore(c, 2))
	c.wantPartition("4  [n3] [n1 n2] [] []") // n3 is not live: the partition has no primary
	c.mustApply(emptyStore(c, 3))
	c.wantPartition("5  [] [n1 n2 n3] [] [n3]")
	if r := c.partition(0).Unavailable[0]; r.Store != node(3).Store {
		t.Errorf("got unavailable store %v, want %v", r.Store, node(3).Store)
	}

	c.mustApply(emptyStore(c, 3))
	c.wantPartition("6  [] [n1 n2 n3] [] [n3]")
}

func TestLostDiskIsNotEligible(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1))
	c.mustApply(emptyStore(c, 2))
	c.wantPartition("3 n1 [n1] [n2 n3] [n3] []")
}

// An in-sync replica that the node does not report is lost.
func TestLostReplica(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)

	r := c.nextIncarnation(1, "n2", "n3")
	r.Replicas = nil
	lost := c.apply(r).Partitions
	if len(lost) != 1 || !errors.Is(lost[0].Err, ErrNoReplica) {
		t.Errorf("got lost replicas %+v, want one", lost)
	}
	c.wantPartition("2 n2 [n2 n3] [n1] [] []")

	r = c.nextIncarnation(1) // a learner may have no replica yet
	r.Replicas = nil
	c.mustApply(r)
	c.wantPartition("3 n2 [n2 n3] [n1] [] []")

	r = c.nextIncarnation(2, "n3")
	r.Replicas[0].Lineage++ // from before an unsafe recovery
	c.apply(r)
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")

	r = c.nextIncarnation(3)
	r.Replicas = nil
	c.apply(r)
	c.wantPartition("5  [] [n1 n2 n3] [] [n3]")
}

func TestLostEligibleReplica(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1))
	r := c.nextIncarnation(2)
	r.Replicas = nil
	c.apply(r)
	c.wantPartition("3 n1 [n1] [n2 n3] [n3] []")
}

// A node may restart before it has written its first replicas.
func TestFirstReplicasMayBeMissing(t *testing.T) {
	t.Parallel()
	first := func(t *testing.T) *cluster {
		c := newCluster(t, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 3)
		c.mustApply(PlacePartitions{[]partition.Configuration{{Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1", Replicas: replicas(1, 2, 3)}}})
		return c
	}
	empty := func(c *cluster, i int) RegisterNode { r := c.nextIncarnation(i); r.Replicas = nil; return r }

	t.Run("no node has adopted the placement", func(t *testing.T) {
		t.Parallel()
		c := first(t)
		for i := range 3 {
			c.mustApply(empty(c, i+1))
		}
		c.wantPartition("4 n1 [n1 n2 n3] [] [] []")
	})

	t.Run("another node has a replica", func(t *testing.T) {
		t.Parallel()
		c := first(t)
		c.mustApply(c.nextIncarnation(1))
		c.apply(empty(c, 2))
		c.wantPartition("3 n1 [n1 n3] [n2] [] []")
	})

	t.Run("a primary has proposed", func(t *testing.T) {
		t.Parallel()
		c := first(t)
		c.mustApply(c.changePartition("n1", 1, 2, 3))
		c.apply(empty(c, 2))
		c.wantPartition("3 n1 [n1 n3] [n2] [] []")
	})

	t.Run("the node is confirmed", func(t *testing.T) {
		t.Parallel()
		c := first(t)
		c.mustApply(ConfirmReplicas{Nodes: replicas(2)})
		c.apply(empty(c, 2))
		c.mustApply(empty(c, 3)) // n3 is not confirmed
		c.wantPartition("3 n1 [n1 n3] [n2] [] []")
	})

	t.Run("the node reports a corrupt replica", func(t *testing.T) {
		t.Parallel()
		c := first(t)
		r := c.nextIncarnation(2)
		r.Replicas = []partition.StoredReplica{{Partition: 0}}
		c.apply(r)
		c.wantPartition("2 n1 [n1 n3] [n2] [] []")
	})
}

func TestRetiredStoresAreLimited(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	for range 3 * maxRetiredStores {
		c.mustApply(emptyStore(c, 1))
	}
	c.mustApply(emptyStore(c, 2))
	if n := len(c.m.bookkeeping.RetiredStores); n != maxRetiredStores+1 {
		t.Errorf("got %d retired stores, want %d of n1 and one of n2", n, maxRetiredStores)
	}
}
