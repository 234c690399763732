package state

import (
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestCreateCluster(t *testing.T) {
	t.Parallel()
	s := partition.Settings{Partitions: 4, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
	c := &cluster{t: t, m: New()}
	c.mustReject(RegisterNode{Node: node(1)}, ErrNoCluster)
	c.mustReject(CreateCluster{ClusterID: "c", Settings: s}, ErrInvalid)
	c.mustReject(CreateCluster{ClusterID: "c", Application: "a", Settings: partition.Settings{Partitions: 4}}, ErrInvalid)

	c.mustApply(CreateCluster{ClusterID: "c", Application: "a", Settings: s})
	before := c.m.Map()
	c.mustApply(CreateCluster{ClusterID: "c", Application: "a", Settings: s})
	if c.m.Map() != before {
		t.Error("the retried command changed the map")
	}

	c.mustReject(CreateCluster{ClusterID: "d", Application: "a", Settings: s}, ErrClusterExists)
	c.mustReject(CreateCluster{ClusterID: "c", Application: "b", Settings: s}, ErrClusterExists)
}

func TestPlacePartitions(t *testing.T) {
	t.Parallel()
	c := newCluster(t, partition.Settings{Partitions: 8, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 4)
	m := c.m.Map()
	place := func(nodes []partition.Node) []partition.Configuration {
		list, err := partition.Place(nodes, m.Settings, func() uint32 { return 7 })
		if err != nil {
			t.Fatal(err)
		}
		return list
	}

	wiped := append([]partition.Node(nil), m.Nodes...)
	wiped[0].Store = 999
	c.mustReject(PlacePartitions{place(wiped)}, ErrStale)
	c.mustReject(PlacePartitions{place(m.Nodes)[:7]}, ErrInvalid)
	late := place(m.Nodes)
	late[3].Epoch = 2
	c.mustReject(PlacePartitions{late}, ErrInvalid)

	c.mustApply(PlacePartitions{place(m.Nodes)})
	c.mustReject(PlacePartitions{place(m.Nodes)}, ErrAlreadyPlaced)
}

func TestChangeIsCompareAndSet(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	remove := c.changePartition("n1", 1, 2)
	c.mustApply(remove)
	c.wantPartition("2 n1 [n1 n2] [n3] [] []")

	c.mustReject(remove, ErrStale)
	r := c.apply(remove)
	var stale *StaleError
	if !errors.As(r.Partitions[0].Err, &stale) {
		t.Fatalf("got error %v, want a StaleError", r.Partitions[0].Err)
	}
	if got := stale.Current.Epoch; got != 2 {
		t.Errorf("got epoch %d in the error, want 2", got)
	}
	if got := r.Partitions[0].Current.Epoch; got != 2 {
		t.Errorf("got epoch %d in the result, want 2", got)
	}

	c.mustApply(c.changePartition("n1", 1, 2)) // only raises the epoch (rule C1)
	c.wantPartition("3 n1 [n1 n2] [n3] [] []")
	c.mustApply(c.changePartition("n1", 1, 2, 3))
	c.wantPartition("4 n1 [n1 n2 n3] [] [] []")
	c.mustApply(c.changePartition("n2", 1, 2, 3)) // only transfers the primary role
	c.wantPartition("5 n2 [n1 n2 n3] [] [] []")
}

func TestInvalidChangeIsRejected(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		change func(ch *partition.Change)
		want   error
	}{
		{"an unknown partition", func(ch *partition.Change) { ch.Partition = 1 }, ErrNotPlaced},
		{"a later epoch", func(ch *partition.Change) { ch.Epoch++ }, ErrStale},
		{"no replicas", func(ch *partition.Change) { ch.Replicas = nil }, ErrInvalid},
		{"unsorted replicas", func(ch *partition.Change) { ch.Replicas = replicas(2, 1) }, ErrInvalid},
		{"the same replica twice", func(ch *partition.Change) { ch.Replicas = replicas(1, 1) }, ErrInvalid},
		{"no primary", func(ch *partition.Change) { ch.Primary = "" }, ErrNotInSync},
		{"a learner as primary", func(ch *partition.Change) {
			ch.Primary = "n3"
			ch.Replicas = replicas(1, 2, 3)
			ch.Promoted = []partition.Promoted{{Node: "n3", Incarnation: firstIncarnation(3)}}
		}, ErrNotInSync},
		{"a learner without its incarnation", func(ch *partition.Change) { ch.Replicas = replicas(1, 2, 3) }, ErrNotLearner},
		{"another incarnation of a learner", func(ch *partition.Change) {
			ch.Replicas = replicas(1, 2, 3)
			ch.Promoted = []partition.Promoted{{Node: "n3", Incarnation: newIncarnation(1, 77)}}
		}, ErrNotLearner},
		{"a primary that is not in the new set", func(ch *partition.Change) { ch.Replicas = replicas(2) }, ErrNotInSync},
		{"a node without a replica", func(ch *partition.Change) { ch.Replicas = replicas(1, 2, 4) }, ErrNotLearner},
		{"an unknown node", func(ch *partition.Change) { ch.Replicas = replicas(1, 2, 5) }, ErrUnknownStore},
		{"another store of an in-sync replica", func(ch *partition.Change) { ch.Replicas[1].Store++ }, ErrUnknownStore},
		{"another store of a learner", func(ch *partition.Change) { ch.Replicas = replicas(1, 2, 3); ch.Replicas[2].Store++ }, ErrUnknownStore},
		{"proposed by a node without a replica", func(ch *partition.Change) { ch.Proposer = "n4" }, ErrProposerNotAllowed},
		{"a learner that a secondary proposes", func(ch *partition.Change) {
			ch.Proposer = "n2"
			ch.Replicas = replicas(1, 2, 3)
		}, ErrProposerNotAllowed},
		{"a learner that proposes itself", func(ch *partition.Change) {
			ch.Proposer = "n3"
			ch.Replicas = replicas(1, 2, 3)
		}, ErrProposerNotAllowed},
		{"a learner that the coordinators propose", func(ch *partition.Change) {
			ch.Proposer = ""
			ch.Replicas = replicas(1, 2, 3)
		}, ErrProposerNotAllowed},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := threeReplicas(t, 4)
			c.mustApply(c.changePartition("n1", 1, 2)) // n3 is a learner now

			cmd := c.changePartition("n1", 1, 2)
			test.change(&cmd.Changes[0])
			c.mustReject(cmd, test.want)
		})
	}
}

