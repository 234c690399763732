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

// The large partition fits on no node, until that node has given small replicas to the others.
func TestRandomSmallReplicasMakeSpaceForLargeOne(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(3, 5).Draw(t, "nodes")
		w := newDiskCluster(t, nodes, partition.Settings{Partitions: 32, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1})
		for i := range w.sizes {
			w.sizes[i] = rapid.Int64Range(100, 250).Draw(t, "size")
		}
		for i := range nodes {
			w.disks[nodeID(i+1)] = testReserve + 10_000
		}

		large := rapid.IntRange(0, 31).Draw(t, "partition")
		w.sizes[large] = rapid.Int64Range(8000, 8500).Draw(t, "large size")
		from := w.m.Map().Partitions[large].Primary
		if rapid.Bool().Draw(t, "drain") {
			w.apply(state.SetMembership{Node: from, Membership: partition.Draining})
		} else {
			w.disks[from] = testReserve + 8100
		}

		w.settle()
		if w.m.Map().Partitions[large].Contains(from) {
			t.Fatalf("the large partition stays on %s: %+v", from, w.explain())
		}
	})
}

// A move between nodes on one disk frees nothing.
func TestRandomMovesOnSharedDiskEnd(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(3, 6).Draw(t, "nodes")
		w := newDiskCluster(t, nodes, threeReplicas(16))
		for i := range w.sizes {
			w.sizes[i] = 10_000 / rapid.Int64Range(1, 100).Draw(t, "rank")
			w.sharedDisk += 3 * w.sizes[i]
		}
		w.sharedDisk += w.sharedDisk * rapid.Int64Range(0, 20).Draw(t, "percent free") / 100
		w.join(nodes + 1)
		w.settle()
		if w.copies > 48 {
			t.Fatalf("got %d copies of 48 replicas", w.copies)
		}
	})
}

func TestDiskThatFillsRepeatedlyIsRefilledOnce(t *testing.T) {
	t.Parallel()
	w := newDiskCluster(t, 6, threeReplicas(16))
	id := nodeID(1)

	for round, want := range []int{8, 0, 0, 0} {
		w.disks[id] = 1
		w.settle()
		w.disks[id] = hugeDisk
		w.report()
		w.now += 24 * time.Hour
		w.settle()
		if got := w.replicaCount(id); got != want {
			t.Fatalf("day %d: got %d replicas, want %d", round, got, want)
		}
	}

	w.suspect(id)
	w.restart(id)
	w.settle()
	if got := w.replicaCount(id); got != 8 {
		t.Errorf("after a restart: got %d replicas, want 8", got)
	}
}

func TestNodeWithQuotaIsRefilledEverMoreRarely(t *testing.T) {
	t.Parallel()
	w := newDiskCluster(t, 6, threeReplicas(16))
	w.hasQuota = nodeID(1)
	w.disks[w.hasQuota] = 600

	busyHours := 0
	for range 100 {
		before := w.copies
		w.settle()
		busyHours += min(1, w.copies-before)
		w.now += time.Hour
	}
	if busyHours < 3 || busyHours > 6 {
		t.Errorf("replicas moved in %d of 100 hours, want 3 to 6", busyHours)
	}
}

// A node seems to make space by giving replicas away, but a shared disk gains nothing.
func TestFutileClearingIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := newDiskCluster(t, 3, partition.Settings{Partitions: 16, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1})
	w.sizes[0] = 2000
	w.sharedDisk = 3500 + testReserve + 2200
	w.apply(state.SetMembership{Node: w.m.Map().Partitions[0].Primary, Membership: partition.Draining})
	w.settle()
	if len(w.r.cleared) == 0 || len(w.planState().Unplaced) != 1 {
		t.Errorf("got %+v after clearing %v, want one unplaced partition after an attempt", w.explain(), w.r.cleared)
	}
}
