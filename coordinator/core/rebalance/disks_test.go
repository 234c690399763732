package rebalance

import (
	"cmp"
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	testReserve = 100
	hugeDisk    = 1 << 30
)

// diskCluster is a testCluster whose partitions have sizes, and whose disks are finite. A copy takes its
// space at its end, and nodes report only once a second.
type diskCluster struct {
	*testCluster
	sizes      []int64
	disks      map[partition.NodeID]int64 // the bytes that other processes leave to each node; hugeDisk if it is missing
	hasQuota   partition.NodeID           // this node reports much free space, also when it is full
	sharedDisk int64                      // if this is not 0, all nodes are on one disk of that size
	copies     int                        // the copies that have begun
}

// newDiskCluster returns a cluster whose partitions have 100 bytes each.
func newDiskCluster(t rapid.TB, nodes int, s partition.Settings) *diskCluster {
	return &diskCluster{testCluster: newTestCluster(t, nodes, s), sizes: slices.Repeat([]int64{100}, s.Partitions), disks: map[partition.NodeID]int64{}}
}

// testDisk is the true state of a node's disk.
type testDisk struct {
	replicas                         []liveness.ReplicaSize
	stored, incoming, free, headroom int64
}

func (d testDisk) isShort() bool { return d.free < (testReserve+d.headroom)/2 }

func (w *diskCluster) disk(id partition.NodeID) (d testDisk) {
	m := w.m.Map()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if v, isMoving := m.Move(c.ID); isMoving && v.To == id && !c.InSync(id) {
			d.incoming += w.sizes[i]
		} else if c.Contains(id) {
			d.stored += w.sizes[i]
			d.replicas = append(d.replicas, liveness.ReplicaSize{Partition: c.ID, Bytes: uint64(w.sizes[i])})
		}
	}

	d.free = max(0, cmp.Or(w.disks[id], hugeDisk)-d.stored)
	if w.sharedDisk > 0 {
		d.free = w.sharedDisk
		for i, c := range m.Partitions {
			d.free = max(0, d.free-w.sizes[i]*int64(len(c.Replicas)+len(c.Learners)))
		}
	}
	d.headroom = testReserve + max(0, d.stored+d.free-testReserve)*15/100
	return d
}

func (w *diskCluster) report() {
	for id, h := range w.health {
		d := w.disk(id)
		slices.SortFunc(d.replicas, func(a, b liveness.ReplicaSize) int { return cmp.Compare(b.Bytes, a.Bytes) })
		h.LargestReplicas = d.replicas[:min(len(d.replicas), liveness.MaxLargestReplicas)]
		h.StoredBytes = uint64(d.stored)
		h.FreeBytes = uint64(d.free)
		h.HeadroomBytes = uint64(d.headroom)
		h.ReserveBytes = testReserve
		h.DiskFull = d.free < testReserve
		if id == w.hasQuota {
			h.FreeBytes = hugeDisk
		}
		w.health[id] = h
	}
}

// removeFullSecondaries makes learners of the secondaries on full disks, while min-in-sync holds.
func (w *diskCluster) removeFullSecondaries() {
	for _, c := range w.m.Map().Partitions {
		left := slices.DeleteFunc(slices.Clone(c.Replicas), func(r partition.Replica) bool { return w.health[r.Node].DiskFull })
		if !w.health[c.Primary].DiskFull && len(left) < len(c.Replicas) && len(left) >= c.MinInSync {
			w.apply(state.ChangePartitions{Changes: []partition.Change{{Partition: c.ID, Epoch: c.Epoch, Primary: c.Primary, Replicas: left, Reason: "full"}}})
		}
	}
}

// runSecond runs for a second, and checks that each copy that begins leaves its target's headroom free.
func (w *diskCluster) runSecond() {
	w.report()
	w.removeFullSecondaries()

	for range 10 {
		before := w.index
		w.tick()
		for _, v := range w.m.Map().Moves {
			if v.StartVersion <= before || v.To == "" {
				continue
			}
			w.copies++
			if v.To == w.hasQuota || w.sharedDisk > 0 {
				continue // the leader does not know the true space
			}
			if d := w.disk(v.To); d.free-d.incoming < d.headroom {
				w.t.Fatalf("%v takes the target's headroom: %+v", v, d)
			}
		}
		w.actAsPrimaries(always)
	}
}

// settle runs until no move is under way, and the map has not changed for some seconds.
func (w *diskCluster) settle() {
	for start, busyAt := w.now, w.now; w.now-busyAt < reportDelay+2*spacePlanInterval; {
		before := w.m.Map()
		w.runSecond()
		if w.m.Map() != before || len(before.Moves) > 0 {
			busyAt = w.now
		}
		if w.now-start > 5*time.Minute {
			for _, v := range slices.Concat(before.Moves, w.explain().Moves) {
				w.t.Logf("%v (%s): %+v", v, v.Reason, before.Partitions[v.Partition])
			}
			w.t.Fatalf("moves do not end: %d copies, moves %v, plan %+v", w.copies, before.Moves, w.explain())
		}
	}
}

func (w *diskCluster) planState() PlanState { return w.r.PlanState(w.now, w.m.Map(), w.health) }

func (w *diskCluster) explain() partition.Explanation {
	return partition.Explain(w.m.Map(), w.planState().Options)
}

// checkShortNodes checks that no replica of a short node fits elsewhere, and that the plan admits the shortage.
func (w *diskCluster) checkShortNodes() {
	m := w.m.Map()
	for _, from := range m.Nodes {
		d := w.disk(from.ID)
		if !d.isShort() || from.Membership != partition.Active {
			continue
		}
		for _, r := range d.replicas {
			if to := w.findTarget(&m.Partitions[r.Partition], &from); to != "" {
				w.t.Fatalf("%s stays short although %v fits on %s: %+v", from.ID, r.Partition, to, w.explain())
			}
		}
		if len(w.explain().Obstacles) == 0 {
			w.t.Fatalf("%s stays short, and the plan names no obstacle", from.ID)
		}
	}
}

// findTarget returns a node that has the space for a replica, in the same zone or in one without a replica.
func (w *diskCluster) findTarget(c *partition.Configuration, from *partition.Node) partition.NodeID {
	size := w.sizes[c.ID]
	if len(w.sizes) > liveness.MaxLargestReplicas { // the leader may know only this bound
		size = max(size, slices.Sorted(slices.Values(w.sizes))[len(w.sizes)-liveness.MaxLargestReplicas])
	}
	nodes := w.m.Map().Nodes
	for _, to := range nodes {
		isZoneTaken := to.Zone != from.Zone && slices.ContainsFunc(nodes, func(n partition.Node) bool { return n.Zone == to.Zone && c.Contains(n.ID) })
		isUsable := to.Membership == partition.Active && w.now >= w.r.avoided.afterFailure[to.ID]
		mayReturn := w.r.shortages.isUnreliable(w.now, from.ID) && w.r.shortages.isUnreliable(w.now, to.ID)
		if d := w.disk(to.ID); isUsable && !mayReturn && !isZoneTaken && !c.Contains(to.ID) && d.free-size >= d.headroom {
			return to.ID
		}
	}
	return ""
}
