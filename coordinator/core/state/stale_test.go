package state

import (
	"math"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// An operator decides to recover a partition without a primary. Before the command is applied, the last in-sync
// replica returns and acknowledges writes.
func TestRecoveryOfOldEpochIsRejected(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2)) // n3 is a learner without the latest writes
	c.mustApply(emptyStore(c, 2))              // n2's disk is lost
	c.wantPartition("3 n1 [n1] [n2 n3] [] []")
	unsafe := c.unsafeRecoverPartition("n3", 8)
	c.mustApply(c.nextIncarnation(1, "n1", "n2", "n3"))
	c.wantPartition("4 n1 [n1] [n2 n3] [] []")
	c.mustReject(unsafe, ErrStale)

	c = threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1)) // n2 and n3 are eligible
	safe := c.recoverPartition("n2")
	c.mustApply(c.nextIncarnation(1, "n2", "n3"))
	c.wantPartition("3 n1 [n1] [n2 n3] [n2 n3] []")
	c.mustReject(safe, ErrStale)
}

func TestRemovalIsRejectedAfterUndrain(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(SetMembership{Node: "n4", Membership: partition.Removing})
	removal := c.removeNode("n4")
	forced := c.removeLostNode("n4")
	c.mustApply(SetMembership{Node: "n4", Membership: partition.Active})
	c.mustReject(removal, ErrStale)
	c.mustReject(forced, ErrStale)
}

// A node that was restarted since the command was proposed is neither removed nor replaced. With another disk, its
// incarnation number may be the same.
func TestCommandForEarlierIncarnationIsRejected(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 5)
	removal := c.removeLostNode("n3")
	replaced := markReplaced(3, 1)

	c.mustApply(emptyStore(c, 3))
	if n, _ := c.m.Map().Node("n3"); n.IncarnationNumber != 1 {
		t.Fatalf("got incarnation %d on the new disk, want 1, as on the old one", n.IncarnationNumber)
	}
	c.mustReject(removal, ErrStale)
	c.mustReject(replaced, ErrStale)

	removal = c.removeLostNode("n3")
	c.mustApply(c.nextIncarnation(3))
	c.mustReject(removal, ErrStale)
}

func TestSetWeightKeepsMembership(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	wantNode := func(membership partition.Membership, weight partition.Weight) {
		t.Helper()
		if n, _ := c.m.Map().Node("n4"); n.Membership != membership || n.Weight != weight {
			t.Errorf("n4: got %v with weight %v, want %v with %v", n.Membership, n.Weight, membership, weight)
		}
	}

	c.mustApply(SetMembership{Node: "n4", Membership: partition.Draining})
	c.mustApply(SetWeight{Node: "n4", Weight: 2})
	wantNode(partition.Draining, 2)
	c.mustApply(SetMembership{Node: "n4", Membership: partition.Active})
	wantNode(partition.Active, 2)

	c.mustApply(markReplaced(4, 1))
	c.mustApply(SetWeight{Node: "n4", Weight: 3})
	wantNode(partition.Replaced, 3)

	c.mustReject(SetWeight{Node: "n4"}, ErrInvalid)
	c.mustReject(SetWeight{Node: "n9", Weight: 1}, ErrUnknownNode)
}

// The rebalancer makes a returned node active again, but has not seen the operator's drain yet.
func TestReturnKeepsDrain(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 5)
	c.mustApply(markReplaced(4, 1))
	back := SetMembership{Node: "n4", Store: node(4).Store, IncarnationNumber: 1, PreviousMembership: partition.Replaced, Membership: partition.Active}

	c.mustApply(SetMembership{Node: "n4", Membership: partition.Draining})
	c.mustReject(back, ErrStale)

	c.mustApply(SetMembership{Node: "n4"})
	c.mustApply(back) // it is active already

	c.mustApply(markReplaced(4, 1))
	c.mustApply(back)
	if n, _ := c.m.Map().Node("n4"); n.Membership != partition.Active {
		t.Errorf("got membership %v, want %v", n.Membership, partition.Active)
	}
}

// Two drains may both be possible when they are proposed. Only one is applied.
func TestSecondDrainIsRejected(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(SetMembership{Node: "n4", Membership: partition.Draining})
	for _, membership := range []partition.Membership{partition.Draining, partition.Removing} {
		c.mustReject(SetMembership{Node: "n3", Membership: membership}, ErrTooFewNodes)
	}
	c.mustReject(markReplaced(3, 1), ErrTooFewNodes)
}

func TestRebalanceChangesAreIndependent(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	paused := true
	throttle := int64(1 << 20)
	c.mustApply(SetRebalance{Change: partition.RebalanceChange{Paused: &paused}})
	c.mustApply(SetRebalance{Change: partition.RebalanceChange{Throttle: &throttle}})
	want := partition.DefaultRebalance
	want.Paused = paused
	want.Throttle = throttle
	if got := c.m.Map().Rebalance; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A move must not start after a change of the nodes or of the rebalancing settings, such as a pause. A change of a
// partition does not matter.
func TestMovePlannedBeforePauseIsRejected(t *testing.T) {
	t.Parallel()
	paused := true
	for _, between := range []Command{
		SetRebalance{Change: partition.RebalanceChange{Paused: &paused}},
		SetMembership{Node: "n5", Membership: partition.Draining},
		SetWeight{Node: "n3", Weight: 4},
	} {
		c := threeReplicas(t, 5)
		planned := c.beginMove(partition.Move{From: "n3", To: "n4"})
		c.mustApply(between)
		c.mustReject(planned, ErrStale)

		restored, err := Restore(c.m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		if r := restored.Apply(c.index+1, planned); r.Err == nil {
			t.Errorf("after %+v, a machine restored from a snapshot started the move", between)
		}
	}

	c := threeReplicas(t, 5)
	planned := c.beginMove(partition.Move{From: "n3", To: "n4"})
	c.mustApply(c.changePartition("n1", 1, 2, 3))
	c.mustApply(planned)
}

func TestNodeRegistersWithFractionalWeight(t *testing.T) {
	t.Parallel()
	m := New()
	m.Apply(1, CreateCluster{ClusterID: "c", Application: "a", Settings: partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}})
	r := m.Apply(2, RegisterNode{Node: partition.Node{ID: "n1", Store: 1, IncarnationNumber: 1, PeerAddr: "a:1", Weight: 0.25}})
	if n, _ := m.Map().Node("n1"); r.Err != nil || n.Weight != 0.25 {
		t.Errorf("got %+v and %v, want weight 0.25", n, r.Err)
	}
	if _, err := Decode(encode(partition.FirstClusterVersion, SetWeight{Node: "n1", Weight: partition.Weight(math.NaN())})); err == nil {
		t.Error("a weight that is not a number was decoded")
	}
}
