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

// unwritable returns the partitions that reject writes.
func (w *testCluster) unwritable() (ids []partition.ID) {
	for _, c := range w.m.Map().Partitions {
		if len(c.Replicas) < c.MinInSync {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// In a large loss, the partitions that reject writes get the copies that they need, and no other partition gets one.
func TestLargeLossRepairsOnlyWrites(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ nodes, factor, minInSync, lost int }{
		"two of five":                 {5, 3, 2, 2},
		"two of four":                 {4, 3, 2, 2},
		"two copies are needed":       {7, 5, 3, 4},
		"a write needs every replica": {6, 3, 3, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newDiskCluster(t, test.nodes, partition.Settings{
				Partitions:        32,
				ReplicationFactor: test.factor,
				MinInSync:         test.minInSync,
				ExpectNodes:       test.nodes,
			})
			for i := range test.lost {
				w.suspect(nodeID(i + 1))
			}

			needed := 0
			for _, c := range w.m.Map().Partitions {
				needed += max(0, c.MinInSync-len(c.Replicas))
			}

			for range 59 {
				w.runSecond()
			}
			forecast := w.planState().WriteRepairs(w.m.Map())
			want := partition.WriteRepairs{Planned: len(w.unwritable())}
			if want.Planned == 0 {
				t.Fatal("after 59 s: no partition rejects writes, want some")
			}
			if w.copies > 0 {
				t.Fatalf("after 59 s: got %d copies, want none", w.copies)
			}
			if forecast != want {
				t.Fatalf("after 59 s: got the forecast %+v, want %+v", forecast, want)
			}

			w.settle()
			if left := w.unwritable(); len(left) > 0 || w.copies != needed {
				t.Errorf("got %d copies, and %v reject writes; want %d, and none", w.copies, left, needed)
			}

			for i := range test.lost {
				w.wantMembership("after the repair", nodeID(i+1), partition.Active, w.replicaCount(nodeID(i+1)) > 0)
				w.restart(nodeID(i + 1))
			}
			w.runUntilIdle()
		})
	}
}

// Each copy fits, but not all together. runSecond checks that none takes the headroom.
func TestLargeLossRepairsWhatFits(t *testing.T) {
	t.Parallel()
	w := newDiskCluster(t, 4, threeReplicas(32))
	w.suspect(nodeID(2))
	w.suspect(nodeID(3))
	for _, id := range []partition.NodeID{nodeID(1), nodeID(4)} {
		w.disks[id] = testReserve + (w.disk(id).stored+350)*100/85 // three copies fit
	}

	w.runSecond()
	want := partition.WriteRepairs{Planned: 6, NoTarget: len(w.unwritable()) - 6}
	if got := w.planState().WriteRepairs(w.m.Map()); got != want {
		t.Errorf("got the forecast %+v, want %+v", got, want)
	}

	for range 60 {
		w.runSecond()
	}
	w.settle()
	left := w.unwritable()
	if unplaced := w.planState().Unplaced; len(left) != want.NoTarget || len(unplaced) != want.NoTarget {
		t.Errorf("%v reject writes, and %v are unplaced; want %d of each", left, unplaced, want.NoTarget)
	}
}