func TestCommandRaisesEpochOnce(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	first := c.changePartition("n1", 1, 2).Changes[0]
	second := c.changePartition("n1", 1, 3).Changes[0]
	next := second
	next.Epoch++

	r := c.apply(ChangePartitions{[]partition.Change{first, second, next}})
	for i, want := range []error{nil, ErrStale, ErrStale} {
		if err := r.Partitions[i].Err; !errors.Is(err, want) {
			t.Errorf("change %d: got error %v, want %v", i, err, want)
		}
	}
	c.wantPartition("2 n1 [n1 n2] [n3] [] []")
}

func TestFailNodeAppliesEachChangeOnItsOwn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, partition.Settings{Partitions: 3, ReplicationFactor: 2, MinInSync: 1, ExpectNodes: 3}, 3)
	c.mustApply(PlacePartitions{[]partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1, 2)},
		{ID: 1, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1, 3)},
		{ID: 2, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n2", Replicas: replicas(1, 2)},
	}})

	fail := FailNode{Node: "n1", IncarnationNumber: 1, Changes: []partition.Change{
		{Partition: 0, Epoch: 1, Primary: "n2", Replicas: replicas(2), Reason: "silent"},
		{Partition: 1, Epoch: 2, Primary: "n3", Replicas: replicas(3), Reason: "silent"}, // proposed for a later epoch
		{Partition: 2, Epoch: 1, Primary: "n2", Replicas: replicas(2), Reason: "silent"},
	}}
	r := c.apply(fail)
	if r.Err != nil {
		t.Fatal(r.Err)
	}
	for i, want := range []error{nil, ErrStale, nil} {
		if err := r.Partitions[i].Err; !errors.Is(err, want) {
			t.Errorf("change %d: got error %v, want %v", i, err, want)
		}
	}

	if got := c.m.Map().Version; got != c.index {
		t.Errorf("got version %d, want %d", got, c.index)
	}
	if got := c.partition(0).Primary; got != "n2" {
		t.Errorf("partition 0: got primary %q, want n2", got)
	}
	if got := c.partition(1).Primary; got != "n1" {
		t.Errorf("partition 1: got primary %q, want still n1", got)
	}
	if got := c.partition(2).Epoch; got != 2 {
		t.Errorf("partition 2: got epoch %d, want 2", got)
	}

	c.mustApply(c.nextIncarnation(1))
	c.mustReject(fail, ErrStale) // the node has another incarnation
}

