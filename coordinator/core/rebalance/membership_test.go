package rebalance

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// wantMembership checks a node's membership, and whether it has replicas.
func (w *testCluster) wantMembership(when string, id partition.NodeID, want partition.Membership, wantReplicas bool) {
	w.t.Helper()
	got := w.membership(id)
	replicas := w.replicaCount(id)
	if got != want || replicas > 0 != wantReplicas {
		w.t.Fatalf("%s: node %s is %v with %d replicas, want %v, with replicas: %v", when, id, got, replicas, want, wantReplicas)
	}
}

func TestDeadNodeIsReplacedAfterTimeout(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 5, threeReplicas(32))
	w.suspect(nodeID(2))
	w.run(59 * time.Second)
	w.wantMembership("after 59 s", nodeID(2), partition.Active, true)
	w.run(20 * time.Second)
	w.wantMembership("after 79 s", nodeID(2), partition.Replaced, false)
	w.restart(nodeID(2))
	w.runUntilIdle()
	w.wantMembership("after its return", nodeID(2), partition.Active, true)
}

// A node that was cut off for longer than the timeout returns without a new incarnation.
func TestReconnectedNodeGetsItsShareAgain(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 5, threeReplicas(32))
	w.suspect(nodeID(2))
	w.run(80 * time.Second)
	w.wantMembership("after 80 s", nodeID(2), partition.Replaced, false)
	w.health[nodeID(2)] = liveness.Health{State: liveness.Live}
	w.runUntilIdle()
	w.wantMembership("after its return", nodeID(2), partition.Active, true)
}

func TestDeadNodeIsKeptWithoutSpareNodes(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(8))
	w.suspect(nodeID(2))
	for range 1000 {
		w.tick()
	}
	w.wantMembership("after 100 s", nodeID(2), partition.Active, true)
}

func TestRemovingNodeIsRemovedWhenEmpty(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 4, threeReplicas(16))
	w.apply(state.SetMembership{Node: nodeID(1), Membership: partition.Removing})
	w.runUntilIdle()
	if n, known := w.m.Map().Node(nodeID(1)); known {
		t.Errorf("got %+v in the map, want the node removed", n)
	}
}

// Time in which the process was stopped does not count: no node could return in it.
func TestPausedProcessReplacesNoNode(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 5, threeReplicas(16))
	w.suspect(nodeID(1))
	w.run(30 * time.Second)
	w.now += time.Hour
	w.run(10 * time.Second) // a node is replaced after a minute
	if got := w.membership(nodeID(1)); got != partition.Active {
		t.Errorf("after 40 s and a pause the node is %v, want active", got)
	}
	w.run(30 * time.Second)
	if got := w.membership(nodeID(1)); got != partition.Replaced {
		t.Errorf("after 70 s and a pause the node is %v, want replaced", got)
	}
}
