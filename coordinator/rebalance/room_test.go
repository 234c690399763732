package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// One of four nodes is lost, and the other one of its zone has room for 30 replicas of the 32 that it would need.
func TestRepairLeavesHeadroom(t *testing.T) {
	t.Parallel()
	const replica, disk, headroom = 100, 3500, 500
	w := newTestCluster(t, 4, threeReplicas(32))
	w.suspect(nodeID(1))
	id := nodeID(4)
	for range 3000 {
		h := w.health[id]
		stored := uint64(0)
		for _, c := range w.m.Map().Partitions {
			if c.InSync(id) {
				stored += replica
			}
		}
		h.StoredBytes, h.FreeBytes, h.HeadroomBytes = stored, disk-stored, headroom
		if w.health[id] = h; h.FreeBytes < headroom {
			t.Fatalf("%s has %d bytes free, want %d", id, h.FreeBytes, headroom)
		}
		w.tick()
		w.actAsPrimaries(always)
	}
	if got := w.r.Outlook(w.now, w.m.Map(), w.health).NoRoom; len(got) != 1 || w.replicaCount(id) != 30 {
		t.Errorf("got nodes without room %v, and %d replicas on %s; want that node, and 30", got, w.replicaCount(id), id)
	}
}

// The nodes' zones are their numbers modulo 3.
func TestLargeLossWaitsForOperator(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes      int
		lost       []int
		isReplaced bool
	}{
		"one of four":       {4, []int{1}, true},
		"two of ten":        {10, []int{1, 2}, true},
		"two of nine":       {9, []int{1, 2}, false},
		"a zone":            {6, []int{1, 4}, false},
		"a zone's only one": {5, []int{3}, true},
	} {
		w := newTestCluster(t, test.nodes, threeReplicas(16))
		for _, i := range test.lost {
			w.suspect(nodeID(i))
		}
		w.run(90 * time.Second)
		id := nodeID(test.lost[0])
		waits := slices.Contains(w.r.Outlook(w.now, w.m.Map(), w.health).NotReplaced, id)
		if got := w.membership(id) == partition.Replaced; got != test.isReplaced || waits == got {
			t.Errorf("%s: replaced: %t, waits for an operator: %t", name, got, waits)
		}
	}
}

// Two of ten nodes are no more than a fifth.
func TestSmallZoneIsLargeLoss(t *testing.T) {
	t.Parallel()
	m := &partition.Map{}
	for i, zone := range "aabbbbcccc" {
		m.Nodes = append(m.Nodes, partition.Node{ID: nodeID(i), Zone: string(zone), Membership: partition.Active})
	}
	if away := (liveness.Health{State: liveness.Suspected}); !isLargeLoss(m, NodeHealth{nodeID(0): away, nodeID(1): away}, "a") {
		t.Error("the nodes of a whole zone would be replaced without an operator")
	}
}

// Disks fill evenly. When the first one is full, the others have no room for copies, but for primary roles.
func TestNodeWithoutRoomTakesPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(8))
	for id, h := range w.health {
		h.FreeBytes, h.HeadroomBytes, h.DiskFull = 100, 500, id == nodeID(1)
		w.health[id] = h
	}
	w.run(time.Minute)
	if got := w.m.Map().PrimaryCounts()[nodeID(1)]; got != 0 {
		t.Errorf("the full node has %d primaries, want none", got)
	}
}
