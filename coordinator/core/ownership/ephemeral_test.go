package ownership

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// ephemeralMap returns the map of an ephemeral cluster with nodes n1 to n3. The listed partitions are
// lost, and n1 is primary of the others.
func ephemeralMap(partitions int, lost ...int) *partition.Map {
	m := &partition.Map{
		Version:   1,
		ClusterID: "c",
		Settings:  partition.Settings{Partitions: partitions, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 3, Ephemeral: true},
	}
	for i := 1; i <= 3; i++ {
		m.Nodes = append(m.Nodes, partition.Node{
			ID:                partition.NodeID(fmt.Sprint("n", i)),
			Store:             partition.StoreID(i),
			IncarnationNumber: 1,
			IncarnationID:     5,
			Weight:            1,
		})
	}

	for i := range partitions {
		m.Partitions = append(m.Partitions, partition.Configuration{
			ID:        partition.ID(i),
			Epoch:     1,
			Lineage:   1,
			MinInSync: 1,
			Primary:   "n1",
			Replicas:  []partition.Replica{{Node: "n1", Store: 1}},
		})
	}
	for _, i := range lost {
		m.Partitions[i].Primary = ""
		m.Partitions[i].Replicas = nil
	}
	return m
}

// renewalOf returns a renewal of a node's incarnation in ephemeralMap.
func renewalOf(id partition.NodeID) *Renewal {
	return &Renewal{Session: partition.OwnerSession{Node: id, Incarnation: incarnation}}
}

func newLessor(now time.Duration) *Lessor {
	l := NewLessor(0)
	l.BecameLeader(now, 1, nil)
	return l
}

func TestNodeExpiresAfterItsLease(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(1)
	expired := func(now time.Duration) string { return fmt.Sprint(len(l.ExpiredNodes(now, m, nil))) }

	if got := expired(start); got != "0" {
		t.Errorf("when the leader sees the nodes first: got %s expired", got)
	}

	for _, id := range []partition.NodeID{"n1", "n2"} {
		if !l.Reply(start+Lease, m, nil, renewalOf(id)).NodeRenewed {
			t.Errorf("%s has no lease", id)
		}
	}
	if got := expired(start + Expiry - tick); got != "0" {
		t.Errorf("before the wait is over: got %s expired", got)
	}

	if got := expired(start + Expiry); got != "1" { // n3
		t.Errorf("after the wait: got %s expired, want 1", got)
	}
	if l.Reply(start+Expiry, m, nil, renewalOf("n3")).NodeRenewed {
		t.Error("a node has a lease after its removal was proposed")
	}

	l.BecameLeader(start+Expiry, 2, nil)
	if got := expired(start + Expiry); got != "0" {
		t.Errorf("a new leader does not wait: got %s expired", got)
	}
}

func TestOnlyCurrentIncarnationIsRenewed(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(1)
	earlier := renewalOf("n1")
	earlier.Session.Incarnation.ID++
	if l.Reply(start, m, nil, earlier).NodeRenewed || l.Reply(start, m, nil, renewalOf("n9")).NodeRenewed {
		t.Error("a node has a lease that the map does not name")
	}
}

// A renewal that was sent before may arrive later.
func TestResignedNodeExpiresAtOnce(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(1)
	r := renewalOf("n1")
	r.Resign = true
	if l.Reply(start, m, nil, r).NodeRenewed || l.Reply(start, m, nil, renewalOf("n1")).NodeRenewed {
		t.Error("a node that has resigned has a lease")
	}
	if got := l.ExpiredNodes(start, m, nil); len(got) != 1 || got[0].Node != "n1" {
		t.Errorf("got %+v, want n1 expired", got)
	}
}

