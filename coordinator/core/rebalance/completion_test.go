package rebalance

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// wantFullyReplicated checks that every partition has three replicas in sync.
func (w *testCluster) wantFullyReplicated(t *testing.T) {
	t.Helper()
	for _, c := range w.m.Map().Partitions {
		if len(c.Replicas) < 3 {
			t.Errorf("%v has %d replicas in sync, want 3; moves: %v", c.ID, len(c.Replicas), w.m.Map().Moves)
		}
	}
}

// wantMoves checks the number of moves under way.
func (w *testCluster) wantMoves(t *testing.T, when string, want int) {
	t.Helper()
	if moves := w.m.Map().Moves; len(moves) != want {
		t.Errorf("%s: got %d moves, want %d: %v", when, len(moves), want, moves)
	}
}

// newStuckCluster returns a cluster of six nodes. All copies to the sixth are stuck. Four moves to it
// are under way, which is the limit.
func newStuckCluster(t *testing.T) *testCluster {
	t.Helper()
	w := newTestCluster(t, 5, partition.Settings{Partitions: 16, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 5})
	limit := 4
	w.apply(state.SetRebalance{Change: partition.RebalanceChange{MaxConcurrentMoves: &limit, MaxConcurrentMovesPerNode: &limit}})
	w.stuckNode = nodeID(6)
	w.join(6)
	w.run(5 * time.Second)
	if n := len(w.m.Map().Moves); n != limit {
		t.Fatalf("got %d stuck moves, want %d", n, limit)
	}
	return w
}

func TestStuckMovesDoNotBlockRepair(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	w.suspect(nodeID(1))
	w.run(3 * time.Minute) // the node is replaced after one
	w.wantFullyReplicated(t)
}

func TestStuckMovesHoldNoSlots(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	w.join(7)
	w.run(2 * time.Minute)
	w.wantMoves(t, "after 2 min", 4)
	if !holdsReplicas(w.m.Map(), nodeID(7)) {
		t.Error("got no replicas on the second new node, want its share")
	}
}

func TestStuckMoveIsCancelledAndRetriedLater(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	w.run(11 * time.Minute)
	w.wantMoves(t, "after 11 min without progress", 0)
	if holdsReplicas(w.m.Map(), nodeID(6)) {
		t.Error("the stuck node still has learners, want none")
	}
	w.stuckNode = ""
	w.run(11 * time.Minute)
	if !holdsReplicas(w.m.Map(), nodeID(6)) {
		t.Error("got no replicas on the node that works again, want its share")
	}
}

// Copies of large partitions wait long for earlier copies to the same node. They are not stuck.
func TestQueuedCopyIsNotStuck(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	first := w.m.Map().Moves[0].Partition

	for i := range 30 {
		w.health[nodeID(6)] = liveness.Health{State: liveness.Live, Learners: []liveness.Learner{{Partition: first, CopiedBytes: int64(i)}}}
		w.run(time.Minute)
	}
	w.wantMoves(t, "after 30 min", 4)

	w.health[nodeID(6)].Learners[0].CopiedBytes++
	w.tick()
	for _, v := range w.m.Map().Moves {
		if w.r.isStuck(&v, w.health) {
			t.Errorf("%v counts as stuck", v)
		}
	}
}

func TestCancelledMoveIsNotRestartedAtOnce(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	var ends []state.MoveEnd
	for _, v := range w.m.Map().Moves {
		w.r.Avoid(w.now, v.To)
		ends = append(ends, state.MoveEnd{Partition: v.Partition, StartVersion: v.StartVersion, Cancel: true, Reason: "cancelled by the operator"})
	}
	w.apply(state.EndMoves{Moves: ends})
	w.run(5 * time.Minute)
	w.wantMoves(t, "5 min after the cancellation", 0)
}

// Cancelled moves do not stop repairs, even if moves to all nodes were cancelled.
func TestCancelledMovesDoNotStopRepairs(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 5, threeReplicas(16))
	w.suspect(nodeID(1))
	w.run(50 * time.Second)
	for i := range 5 {
		w.r.Avoid(w.now, nodeID(i+1))
	}
	w.run(time.Minute) // the node is replaced in this time
	w.wantFullyReplicated(t)
}

// A full node gets no replicas and no primaries, and moves to it hold no slot.
func TestFullNodeGetsNothing(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)

	w.health[nodeID(6)] = liveness.Health{State: liveness.Live, DiskFull: true}
	w.health[nodeID(2)] = liveness.Health{State: liveness.Live, DiskFull: true}
	w.run(10 * time.Second)
	if n := w.m.Map().PrimaryCounts()[nodeID(2)]; n != 0 {
		t.Errorf("got %d primaries on a full node, want none", n)
	}

	had := w.replicaCount(nodeID(2))
	w.stuckNode = ""
	w.suspect(nodeID(1))
	w.run(3 * time.Minute)
	w.wantFullyReplicated(t)
	if got := w.replicaCount(nodeID(2)); got > had {
		t.Errorf("got %d replicas on a full node, want at most %d", got, had)
	}

	w.health[nodeID(2)] = liveness.Health{State: liveness.Live}
	w.health[nodeID(6)] = liveness.Health{State: liveness.Live}
	w.run(11 * time.Minute) // n06 is avoided for 10
	if n := w.m.Map().PrimaryCounts()[nodeID(2)]; n == 0 {
		t.Error("got no primaries on a node that has free space again, want its share")
	}
}

