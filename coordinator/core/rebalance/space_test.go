package rebalance

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// With skewed sizes and finite disks, no copy takes a headroom, moves end, and no node stays short needlessly.
// TestPlantedPlacementBugs in scripts/simulate shows that these checks can fail.
func TestRandomSizesAndDisks(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 3).Draw(t, "factor")
		nodes := rapid.IntRange(factor, 7).Draw(t, "nodes")
		w := newDiskCluster(t, nodes, partition.Settings{
			Partitions: 1 << rapid.IntRange(2, 6).Draw(t, "log of partitions"), ReplicationFactor: factor, MinInSync: factor/2 + 1, ExpectNodes: factor,
		})
		total := int64(0)
		for i := range w.sizes {
			w.sizes[i] = 10_000 / rapid.Int64Range(1, 100).Draw(t, "rank")
			total += w.sizes[i]
		}
		resize := func(id partition.NodeID) {
			percent := rapid.SampledFrom([]int64{130, 300, 105, 70, 170, 30, 1}).Draw(t, "disk, in percent of a share")
			w.disks[id] = testReserve + total*int64(factor)/int64(nodes)*percent/100
		}
		for i := range nodes {
			resize(nodeID(i + 1))
		}
		for range rapid.IntRange(0, 6).Draw(t, "events") {
			for range rapid.IntRange(0, 5).Draw(t, "seconds") {
				w.runSecond()
			}
			id := nodeID(rapid.IntRange(1, nodes).Draw(t, "node"))
			switch rapid.IntRange(0, 4).Draw(t, "event") {
			case 0:
				nodes++
				w.join(nodes)
				resize(nodeID(nodes))
			case 1:
				resize(id)
			case 2:
				w.sizes[rapid.IntRange(0, len(w.sizes)-1).Draw(t, "partition")] += total / 4
			case 3:
				w.apply(state.SetWeight{Node: id, Weight: partition.Weight(rapid.IntRange(1, 12).Draw(t, "weight")) / 4})
			case 4:
				if w.m.Map().ActiveNodes() > factor {
					w.apply(state.SetMembership{Node: id, Membership: partition.Draining})
				}
			}
		}
		w.settle()
		w.checkShortNodes()
	})
}

func TestSmallDiskNeverFillsWhileDataGrows(t *testing.T) {
	t.Parallel()
	w := newDiskCluster(t, 6, threeReplicas(32))
	w.disks[nodeID(1)] = 3000
	for range 200 {
		for i := range w.sizes {
			w.sizes[i] += 3
		}
		w.runSecond()
		if w.health[nodeID(1)].DiskFull {
			t.Fatalf("the disk is full after %v", w.now)
		}
	}
	w.settle()
	if left := w.replicaCount(nodeID(1)); left != 3 || w.copies != 13 {
		t.Errorf("%d of 16 replicas are left after %d copies, want 3 after 13", left, w.copies)
	}
}

// With one replica the full node stays in sync. With three it becomes a learner.
func TestDiskThatAnotherProcessFillsIsEmptied(t *testing.T) {
	t.Parallel()
	for _, factor := range []int{1, 3} {
		w := newDiskCluster(t, 6, partition.Settings{Partitions: 32, ReplicationFactor: factor, MinInSync: factor/2 + 1, ExpectNodes: 3})
		had := w.replicaCount(nodeID(1))
		w.disks[nodeID(1)] = 1
		w.settle()
		if left := w.replicaCount(nodeID(1)); left != 0 || w.copies != had {
			t.Errorf("factor %d: %d of %d replicas are left after %d copies, want one copy of each", factor, left, had, w.copies)
		}
		w.disks[nodeID(1)] = hugeDisk
		w.settle()
		if e := w.explain(); w.replicaCount(nodeID(1)) < had-1 || len(e.Obstacles) > 0 {
			t.Errorf("factor %d, with free space again: got %d replicas and %+v, want the node's share", factor, w.replicaCount(nodeID(1)), e)
		}
	}
}

func TestLargePartitionIsNotCopiedWhereItDoesNotFit(t *testing.T) {
	t.Parallel()
	for large := range 32 {
		w := newDiskCluster(t, 6, threeReplicas(32))
		w.sizes[large] = 3100
		w.join(7)
		w.disks[nodeID(7)] = 3000
		w.settle()
		if got := w.replicaCount(nodeID(7)); got < 10 {
			t.Errorf("partition %d is large: the new node has %d replicas, want its share", large, got)
		}
	}
}

// The map does not change when the disks do, so the rebalancer must plan again by itself.
func TestPartitionThatFitsNowhereIsNamed(t *testing.T) {
	t.Parallel()
	w := newDiskCluster(t, 2, partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1})
	w.sizes[0] = 9500
	w.settle()
	w.disks[nodeID(1)] = 10_000
	w.disks[nodeID(2)] = 10_000
	w.settle()
	if got, want := w.planState().Unplaced, []partition.Unplaced{{Bytes: 9500, Reason: "n01 is short of disk space"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	w.disks[nodeID(2)] = 20_000
	w.settle()
	if got := w.planState().Unplaced; len(got) > 0 || w.replicaCount(nodeID(1)) > 0 {
		t.Errorf("with a larger disk: got %v after %d copies, want the partition moved", got, w.copies)
	}
}

func TestLearnerWhoseSnapshotDoesNotFitIsReplaced(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 7, threeReplicas(1)) // n01, n04 and n07 are one zone
	noSpace := liveness.Health{State: liveness.Live, Learners: []liveness.Learner{{NoSpace: true}}}
	w.suspect(nodeID(1))
	w.health[nodeID(1)] = noSpace
	w.health[nodeID(4)] = noSpace // the first copy must be cancelled
	w.run(5 * time.Second)
	if c := w.m.Map().Partitions[0]; !c.InSync(nodeID(7)) || len(c.Learners) > 0 {
		t.Errorf("got %+v, want the replica on n07", c)
	}
}