func TestEligibleReplicas(t *testing.T) {
	t.Parallel()
	t.Run("all replicas that one command removes", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1))
		c.wantPartition("2 n1 [n1] [n2 n3] [n2 n3] []")
		c.mustApply(c.changePartition("n1", 1, 2)) // min-in-sync again
		c.wantPartition("3 n1 [n1 n2] [n3] [] []")
	})

	t.Run("only those removed below min-in-sync", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1, 2))
		c.wantPartition("2 n1 [n1 n2] [n3] [] []")
		c.mustApply(c.changePartition("n1", 1))
		c.wantPartition("3 n1 [n1] [n2 n3] [n2] []")
		c.mustApply(c.changePartition("n1", 1)) // only raises the epoch
		c.wantPartition("4 n1 [n1] [n2 n3] [n2] []")
	})

	t.Run("replicas that later commands remove", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 3, ExpectNodes: 3}, 3)
		c.mustApply(PlacePartitions{[]partition.Configuration{{Epoch: 1, Lineage: 7, MinInSync: 3, Primary: "n1", Replicas: replicas(1, 2, 3)}}})
		c.mustApply(c.changePartition("n1", 1, 2))
		c.wantPartition("2 n1 [n1 n2] [n3] [n3] []")
		c.mustApply(c.changePartition("n1", 1))
		c.wantPartition("3 n1 [n1] [n2 n3] [n2 n3] []")
		c.mustApply(c.changePartition("n1", 1, 3)) // still below min-in-sync, but n3 is in sync
		c.wantPartition("4 n1 [n1 n3] [n2] [n2] []")
		c.mustApply(c.changePartition("n1", 1, 2, 3))
		c.wantPartition("5 n1 [n1 n2 n3] [] [] []")
	})
}

func TestLoseReplicas(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	lose := func(l Loss, want error) {
		t.Helper()
		if err := c.apply(LoseReplicas{Losses: []Loss{l}}).Partitions[0].Err; !errors.Is(err, want) {
			t.Fatalf("%+v: got %v, want %v", l, err, want)
		}
	}
	c.mustApply(c.changePartition("n1", 1))

	lose(Loss{Node: "n2", Epoch: 1}, ErrStale)
	lose(Loss{Partition: 3, Node: "n2", Epoch: 2}, ErrNotPlaced)
	lose(Loss{Node: "n9", Epoch: 2}, ErrNoReplica)
	lose(Loss{Node: "n1", Epoch: 2, Primary: "n2"}, ErrNotInSync)

	lose(Loss{Node: "n2", Epoch: 2, Primary: "n1"}, nil)
	c.wantPartition("3 n1 [n1] [n2 n3] [n3] []")

	lose(Loss{Node: "n1", Epoch: 3}, nil)
	lose(Loss{Node: "n3", Epoch: 4}, ErrInvalid) // the last copy

	eligible := c.partition(0).Eligible
	c.mustApply(ChangePartitions{Changes: []partition.Change{{Epoch: 4, Primary: "n3", Replicas: eligible}}})
	c.wantPartition("5 n3 [n3] [n1 n2] [] []")
}

func TestRecoverPartition(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustReject(c.recoverPartition("n2"), ErrNotEligible)
	c.mustReject(RecoverPartition{Partition: 3, Node: "n2"}, ErrNotPlaced)

	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(c.changePartition("n1", 1))
	c.mustReject(c.recoverPartition("n3"), ErrNotEligible) // only a learner
	c.mustApply(c.recoverPartition("n2"))
	// n1 stays eligible: nothing was acknowledged since.
	c.wantPartition("4 n2 [n2] [n1 n3] [n1] []")
	if c.partition(0).Lineage != 7 {
		t.Error("the recovery changed the lineage")
	}

	before := c.m.Map()
	c.mustReject(RecoverPartition{Node: "n2", Epoch: 3}, ErrStale)
	c.mustReject(c.recoverPartition("n2"), ErrNotEligible)
	if c.m.Map() != before {
		t.Error("the retried command changed the map")
	}

	overrides := c.m.Overrides()
	if len(overrides) != 1 {
		t.Fatalf("got overrides %+v, want one", overrides)
	}
	o := overrides[0]
	if o.Unsafe {
		t.Error("the override is unsafe, want a safe one")
	}
	if o.Epoch != 4 {
		t.Errorf("override: got epoch %d, want 4", o.Epoch)
	}
	if o.Before.Epoch != 3 {
		t.Errorf("override: got previous epoch %d, want 3", o.Before.Epoch)
	}
	if want := replicas(2)[0]; o.Replica != want {
		t.Errorf("override: got replica %+v, want %+v", o.Replica, want)
	}
}

