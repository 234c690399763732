package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// largeCluster returns a cluster with 16,384 partitions.
func largeCluster(t *testing.T, nodes int) *testCluster {
	t.Helper()
	return newTestCluster(t, nodes, partition.Settings{Partitions: 16384, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: nodes})
}

// changeAll applies the changes of all partitions as one command. change returns false to leave one out.
func (w *testCluster) changeAll(change func(c *partition.Configuration, next *partition.Change) bool) {
	var changes []partition.Change
	m := w.m.Map()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if next := (partition.Change{Partition: c.ID, Epoch: c.Epoch, Primary: c.Primary, Replicas: c.Replicas, Reason: "test"}); change(c, &next) {
			changes = append(changes, next)
		}
	}
	for _, r := range w.apply(state.ChangePartitions{Changes: changes}).Partitions {
		if r.Err != nil {
			w.t.Fatal(r.Err)
		}
	}
}

// failAtOnce is suspect with one command.
func (w *testCluster) failAtOnce(id partition.NodeID) {
	w.health[id] = liveness.Health{State: liveness.Suspected}
	w.changeAll(func(c *partition.Configuration, next *partition.Change) bool {
		if !c.InSync(id) {
			return false
		}
		next.Replicas = slices.DeleteFunc(slices.Clone(c.Replicas), func(r partition.Replica) bool { return r.Node == id })
		if c.Primary == id {
			next.Primary = next.Replicas[int(c.ID)%len(next.Replicas)].Node
		}
		return true
	})
}

// runRound lets time pass until moves begin, then for the time that they take, and completes them. It
// returns these moves, or none if none begins within a second.
func (w *testCluster) runRound(moveTime time.Duration) []partition.Move {
	tick := func() {
		for _, c := range w.r.Tick(w.now, w.m.Map(), w.health) {
			w.apply(c)
		}
	}

	for end := w.now + time.Second; len(w.m.Map().Moves) == 0 && w.now < end; w.now += 100 * time.Millisecond {
		tick()
	}

	m := w.m.Map()
	w.now += moveTime
	w.changeAll(func(c *partition.Configuration, next *partition.Change) bool {
		v, moving := m.Move(c.ID)
		next.Proposer = c.Primary
		if moving && v.Primary != "" {
			next.Primary = v.Primary
		} else if moving {
			w.addLearner(m, c, next)
		}
		return moving
	})
	tick()
	return m.Moves
}

// The replicas of lost nodes are spread over the others, so their copies run side by side. 16 at a time
// would take 4 and 31 rounds.
func TestRepairOfLargeClusterIsLimitedByNodes(t *testing.T) {
	t.Parallel()
	w := largeCluster(t, 1000)
	w.r = New(time.Nanosecond)

	for _, test := range []struct{ first, lost, rounds int }{{1, 1, 1}, {2, 10, 2}} {
		missing := 0
		for i := range test.lost {
			id := nodeID(test.first + 3*i) // they are in one zone
			missing += w.replicaCount(id)
			w.failAtOnce(id)
		}

		for round := 1; missing > 0; round++ {
			moves := w.runRound(10 * time.Second)
			t.Logf("%d nodes lost, round %d: %d of %d copies", test.lost, round, len(moves), missing)
			missing -= len(moves)
			if missing > 0 && round == test.rounds {
				t.Fatalf("%d nodes lost: %d replicas are missing after %d rounds of copies", test.lost, missing, round)
			}
		}
	}
}

// A handover takes 1.5 s here, because the primary first waits for its grants to expire.
func TestPrimariesReturnWithinAMinute(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 10} {
		w := largeCluster(t, nodes)
		restarted := nodeID(1)
		w.failAtOnce(restarted)
		w.restart(restarted)

		w.changeAll(func(c *partition.Configuration, next *partition.Change) bool {
			next.Proposer = c.Primary
			w.addLearner(w.m.Map(), c, next)
			return len(c.Learners) > 0
		})

		for share := 16384 / nodes; w.m.Map().PrimaryCounts()[restarted] < share; {
			if n := len(w.runRound(1500 * time.Millisecond)); n > 16384/32*nodes/2 || w.now > time.Minute {
				t.Fatalf("%d nodes: got %d handovers at a time, and %d of %d primaries after %v", nodes, n, w.m.Map().PrimaryCounts()[restarted], share, w.now)
			}
		}
		t.Logf("%d nodes: the primaries have returned after %v", nodes, w.now)
	}
}
