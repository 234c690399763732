package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// endMove returns the command that completes or cancels the move of partition 0.
func (c *cluster) endMove(cancel bool) EndMoves {
	c.t.Helper()
	v, ok := c.m.Map().Move(0)
	if !ok {
		c.t.Fatal("partition-0 has no move")
	}
	return EndMoves{Moves: []MoveEnd{{Partition: 0, StartVersion: v.StartVersion, Cancel: cancel}}}
}

func TestMoveAddsBeforeItRemoves(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.wantPartition("2 n1 [n1 n2 n3] [n4] [] []")
	c.mustReject(c.endMove(false), ErrMoveNotDone)
	c.mustReject(c.beginMove(partition.Move{From: "n2", To: "n4"}), ErrMoveInProgress)
	c.mustApply(c.changePartition("n1", 1, 2, 3, 4))
	c.mustApply(c.endMove(false))
	c.wantPartition("4 n1 [n1 n2 n4] [] [] []")
	if n := len(c.m.Map().Moves); n != 0 {
		t.Errorf("got %d moves, want none", n)
	}
}

// The primary's change that removes the outgoing replica also completes the move.
func TestChangeCompletesMove(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.mustApply(c.changePartition("n1", 1, 2)) // n3 has failed, and n4 is not in sync yet
	c.wantPartition("3 n1 [n1 n2] [n3 n4] [] []")
	c.mustApply(c.changePartition("n1", 1, 2, 3))
	c.mustApply(c.changePartition("n1", 1, 2, 3, 4))
	c.mustApply(c.changePartition("n1", 1, 2, 4))
	c.wantPartition("6 n1 [n1 n2 n4] [] [] []")
	if n := len(c.m.Map().Moves); n != 0 {
		t.Errorf("got %d moves, want none", n)
	}
}

func TestMoveOfPrimaryNeedsHandover(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.beginMove(partition.Move{From: "n1", To: "n4"}))
	c.mustApply(c.changePartition("n1", 1, 2, 3, 4))
	c.mustReject(c.endMove(false), ErrMoveNotDone)
	c.mustApply(c.changePartition("n4", 1, 2, 3, 4))
	c.mustApply(c.endMove(false))
	c.wantPartition("5 n4 [n2 n3 n4] [] [] []")
}

func TestCancelledMoveRemovesLearner(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	late := c.endMove(true)
	c.mustApply(late)
	c.wantPartition("3 n1 [n1 n2 n3] [] [] []")
	c.mustReject(late, ErrNoMove)

	// An incoming replica that is in sync stays. The next plan removes it.
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.mustReject(late, ErrNoMove) // another move of the same partition
	c.mustApply(c.changePartition("n1", 1, 2, 3, 4))
	c.mustApply(c.endMove(true))
	c.wantPartition("5 n1 [n1 n2 n3 n4] [] [] []")

	c.mustApply(c.beginMove(partition.Move{From: "n4"}))
	c.mustApply(c.endMove(false))
	c.wantPartition("6 n1 [n1 n2 n3] [] [] []")
}

// Other replicas failed during the move. With two left in sync, none may be removed.
func TestMoveKeepsMinInSync(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.beginMove(partition.Move{From: "n2", To: "n4"}))
	c.mustApply(c.changePartition("n1", 1, 2, 3, 4))
	c.mustApply(c.changePartition("n4", 2, 4))
	c.mustReject(c.endMove(false), ErrMoveNotDone)
}

func TestInvalidMoveIsRejected(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 5)
	c.mustApply(SetMembership{Node: "n5", Membership: partition.Draining})
	for want, moves := range map[error][]partition.Move{
		ErrInvalid:     {{}, {From: "n1", To: "n1"}, {Primary: "n1"}, {Primary: "n2", To: "n4"}},
		ErrHasReplica:  {{To: "n2"}},
		ErrNoReplica:   {{From: "n4"}, {From: "n4", To: "n5"}},
		ErrNotActive:   {{From: "n1", To: "n5"}},
		ErrUnknownNode: {{To: "n9"}},
		ErrNotInSync:   {{Primary: "n4"}},
		ErrNotPlaced:   {{Partition: 7, To: "n4"}},
	} {
		for _, v := range moves {
			c.mustReject(c.beginMove(v), want)
		}
	}
}

func TestMoveTransfersPrimaryRole(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.beginMove(partition.Move{Primary: "n2"}))
	c.wantPartition("1 n1 [n1 n2 n3] [] [] []")
	c.mustReject(c.endMove(false), ErrMoveNotDone)
	c.mustApply(c.changePartition("n2", 1, 2, 3))
	c.mustApply(c.endMove(false))
	c.wantPartition("2 n2 [n1 n2 n3] [] [] []")
}