func TestRecoverPartitionAfterLastDiskIsLost(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1))
	c.mustApply(emptyStore(c, 1))
	c.wantPartition("3  [] [n1 n2 n3] [n2 n3] [n1]")
	c.mustApply(c.recoverPartition("n3"))
	c.wantPartition("4 n3 [n3] [n1 n2] [n2] []")
}

func TestUnsafeRecoverPartition(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(c.changePartition("n1", 1))

	c.mustReject(c.unsafeRecoverPartition("n3", 0), ErrInvalid)
	c.mustReject(c.unsafeRecoverPartition("n3", 7), ErrInvalid)
	c.mustReject(c.unsafeRecoverPartition("n4", 8), ErrNoReplica)
	c.mustReject(UnsafeRecoverPartition{Partition: 1, Node: "n3", Lineage: 8}, ErrNotPlaced)

	c.mustApply(c.unsafeRecoverPartition("n3", 8))
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")
	if c.partition(0).Lineage != 8 {
		t.Errorf("got lineage %d, want 8", c.partition(0).Lineage)
	}

	c.mustReject(UnsafeRecoverPartition{Node: "n3", Lineage: 8, Epoch: 3}, ErrStale) // a retried command
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")

	overrides := c.m.Overrides()
	if len(overrides) != 1 {
		t.Fatalf("got overrides %+v, want one", overrides)
	}
	o := overrides[0]
	if !o.Unsafe {
		t.Error("the override is safe, want an unsafe one")
	}
	if o.Lineage != 8 {
		t.Errorf("override: got lineage %d, want 8", o.Lineage)
	}
	if o.Before.Lineage != 7 {
		t.Errorf("override: got previous lineage %d, want 7", o.Before.Lineage)
	}
}

// The chosen replica is found corrupt when its node starts again.
func TestUnsafeRecoverOfReplicaThatIsThenLost(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2))
	r := c.nextIncarnation(3)
	r.Replicas = []partition.StoredReplica{{Partition: 0}}
	c.mustApply(c.unsafeRecoverPartition("n3", 8))
	c.apply(r)
	c.wantPartition("4  [] [n1 n2 n3] [] [n3]")
}

// The node of the chosen replica starts without having adopted the new lineage. Its replica is still the
// chosen one.
func TestUnsafeRecoverOfReplicaOnStoppedNode(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2))
	before := c.nextIncarnation(3)
	c.mustApply(c.unsafeRecoverPartition("n3", 8))
	c.mustApply(before)
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")
	other := c.nextIncarnation(3)
	other.Replicas[0].Lineage = 9
	if r := c.apply(other); len(r.Partitions) != 1 {
		t.Errorf("replica with another lineage: got %+v, want it lost", r)
	}
}

// All nodes lose power right after two commands. Their replicas still have the first lineage, and count.
func TestReplicasOutliveNewLineage(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	old := c.m.Map()
	c.mustApply(NewLineage{Mask: 8})
	c.mustApply(NewLineage{Mask: 16})

	was := old.Partitions[0]
	for _, n := range old.Nodes {
		r := RegisterNode{Node: n, AcceptedIncarnation: n.Incarnation(), Replicas: []partition.StoredReplica{{Epoch: was.Epoch, Lineage: was.Lineage}}}
		r.Node.IncarnationNumber++
		c.mustApply(r)
	}
	if got := c.m.Map().Partitions[0]; got.Lineage == was.Lineage || len(got.Replicas) != 3 {
		t.Errorf("got %+v, want another lineage, and three replicas in sync", got)
	}
}

func TestNewLineageIsRejected(t *testing.T) {
	t.Parallel()
	newCluster(t, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 3).mustReject(NewLineage{Mask: 8}, ErrNotPlaced)
	c := threeReplicas(t, 3)
	c.mustReject(NewLineage{}, ErrInvalid)                                      // the same lineage
	c.mustReject(NewLineage{Mask: c.m.Map().Partitions[0].Lineage}, ErrInvalid) // lineage 0
}
