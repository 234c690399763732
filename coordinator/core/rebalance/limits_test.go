package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// countBegun returns how many moves begin in a period. All of them involve one node: a fourth one
// that joins, or one of twelve that is drained.
func countBegun(t *testing.T, throttle int64, drain bool, period time.Duration) (moves int) {
	t.Helper()
	nodes := 3
	if drain {
		nodes = 12
	}
	w := newTestCluster(t, nodes, partition.Settings{Partitions: 1024, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: nodes})
	r := partition.DefaultRebalance
	r.Throttle = throttle
	w.apply(state.SetRebalance{Change: r.AsChange()})

	if drain {
		w.apply(state.SetMembership{Node: nodeID(12), Membership: partition.Draining})
	} else {
		w.join(4)
	}

	w.r.idleness.busyUntil = w.now + 2*period // an idle cluster has no throttle
	for end := w.now + period; w.now < end; {
		w.now += 50 * time.Millisecond
		for _, c := range w.r.Tick(w.now, w.m.Map(), w.health) {
			w.apply(c)
			if b, ok := c.(state.BeginMoves); ok {
				moves += len(b.Moves)
			}
		}
		w.actAsPrimaries(always)
	}
	return moves
}

// The throttle limits the moves of a node, even if they copy little.
func TestMovesAreThrottled(t *testing.T) {
	t.Parallel()
	const seconds = 10
	for _, drain := range []bool{false, true} {
		for throttle, perSecond := range map[int64]int{8 << 20: 2, 32 << 20: 2, 128 << 20: 8} {
			limit := perSecond*seconds + partition.DefaultRebalance.MaxConcurrentMovesPerNode
			if got := countBegun(t, throttle, drain, seconds*time.Second); got > limit || got < limit*3/4 {
				t.Errorf("drain %v, throttle %d: got %d moves in %d s, want %d to %d", drain, throttle, got, seconds, limit*3/4, limit)
			}
		}
		free := countBegun(t, 0, drain, seconds*time.Second)
		throttled := countBegun(t, 2*moveCost, drain, seconds*time.Second)
		if free < 3*throttled {
			t.Errorf("drain %v: got %d moves without a throttle and %d with one, want three times as many", drain, free, throttled)
		}
	}
}

func TestPlanStateSaysWhenMovesWaitForThrottle(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(64))
	isThrottledWith := func(throttle int64, isPaused bool) bool {
		r := partition.DefaultRebalance
		r.Throttle = throttle
		r.Paused = isPaused
		w.apply(state.SetRebalance{Change: r.AsChange()})
		w.run(3 * time.Second)
		return w.r.PlanState(w.now, w.m.Map(), w.health).IsThrottled
	}
	w.r.idleness.busyUntil = w.now + time.Hour // an idle cluster has no throttle

	if isThrottledWith(64<<10, false) {
		t.Error("a balanced cluster is throttled")
	}
	w.join(4)
	if !isThrottledWith(64<<10, false) {
		t.Error("the moves to a new node are not throttled at 64 KiB/s")
	}
	if isThrottledWith(64<<10, true) {
		t.Error("paused moves are throttled")
	}
	if isThrottledWith(0, false) {
		t.Error("moves are throttled without a limit")
	}
}

// A debt is paid off at the new throttle, not at the one at which it was made.
func TestNewThrottleAppliesAtOnce(t *testing.T) {
	t.Parallel()
	p := newMoveThrottle()
	slow := partition.DefaultRebalance
	fast := partition.DefaultRebalance
	slow.Throttle = 64 << 10
	fast.Throttle = moveCost

	p.advance(time.Second, slow)
	for range slow.MaxConcurrentMovesPerNode {
		p.charge("n1", 1)
	}
	p.charge("n1", 1)
	if p.allows("n1") {
		t.Fatal("a move is allowed although the node's credit is used up")
	}

	p.advance(11*time.Second, slow)
	if p.allows("n1") {
		t.Error("a move is allowed although 10 s at 64 KiB/s pay off a sixth of its cost")
	}

	p.advance(12*time.Second, fast)
	if !p.allows("n1") {
		t.Error("no move is allowed although 1 s at the higher throttle pays off its cost")
	}

	p.charge("n1", 1)
	p.charge("n1", 1)
	fast.Throttle = 0
	p.advance(12*time.Second, fast)
	if !p.allows("n1") {
		t.Error("no move is allowed without a throttle")
	}
}

// One of four nodes is lost, and the other one of its zone has space for 30 replicas of the 32 that it would need.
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
		h.StoredBytes = stored
		h.FreeBytes = disk - stored
		h.HeadroomBytes = headroom
		w.health[id] = h
		if h.FreeBytes < headroom {
			t.Fatalf("%s has %d bytes free, want %d", id, h.FreeBytes, headroom)
		}

		w.tick()
		w.actAsPrimaries(always)
	}

	if got := w.r.PlanState(w.now, w.m.Map(), w.health).NoSpace; len(got) != 1 || w.replicaCount(id) != 30 {
		t.Errorf("got nodes without free space %v, and %d replicas on %s; want that node, and 30", got, w.replicaCount(id), id)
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
		waits := slices.Contains(w.r.PlanState(w.now, w.m.Map(), w.health).Down, DownNode{Node: id, Outcome: partition.OutcomeLargeLoss})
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
	if down := (liveness.Health{State: liveness.Suspected}); !isLargeLoss(m, NodeHealth{nodeID(0): down, nodeID(1): down}, "a") {
		t.Error("the nodes of a whole zone would be replaced without an operator")
	}
}

// Disks fill evenly. When the first one is full, the others have no space for copies, but for primary roles.
func TestNodeWithoutSpaceTakesPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(8))
	for id, h := range w.health {
		h.FreeBytes = 100
		h.HeadroomBytes = 500
		h.DiskFull = id == nodeID(1)
		w.health[id] = h
	}
	w.run(time.Minute)
	if got := w.m.Map().PrimaryCounts()[nodeID(1)]; got != 0 {
		t.Errorf("the full node has %d primaries, want none", got)
	}
}

// The plan moves partition 1 from zone z1 to z0, and only then from z2 to z1. The first target is busy with partition
// 0, but the second move must not begin instead, because it would put two replicas into z1.
func TestMoveWaitsForEarlierMoveOfItsPartition(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 6, partition.Settings{Partitions: 2, ReplicationFactor: 2, MinInSync: 1, ExpectNodes: 6})
	w.apply(state.SetRebalance{Change: partition.RebalanceChange{MaxConcurrentMovesPerNode: new(1)}})
	w.r.Watch(w.now, w.m.Map(), w.health)

	m := *w.m.Map()
	m.Partitions = slices.Clone(m.Partitions)
	for id, nodes := range [][2]int{{5, 6}, {1, 2}} {
		c := &m.Partitions[id]
		c.Primary = nodeID(nodes[0])
		c.Replicas = []partition.Replica{{Node: nodeID(nodes[0])}, {Node: nodeID(nodes[1])}}
	}
	plan := []partition.Move{
		{Partition: 0, From: nodeID(6), To: nodeID(3)},
		{Partition: 1, From: nodeID(1), To: nodeID(3)},
		{Partition: 1, From: nodeID(2), To: nodeID(4)},
	}

	limits := newMoveLimits(&m, w.r.throttle, func(*partition.Move) bool { return false })
	if got := w.r.chooseMoves(w.now+cooldownTime, &m, w.health, plan, limits); !slices.Equal(got, plan[:1]) {
		t.Errorf("got the moves %v, want only %v", got, plan[0])
	}
}