// The replica of a dead node is a learner, so its removal does not change the in-sync set.
func TestReplaceDeadNode(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.changePartition("n1", 1, 2))

	c.mustReject(markReplaced(3, 2), ErrStale)
	c.mustApply(markReplaced(3, 1))

	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.mustApply(c.changePartition("n1", 1, 2, 4))
	c.mustApply(c.endMove(false))
	c.wantPartition("5 n1 [n1 n2 n4] [] [] []")

	// When the node returns, it is active, without a replica of the partition.
	c.mustApply(c.nextIncarnation(3))
	if n, _ := c.m.Map().Node("n3"); n.Membership != partition.Active {
		t.Errorf("got membership %v, want %v", n.Membership, partition.Active)
	}
	c.wantPartition("5 n1 [n1 n2 n4] [] [] []")
}

func TestReturnedNodeKeepsReplicas(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(markReplaced(3, 1))
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.wantPartition("3 n1 [n1 n2] [n3 n4] [] []")
	c.mustApply(c.nextIncarnation(3))
	c.wantPartition("4 n1 [n1 n2] [n3] [] []")
	if n := len(c.m.Map().Moves); n != 0 {
		t.Errorf("got %d moves, want none", n)
	}
}

func TestMoveKeepsEligibleReplica(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 5)
	c.mustApply(c.changePartition("n1", 1)) // n2 and n3 are eligible
	c.mustApply(c.beginMove(partition.Move{From: "n2"}))
	c.mustReject(c.endMove(false), ErrMoveNotDone)
	c.mustApply(c.endMove(true))
	c.wantPartition("2 n1 [n1] [n2 n3] [n2 n3] []")
}

func TestMembershipSurvivesRestart(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(SetMembership{Node: "n2", Membership: partition.Draining})
	c.mustApply(SetWeight{Node: "n2", Weight: 0.5})

	next := c.nextIncarnation(2)
	next.Node.Weight = 0
	next.Node.Membership = partition.Active
	c.mustApply(next)
	if n, _ := c.m.Map().Node("n2"); n.Membership != partition.Draining || n.Weight != 0.5 {
		t.Errorf("after a restart: got %v with weight %v, want %v with 0.5", n.Membership, n.Weight, partition.Draining)
	}

	c.mustReject(markReplaced(2, 2), ErrStale)
	c.mustReject(SetMembership{Node: "n2", Membership: partition.Replaced}, ErrInvalid)
	c.mustApply(SetMembership{Node: "n2"})
	c.mustReject(SetMembership{Node: "n9"}, ErrUnknownNode)
}

func TestRemovedStoreCannotRegister(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustReject(c.removeNode("n3"), ErrStale)
	c.mustApply(SetMembership{Node: "n3", Membership: partition.Removing})
	c.mustReject(c.removeNode("n3"), ErrHoldsReplicas)

	next := c.nextIncarnation(3)
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.mustApply(c.changePartition("n1", 1, 2, 3, 4))
	c.mustApply(c.endMove(false))
	c.mustApply(c.removeNode("n3"))

	c.mustReject(next, ErrStoreRemoved)
	next.Node.ID = "n7"
	c.mustReject(next, ErrStoreRemoved)

	next.Node.ID = "n3"
	next.Node.Store = 777
	next.AcceptedIncarnation = partition.Incarnation{}
	c.mustApply(next)
}

func TestRemoveLostNode(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.beginMove(partition.Move{From: "n3", To: "n4"}))
	c.mustApply(c.removeLostNode("n1", "n2"))
	c.wantPartition("3 n2 [n2 n3] [n4] [] []")
	c.mustApply(c.removeLostNode("n3"))
	c.wantPartition("4 n2 [n2] [n4] [] []")
	if n := len(c.m.Map().Moves); n != 0 {
		t.Errorf("got %d moves of a removed node, want none", n)
	}
	c.mustApply(c.removeLostNode("n2"))
	c.wantPartition("5  [] [n4] [] [n2]")
}

// A coordinator of release 0.2.0 may apply the same command, so the default of its cluster version never changes.
func TestDefaultThrottleFollowsClusterVersion(t *testing.T) {
	t.Parallel()
	settings := partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
	for version, throttle := range map[partition.ClusterVersion]int64{partition.FirstClusterVersion: 8 << 20, partition.ClusterVersion3: 32 << 20} {
		m := New()
		m.Apply(1, CreateCluster{ClusterID: "c", Application: "a", Settings: settings, ClusterVersion: version})
		want := partition.RebalanceSettings{MaxConcurrentMoves: 4096, MaxConcurrentMovesPerNode: 4, Throttle: throttle}
		if got := m.Map().Rebalance; got != want {
			t.Errorf("cluster version %d: got %+v, want %+v", version, got, want)
		}
	}
}

func TestRebalanceSettings(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustReject(SetRebalance{Change: partition.RebalanceSettings{MaxConcurrentMoves: -1}.AsChange()}, ErrInvalid)
	want := partition.RebalanceSettings{Paused: true, MaxConcurrentMoves: 1, MaxConcurrentMovesPerNode: 1}
	c.mustApply(SetRebalance{Change: want.AsChange()})
	if got := c.m.Map().Rebalance; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