// Copies to a node that becomes full are cancelled, which frees space. They do not begin again at
// once.
func TestCopiesToFullNodeAreCancelled(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	w.health[nodeID(6)] = liveness.Health{State: liveness.Live, DiskFull: true}
	w.run(time.Second)
	w.wantMoves(t, "1 s after the disk is full", 0)
	if holdsReplicas(w.m.Map(), nodeID(6)) {
		t.Error("the full node still has learners, want none")
	}
	w.health[nodeID(6)] = liveness.Health{State: liveness.Live}
	w.run(9 * time.Minute)
	w.wantMoves(t, "9 min later", 0)
}

func TestRepairMovesAwayFromFullNode(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 7, threeReplicas(16)) // n01, n04 and n07 are one zone
	w.stuckNode = nodeID(4)
	w.suspect(nodeID(1))
	w.run(65 * time.Second) // it is replaced after one minute
	if !slices.ContainsFunc(w.m.Map().Moves, func(v partition.Move) bool { return v.To == nodeID(4) }) {
		t.Fatalf("got moves %v, want one to n04", w.m.Map().Moves)
	}
	w.health[nodeID(4)] = liveness.Health{State: liveness.Live, DiskFull: true}
	w.run(time.Minute)
	w.wantFullyReplicated(t)
}

// A primary does not hand over to a corrupt replica. Such a move would block all others of its partition.
func TestCorruptReplicaGetsNoPrimaryRole(t *testing.T) {
	t.Parallel()
	for name, isFull := range map[string]bool{"for balance": false, "from a full node": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestCluster(t, 2, partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 2, ExpectNodes: 2})
			primary := nodeID(1)
			secondary := nodeID(2)
			if w.m.Map().Partitions[0].Primary != primary {
				primary, secondary = secondary, primary
			}
			w.health[primary] = (liveness.Health{State: liveness.Live, DiskFull: isFull})
			if !isFull {
				w.apply(state.SetWeight{Node: secondary, Weight: 2})
			}

			wantMovesWith := func(when string, corrupt []liveness.CorruptReplica, want int) {
				t.Helper()
				w.health[secondary] = liveness.Health{State: liveness.Live, CorruptReplicas: corrupt}
				for range 10 {
					w.tick()
				}
				w.wantMoves(t, when, want)
			}

			wantMovesWith("with an intact replica", nil, 1)
			wantMovesWith("with a corrupt replica", []liveness.CorruptReplica{{Mark: partition.Damaged}}, 0)
			if planned := partition.Plan(w.m.Map(), w.r.PlanState(w.now, w.m.Map(), w.health).Options); len(planned) > 0 {
				t.Errorf("with a corrupt replica: got the plan %v, want no moves", planned)
			}
			wantMovesWith("when the report has ended", nil, 1)
		})
	}
}

// A coordinator whose log is behind sees moves that ended long ago, without progress. When it
// becomes the leader, it must not avoid their targets.
func TestWatchAvoidsNoNode(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	old := w.m.Map()
	ends := state.EndMoves{}
	for _, v := range old.Moves {
		ends.Moves = append(ends.Moves, state.MoveEnd{Partition: v.Partition, StartVersion: v.StartVersion, Cancel: true, Reason: "test"})
	}
	w.apply(ends)

	w.r = New(DefaultReplaceAfter)
	for range 11 * 60 {
		w.now += time.Second
		w.r.Watch(w.now, old, w.health)
	}

	w.run(5 * time.Second)
	if len(w.m.Map().Moves) == 0 {
		t.Error("got no moves to the node from the new leader, want some")
	}
}

// Time in which the process was stopped does not count as time without progress.
func TestPausedProcessIsNotAStall(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	w.now += time.Hour
	w.run(5 * time.Second)
	w.wantMoves(t, "after the pause", 4)
}

// The outgoing replica of a move must stay until enough others are in sync. A learner on a full
// node will not be, so the move is cancelled and the partition repaired first.
func TestMoveDoesNotWaitForLearnerOnFullNode(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 5, threeReplicas(1))
	m := w.m.Map()
	r := func(i int) partition.Replica { return partition.Replica{Node: nodeID(i)} }
	c := &partition.Configuration{MinInSync: 2, Primary: nodeID(1), Replicas: []partition.Replica{r(1), r(2)}, Learners: []partition.Replica{r(3)}}
	v := &partition.Move{From: nodeID(1), To: nodeID(2)}

	if reason := whyImpossible(m, c, v, w.health); reason != "" {
		t.Errorf("with a live learner: got %q, want no reason to cancel", reason)
	}

	w.health[nodeID(3)] = liveness.Health{State: liveness.Live, DiskFull: true}
	if whyImpossible(m, c, v, w.health) == "" {
		t.Error("with a learner on a full node: got no reason, want one to cancel")
	}
}

