package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// ephemeralCluster returns an ephemeral cluster with one partition, which has its only replica on n1,
// and the other node n2.
func ephemeralCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, m: New()}
	c.mustApply(CreateCluster{
		ClusterID:   "c",
		Application: "cache",
		Settings:    partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1, Ephemeral: true},
	})
	for i := 1; i <= 2; i++ {
		c.mustApply(RegisterNode{Node: node(i), StartsEmpty: true, Stateless: true})
	}
	c.mustApply(PlacePartitions{Configurations: []partition.Configuration{{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1)}}})
	return c
}

func expire(i int) ExpireNode {
	n := node(i)
	return ExpireNode{Node: n.ID, Incarnation: n.Incarnation()}
}

func TestDataNodesAreNotEphemeral(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: New()}
	c.mustReject(CreateCluster{
		ClusterID:   "c",
		Application: "holdfast",
		Settings:    partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1, Ephemeral: true},
	}, ErrInvalid)
}

// The earlier incarnation may act until its lease has expired.
func TestNextIncarnationWaitsForLease(t *testing.T) {
	t.Parallel()
	c := ephemeralCluster(t)
	next := RegisterNode{Node: node(1), StartsEmpty: true, Stateless: true}
	next.Node.Store = 999
	next.Node.IncarnationID = 999
	c.mustReject(next, ErrPreviousMayRun)
	c.mustApply(expire(1))
	c.mustApply(next)
	c.wantPartition("2  [] [] [] []")
}

func TestEphemeralClusterRejectsApplicationsWithStores(t *testing.T) {
	t.Parallel()
	c := ephemeralCluster(t)
	c.mustReject(RegisterNode{Node: node(3)}, ErrInvalid)
	c.mustReject(RegisterNode{Node: node(3), StartsEmpty: true, Replicas: []partition.StoredReplica{{Partition: 0, Epoch: 1, Lineage: 7}}}, ErrInvalid)
}

// Another leader may have renewed the lease in between.
func TestNodeExpiresInItsTermOnly(t *testing.T) {
	t.Parallel()
	c := ephemeralCluster(t)
	command := expire(1)
	command.Term = 3

	c.mustReject(WithTerm(command, 4), ErrStale)
	other := command
	other.Incarnation.ID++
	c.mustReject(WithTerm(other, 3), ErrStale)

	c.mustApply(WithTerm(command, 3))
	if _, known := c.m.Map().Node("n1"); known {
		t.Error("the map still has the node")
	}

	threeReplicas(t, 3).mustReject(expire(1), ErrInvalid)
}

func TestLostPartitionStartsEmpty(t *testing.T) {
	t.Parallel()
	c := ephemeralCluster(t)
	empty := partition.Configuration{ID: 0, Epoch: 2, Lineage: 8, MinInSync: 1, Primary: "n2", Replicas: replicas(2)}
	place := func(change func(p *partition.Configuration)) PlaceEmpty {
		p := empty
		change(&p)
		return PlaceEmpty{Configurations: []partition.Configuration{p}}
	}
	asItIs := func(*partition.Configuration) {}

	c.mustReject(place(asItIs), ErrStale) // n1 has it
	c.mustApply(expire(1))
	c.mustReject(place(asItIs), ErrStale)

	empty.Epoch++
	for name, change := range map[string]func(p *partition.Configuration){
		"the same lineage": func(p *partition.Configuration) { p.Lineage = 7 },
		"no primary":       func(p *partition.Configuration) { p.Primary = "" },
		"two replicas":     func(p *partition.Configuration) { p.Replicas = replicas(2, 3) },
	} {
		t.Log(name)
		c.mustReject(place(change), ErrInvalid)
	}
	c.mustReject(place(func(p *partition.Configuration) {
		p.Primary = "n3"
		p.Replicas = replicas(3)
	}), ErrUnknownStore)

	c.mustApply(place(asItIs))
	c.wantPartition("3 n2 [n2] [] [] []")
}

// It may still see an old map, in which it is a primary.
func TestExpiredIncarnationMayNotReturn(t *testing.T) {
	t.Parallel()
	c := ephemeralCluster(t)
	c.mustApply(expire(1))
	again := RegisterNode{Node: node(1), StartsEmpty: true, Stateless: true}
	c.mustReject(again, ErrOldIncarnation)

	for i := range 2 * maxExpiredNodes {
		next := node(1000 + i)
		c.mustApply(RegisterNode{Node: next, StartsEmpty: true, Stateless: true})
		c.mustApply(expire(1000 + i))
	}
	if got := len(c.m.bookkeeping.RetiredStores); got != maxExpiredNodes {
		t.Errorf("%d expired incarnations are remembered, want %d", got, maxExpiredNodes)
	}
}

// No operator decided it, and nodes may fail for years.
func TestEphemeralRecoveryLeavesNoRecord(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: New()}
	c.mustApply(CreateCluster{
		ClusterID:   "c",
		Application: "cache",
		Settings:    partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 2, ExpectNodes: 2, Ephemeral: true},
	})
	for i := 1; i <= 2; i++ {
		c.mustApply(RegisterNode{Node: node(i), StartsEmpty: true, Stateless: true})
	}
	c.mustApply(PlacePartitions{Configurations: []partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1", Replicas: replicas(1, 2)},
	}})

	c.mustApply(c.changePartition("n2", 2))
	c.mustApply(expire(2))
	c.mustApply(RecoverPartition{Partition: 0, Node: "n1", Epoch: c.partition(0).Epoch})
	if got := c.partition(0).Primary; got != "n1" {
		t.Errorf("got primary %q, want n1", got)
	}
	if got := c.partition(0).Lineage; got != 7 {
		t.Errorf("got lineage %d, want still 7", got)
	}
	if got := c.m.Overrides(); len(got) != 0 {
		t.Errorf("got overrides %+v, want none", got)
	}
}

// A restarted server is empty. If the moves were limited, it would take minutes to get its replicas.
func TestEphemeralClusterDoesNotLimitMoves(t *testing.T) {
	t.Parallel()
	r := ephemeralCluster(t).m.Map().Rebalance
	if got := r.MaxConcurrentMoves; got < partition.MaxPartitions {
		t.Errorf("got a limit of %d moves, want at least %d", got, partition.MaxPartitions)
	}
	if got := r.MaxConcurrentMovesPerNode; got < partition.MaxPartitions {
		t.Errorf("got a limit of %d moves per node, want at least %d", got, partition.MaxPartitions)
	}
	if r.Throttle != 0 {
		t.Errorf("got a throttle of %d, want none", r.Throttle)
	}
}
