package rebalance

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

func TestNewNodeGetsItsShare(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(64))
	w.join(4) // in the zone of n01
	w.runUntilIdle()
	if got := w.replicaCount(nodeID(4)); got != 32 {
		t.Errorf("got %d replicas on the new node, want 32", got)
	}
}

func TestPausedRebalancingBeginsNoMoves(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(16))
	paused := partition.DefaultRebalance
	paused.Paused = true
	w.apply(state.SetRebalance{Change: paused.AsChange()})
	w.join(4)
	for range 100 {
		if n := w.tick(); n > 0 {
			t.Fatalf("got %d commands while rebalancing is paused, want none", n)
		}
	}
}

func TestMoveToDeadNodeIsCancelled(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(4))
	w.join(4)
	for len(w.m.Map().Moves) == 0 {
		w.tick()
	}

	w.suspect(nodeID(4))
	w.tick()
	moves := w.m.Map().Moves
	replicas := w.replicaCount(nodeID(4))
	if len(moves) > 0 || replicas > 0 {
		t.Errorf("got moves %v and %d replicas on the dead node, want none", moves, replicas)
	}
}

// A slow node hands its primaries over. They do not return, and its replicas stay, until no node
// reports it as slow.
func TestSlowNodeGetsNoPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 4, threeReplicas(16))
	slow := nodeID(2)
	for _, c := range w.m.Map().Partitions {
		if c.Primary == slow {
			to := c.Replicas[0].Node
			if to == slow {
				to = c.Replicas[1].Node
			}
			w.apply(state.ChangePartitions{Changes: []partition.Change{{Partition: c.ID, Epoch: c.Epoch, Primary: to, Replicas: c.Replicas, Reason: "slow"}}})
		}
	}

	w.health[slow] = liveness.Health{State: liveness.Live, ReportedSlowBy: []partition.NodeID{nodeID(1)}}
	had := w.replicaCount(slow)
	w.run(5 * time.Minute) // longer than ReplaceAfter
	primaries := w.m.Map().PrimaryCounts()[slow]
	replicas := w.replicaCount(slow)
	if had == 0 {
		t.Error("the slow node had no replicas to keep")
	}
	if primaries > 0 {
		t.Errorf("got %d primaries on the slow node, want none", primaries)
	}
	if replicas != had {
		t.Errorf("got %d replicas on the slow node, want still %d", replicas, had)
	}

	w.health[slow] = liveness.Health{State: liveness.Live}
	w.run(time.Minute)
	if w.m.Map().PrimaryCounts()[slow] == 0 {
		t.Error("got no primaries on the node that is no longer slow, want its share")
	}
}

// An excess replica is being removed when the nodes of the other ones are lost.
func TestRemovalOfTheLastReplicaIsCancelled(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 3})
	c := w.m.Map().Partitions[0]
	w.apply(state.BeginMoves{Version: w.m.Map().Version, Moves: []partition.Move{{Partition: 0, From: c.Primary, Reason: "one too many"}}})
	if len(w.m.Map().Moves) != 1 {
		t.Fatal("the move has not begun")
	}

	for _, command := range w.r.Tick(w.now, w.m.Map(), w.health) {
		w.apply(command)
	}
	if moves := w.m.Map().Moves; len(moves) != 0 {
		t.Errorf("got %v, want the move cancelled", moves)
	}
}