func TestLostPartitionsAreSpread(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(7, 1, 2, 3, 4, 5)
	lineage := uint32(0)
	m.Partitions[5].Eligible = []partition.Replica{{Node: "n3", Store: 3}}
	m.Partitions[4].Eligible = []partition.Replica{{Node: "n9", Store: 9}}

	commands := l.LostPartitions(start, m, []partition.NodeID{"n1", "n2", "n3"}, func() uint32 { lineage++; return lineage })
	if len(commands) != 2 || commands[0] != (state.Command(state.RecoverPartition{Partition: 5, Node: "n3", Epoch: 1})) {
		t.Fatalf("got %+v, want partition-5 recovered on n3, and others placed", commands)
	}
	got := ""
	for _, c := range commands[1].(state.PlaceEmpty).Configurations {
		got += fmt.Sprint(c.ID, " ", c.Primary, " ", c.Epoch, " ", c.Lineage, "; ")
	}
	if want := "partition-1 n2 2 2; partition-2 n3 2 3; partition-3 n2 2 4; "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A node may be cut off from the leader only. It then renews its lease through other coordinators.
func TestEligibleReplicaNeedsOnlyALease(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(2, 1)
	m.Partitions[1].Eligible = []partition.Replica{{Node: "n2", Store: 2}}
	lost := func(now time.Duration) []state.Command {
		return l.LostPartitions(now, m, []partition.NodeID{"n1", "n3"}, func() uint32 { return 9 })
	}

	if got := lost(start); len(got) != 0 {
		t.Errorf("got %+v, want to wait for n2", got)
	}

	l.Reply(start, m, nil, renewalOf("n2"))
	if got := lost(start + tick); len(got) != 1 || got[0] != (state.Command(state.RecoverPartition{Partition: 1, Node: "n2", Epoch: 1})) {
		t.Errorf("got %+v, want partition-1 recovered on n2", got)
	}
}

// The first nodes of a restarted cluster must not get everything, also while the lease of an old
// process still lasts.
func TestLostClusterWaitsForItsNodes(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(3, 0, 1)
	two := []partition.NodeID{"n2", "n3"}
	three := []partition.NodeID{"n2", "n3", "n4"}
	lost := func(now time.Duration, live []partition.NodeID) int {
		return len(l.LostPartitions(now, m, live, func() uint32 { return 9 }))
	}

	if lost(start, nil)+lost(start+time.Hour, two) != 0 {
		t.Error("placed before all nodes are there")
	}
	if lost(start+time.Hour+tick, three) != 1 {
		t.Error("not placed when all nodes are there")
	}
	if lost(start+time.Hour+gatherTime, two) != 1 {
		t.Error("not placed although a node does not return")
	}
}

// A process registers again if the reply was lost.
func TestRegistrationBeginsLease(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(1)
	l.ExpiredNodes(start, m, nil)

	if !l.Registered(start+Lease, m, &m.Nodes[0]) {
		t.Error("a registered node has no lease")
	}

	if got := l.ExpiredNodes(start+Expiry, m, nil); len(got) != 2 {
		t.Errorf("got %+v, want n2 and n3 expired", got)
	}
	if l.Registered(start+Expiry, m, &m.Nodes[1]) {
		t.Error("a node may act after its removal was proposed")
	}

	m.Settings.Ephemeral = false
	if !l.Registered(start+Expiry, m, &m.Nodes[1]) {
		t.Error("a node of another cluster needs a lease")
	}
}

func TestNodeLeaseBeginsAgainUnlessResigned(t *testing.T) {
	t.Parallel()
	var l NodeLease
	l.Extend(start)
	if !l.IsValid(start+Lease-tick) || l.IsValid(start+Lease) {
		t.Error("the lease does not last from the sending of the request")
	}

	l.Extend(start + Lease)
	if !l.IsValid(start + Lease) {
		t.Error("the lease does not begin again")
	}

	l.Resign()
	l.Extend(start + Lease)
	if l.IsValid(start + Lease) {
		t.Error("a late reply renews the lease of a node that has resigned")
	}
}

// The last live node may be removed after the coordinator asked which nodes are live.
func TestLostPartitionsWithoutLiveNodeInMap(t *testing.T) {
	t.Parallel()
	l := newLessor(start)
	m := ephemeralMap(2, 0, 1)
	m.Nodes = nil
	if got := l.LostPartitions(start+time.Hour, m, []partition.NodeID{"n1"}, func() uint32 { return 9 }); len(got) != 0 {
		t.Errorf("got %+v, want nothing before a node is there", got)
	}
}