// The replication factor has changed during a move, so that the outgoing replica can never leave.
func TestMoveIsCancelledIfBothReplicasAreNeeded(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 2, ExpectNodes: 2})
	c := &partition.Configuration{MinInSync: 2, Primary: nodeID(2), Replicas: []partition.Replica{{Node: nodeID(1)}, {Node: nodeID(2)}}}
	if whyImpossible(w.m.Map(), c, &partition.Move{From: nodeID(1), To: nodeID(2)}, w.health) == "" {
		t.Error("got no reason, want one to cancel")
	}
}

func TestStuckMovesAreReported(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	if got := w.r.StuckMoves(w.m.Map(), w.health); len(got) != 0 {
		t.Errorf("after 5 s: got %v, want none", got)
	}

	w.run(35 * time.Second)
	got := w.r.StuckMoves(w.m.Map(), w.health)
	for _, v := range w.m.Map().Moves {
		if !strings.HasPrefix(got[v.Partition], "no progress for ") {
			t.Errorf("%v after 40 s: got reason %q, want \"no progress for ...\"", v, got[v.Partition])
		}
	}

	w.stuckNode = ""
	w.run(time.Minute)
	if got := w.r.StuckMoves(w.m.Map(), w.health); len(got) != 0 {
		t.Errorf("when the node works again: got %v, want none", got)
	}
}

// A coordinator is cut off from the nodes for longer than cancelAfter, and then becomes the
// leader. It must hear how far the copies are before it cancels one.
func TestNewLeaderKeepsCopiesWithUnknownProgress(t *testing.T) {
	t.Parallel()
	w := newStuckCluster(t)
	first := w.m.Map().Moves[0].Partition
	report := func(state liveness.State, bytes int64) {
		w.health[nodeID(6)] = liveness.Health{State: state, Learners: []liveness.Learner{{Partition: first, CopiedBytes: bytes}}}
	}

	report(liveness.Live, 1)
	w.run(time.Second)
	report(liveness.Suspected, 1)
	for end := w.now + 20*time.Minute; w.now < end; {
		w.now += 100 * time.Millisecond
		w.r.Watch(w.now, w.m.Map(), w.health)
	}

	report(liveness.Unknown, 1) // it becomes the leader, and all timeouts restart
	w.run(200 * time.Millisecond)
	report(liveness.Live, 1<<30)
	w.run(10 * time.Second)
	w.wantMoves(t, "after the election", 4)
}

// A new primary cannot finish its takeover without min-in-sync replicas, so it never hands over.
func TestHandoverDoesNotBlockRepairOfWrites(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 4, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 3, ExpectNodes: 4})
	c := w.m.Map().Partitions[0]
	secondaries := slices.DeleteFunc(c.Nodes(), func(id partition.NodeID) bool { return id == c.Primary })
	w.apply(state.BeginMoves{Version: w.m.Map().Version, Moves: []partition.Move{{Primary: secondaries[0]}}})
	w.wantMoves(t, "before the failure", 1)

	w.suspect(secondaries[1])
	for end := w.now + w.r.replaceAfter + time.Second; w.now < end; {
		w.tick()
	}

	if moves := w.m.Map().Moves; len(moves) != 1 || moves[0].From != secondaries[1] {
		t.Errorf("got the moves %v, want the replica on %s replaced", moves, secondaries[1])
	}
}

// The handover that relieves a primary is planned before all copies, and would begin again after each cancellation.
func TestReliefDoesNotBlockRepairOfWrites(t *testing.T) {
	t.Parallel()
	others := []partition.NodeID{nodeID(8), nodeID(9)}
	for name, primary := range map[string]liveness.Health{
		"slow":        {State: liveness.Live, ReportedSlowBy: others},
		"unreachable": {State: liveness.Live, UnreachableFrom: others},
		"full":        {State: liveness.Live, DiskFull: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestCluster(t, 4, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 3, ExpectNodes: 4})
			w.run(provenQuickAfter + time.Second)
			c := w.m.Map().Partitions[0]
			secondaries := slices.DeleteFunc(c.Nodes(), func(id partition.NodeID) bool { return id == c.Primary })

			w.suspect(secondaries[1])
			w.health[c.Primary] = primary
			for end := w.now + w.r.replaceAfter + 2*cancelHandoverAfter; w.now < end; {
				w.tick() // the primary does not act
			}

			if moves := w.m.Map().Moves; len(moves) != 1 || moves[0].To == "" {
				t.Errorf("got the moves %v, want a copy", moves)
			}
		})
	}
}
