package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// newQuickCluster returns a balanced cluster whose nodes have all proven quick. Nodes 3, 6 and 9 share a zone.
func newQuickCluster(t *testing.T, nodes, factor int) *testCluster {
	t.Helper()
	w := newTestCluster(t, nodes, partition.Settings{Partitions: 18, ReplicationFactor: factor, MinInSync: 2, ExpectNodes: 3})
	w.run(provenQuickAfter + time.Second)
	return w
}

// reportSlow sets the nodes that report a live node as slow.
func (w *testCluster) reportSlow(node int, by ...int) {
	h := liveness.Health{State: liveness.Live}
	for _, reporter := range by {
		h.ReportedSlowBy = append(h.ReportedSlowBy, nodeID(reporter))
	}
	w.health[nodeID(node)] = h
}

func (w *testCluster) primaryCount(node int) int { return w.m.Map().PrimaryCounts()[nodeID(node)] }

// runAndCountHandovers is like run, and returns how often a primary role has moved.
func (w *testCluster) runAndCountHandovers(d time.Duration) (handovers int) {
	for end := w.now + d; w.now < end; {
		before := w.m.Map()
		w.run(time.Nanosecond) // one tick
		for i, c := range w.m.Map().Partitions {
			if c.Primary != before.Partitions[i].Primary {
				handovers++
			}
		}
	}
	return handovers
}

func TestWhichSlowNodesLosePrimaries(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes, factor int
		reports       map[int][]int // the reporters of each node
		relieved      []int
	}{
		"one of six":                 {6, 3, map[int][]int{6: {1, 2, 4, 5}}, []int{6}},
		"one of three":               {3, 3, map[int][]int{3: {1, 2}}, []int{3}},
		"two replicas":               {6, 2, map[int][]int{6: {1, 2}}, []int{6}},
		"two replicas, one reporter": {3, 2, map[int][]int{3: {1}, 2: {3}}, []int{3}},
		"two in different zones":     {6, 3, map[int][]int{5: {1, 3, 4}, 6: {1, 2, 4}}, []int{5, 6}},
		"two in a zone of three":     {9, 3, map[int][]int{6: {1, 2}, 9: {1, 2}}, []int{6, 9}},
		"a node reports its disk":    {6, 3, map[int][]int{6: {6}}, []int{6}},
		"one slow link":              {6, 2, map[int][]int{1: {2}, 2: {1}}, nil},
		"one far zone":               {6, 3, map[int][]int{3: {1, 2, 4, 5}, 6: {1, 2, 4, 5}}, nil},
		"far zone, partly noticed":   {9, 3, map[int][]int{3: {1, 2}, 6: {1, 2}, 9: {1}}, nil},
		"all report each other":      {3, 3, map[int][]int{1: {2, 3}, 2: {1, 3}, 3: {1, 2}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newQuickCluster(t, test.nodes, test.factor)
			wantHandovers := 0
			for _, node := range test.relieved {
				wantHandovers += w.primaryCount(node)
			}

			for node, by := range test.reports {
				w.reportSlow(node, by...)
			}
			handovers := w.runAndCountHandovers(8 * time.Second)
			for node := 1; node <= test.nodes; node++ {
				if got, want := w.primaryCount(node) == 0, slices.Contains(test.relieved, node); got != want {
					t.Errorf("node %d has lost its primaries: got %t, want %t", node, got, want)
				}
			}

			handovers += w.runAndCountHandovers(30 * time.Second)
			if handovers != wantHandovers {
				t.Errorf("got %d handovers, want %d", handovers, wantHandovers)
			}

			for node := range test.reports {
				w.reportSlow(node)
			}
			w.runUntilIdle() // it checks the balance
		})
	}
}

// The reports about the nodes of a far zone begin and end at different times.
func TestFarZoneKeepsPrimariesWhileReportsChange(t *testing.T) {
	t.Parallel()
	w := newQuickCluster(t, 6, 3)
	share := w.primaryCount(3)
	runAndCheck := func(d time.Duration, while string) {
		t.Helper()
		w.run(d)
		if got := w.primaryCount(3); got < share {
			t.Fatalf("node 3 has %d primaries while %s, want at least %d", got, while, share)
		}
	}

	w.reportSlow(3, 1, 2)
	runAndCheck(time.Second, "the reports about node 6 are late")

	w.reportSlow(6, 1, 2)
	runAndCheck(10*time.Second, "both are reported")

	w.suspect(nodeID(6))
	runAndCheck(30*time.Second, "node 6 is down")

	w.restart(nodeID(6))
	runAndCheck(15*time.Second, "the others have not measured node 6 since its restart")
}

// newFarZoneCluster returns six nodes, of which 3 and 6 are in a distant zone.
func newFarZoneCluster(t *testing.T) *testCluster {
	t.Helper()
	w := newQuickCluster(t, 6, 3)
	w.reportSlow(3, 1, 2, 4, 5)
	w.reportSlow(6, 1, 2, 4, 5)
	w.run(5 * time.Second)
	return w
}

func (w *testCluster) drain(node int) {
	if r := w.apply(state.SetMembership{Node: nodeID(node), Membership: partition.Draining}); r.Err != nil {
		w.t.Fatal(r.Err)
	}
}

func TestFarZoneKeepsPrimariesWhileItsMembersChange(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*testCluster){
		"a node drains":                  func(w *testCluster) { w.drain(3) },
		"a new node has no replicas yet": func(w *testCluster) { w.join(9) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFarZoneCluster(t)

			change(w)
			for end := w.now + 2*provenQuickAfter; w.now < end; {
				w.now += 100 * time.Millisecond
				w.r.Watch(w.now, w.m.Map(), w.health) // no move begins
			}

			if w.r.PlanState(w.now, w.m.Map(), w.health).Options.IsSlow(nodeID(6)) {
				t.Error("node 6 counts as slow, want it to keep its primaries")
			}
		})
	}
}

func TestWhichReportsAreExcused(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change    func(*testCluster)
		isExcused bool
	}{
		"the zone is far away":      {func(*testCluster) {}, true},
		"the other node is down":    {func(w *testCluster) { w.suspect(nodeID(6)) }, true},
		"the other node is quick":   {func(w *testCluster) { w.reportSlow(6) }, false},
		"the node reports itself":   {func(w *testCluster) { w.reportSlow(3, 1, 2, 3) }, false},
		"its own zone reports it":   {func(w *testCluster) { w.reportSlow(3, 1, 2, 6) }, false},
		"its replicas were removed": {func(w *testCluster) { w.keepOutOfSync(3) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFarZoneCluster(t)

			test.change(w)
			w.run(provenQuickAfter + time.Second)

			plan := w.r.PlanState(w.now, w.m.Map(), w.health)
			if got := plan.Options.MayBeSlow(nodeID(3)); got == test.isExcused {
				t.Errorf("node 3 may be slow: got %t, want %t", got, !got)
			}
			if got := plan.WithoutExcusedReports(w.health)[nodeID(3)].ReportedSlowBy == nil; got != test.isExcused {
				t.Errorf("the reports about node 3 are omitted: got %t, want %t", got, !got)
			}
		})
	}
}

// keepOutOfSync turns the replicas of a live node into learners that are never added, as rule C7 does.
func (w *testCluster) keepOutOfSync(node int) {
	id := nodeID(node)
	h := w.health[id]
	w.suspect(id)
	w.health[id] = h
	w.stuckNode = id
}

func TestFarZoneBlocksNoDrain(t *testing.T) {
	t.Parallel()
	w := newFarZoneCluster(t)

	w.drain(3)
	w.run(time.Minute)

	if got := w.replicaCount(nodeID(3)); got != 0 {
		t.Errorf("got %d replicas on the drained node, want none", got)
	}
}

func TestFarZoneRegainsPrimariesAfterRestart(t *testing.T) {
	t.Parallel()
	w := newFarZoneCluster(t)

	w.suspect(nodeID(3))
	w.run(3 * time.Second)
	w.restart(nodeID(3))
	w.reportSlow(3, 1, 2, 4, 5)

	w.runUntilIdle() // it checks the balance
}

// A distant node that is alone in its zone is reported for good.
func TestPrimariesAreBalancedAroundSlowNode(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*testCluster){
		"it is in sync":            func(*testCluster) {},
		"it is out of sync":        func(w *testCluster) { w.keepOutOfSync(3) },
		"only one node reports it": func(w *testCluster) { w.reportSlow(3, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newQuickCluster(t, 3, 3)
			w.reportSlow(3, 1, 2)
			w.run(10 * time.Second)

			w.suspect(nodeID(1))
			w.run(3 * time.Second)
			w.restart(nodeID(1))
			w.run(200 * time.Millisecond) // node 1 catches up
			change(w)
			w.run(time.Minute)

			if got, want := w.primaryCount(1), len(w.m.Map().Partitions)/3; got < want {
				t.Errorf("got %d primaries on the restarted node, want at least %d", got, want)
			}
			if got := w.runAndCountHandovers(time.Minute); got != 0 {
				t.Errorf("got %d further handovers, want none", got)
			}
		})
	}
}

func TestWhenDrainUsesSlowNode(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change     func(*testCluster)
		getsCopies bool
	}{
		"no other node can take the replicas": {func(*testCluster) {}, true},
		"another node can take them":          {func(w *testCluster) { w.join(4) }, false},
		"its disk is slow":                    {func(w *testCluster) { w.reportSlow(3, 1, 2, 3) }, true},
		"it is out of sync":                   {func(w *testCluster) { w.keepOutOfSync(3) }, false},
		"an operator cancelled a move to it":  {func(w *testCluster) { w.r.Avoid(w.now, nodeID(3)) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newQuickCluster(t, 3, 2)
			w.reportSlow(3, 1, 2)
			w.run(10 * time.Second)
			had := w.replicaCount(nodeID(3))

			test.change(w)
			w.drain(1)
			w.run(20 * time.Second)

			if got := w.replicaCount(nodeID(3)) > had; got != test.getsCopies {
				t.Errorf("the slow node got copies: got %t, want %t", got, test.getsCopies)
			}
			if got := w.replicaCount(nodeID(1)); test.getsCopies && got != 0 {
				t.Errorf("got %d replicas on the drained node, want none", got)
			}
		})
	}
}

// With two replicas, a slow node stays in sync. Under steady writes its primaries would not add another replica on it,
// so a drain that relied on that node would never finish.
func TestDrainPassesOverSlowNode(t *testing.T) {
	t.Parallel()
	w := newQuickCluster(t, 6, 2)
	w.reportSlow(6, 1, 2, 4, 5)
	w.run(10 * time.Second)
	had := w.replicaCount(nodeID(6))

	w.drain(3)
	w.run(time.Minute)

	if got := w.replicaCount(nodeID(6)); got != had {
		t.Errorf("got %d replicas on the slow node, want %d as before", got, had)
	}
	if got := w.replicaCount(nodeID(3)); got != 0 {
		t.Errorf("got %d replicas on the drained node, want none", got)
	}
}

// Over a thin link, the copies to a new node are what makes the others report it.
func TestJoinContinuesWhileOthersReportTheNode(t *testing.T) {
	t.Parallel()
	w := newQuickCluster(t, 5, 3)
	w.join(6)
	for len(w.m.Map().Moves) == 0 {
		w.run(time.Nanosecond) // one tick
	}
	w.reportSlow(6, 1, 2, 4, 5)
	w.run(time.Minute)

	if got, want := w.replicaCount(nodeID(6)), len(w.m.Map().Partitions)/2; got != want {
		t.Errorf("got %d replicas on the new node, want its share of %d", got, want)
	}
	if got := w.primaryCount(6); got != 0 {
		t.Errorf("got %d primaries on the slow node, want none", got)
	}
	if got := w.runAndCountHandovers(time.Minute); got != 0 {
		t.Errorf("got %d further handovers, want none", got)
	}

	w.reportSlow(6)
	w.runUntilIdle() // it checks the balance
}

func TestNodeThatIsSlowAgainStaysWithoutPrimaries(t *testing.T) {
	t.Parallel()
	w := newQuickCluster(t, 3, 3)
	share := w.primaryCount(3)
	slowThenQuick := func() (handovers int) {
		w.reportSlow(3, 1, 2)
		handovers = w.runAndCountHandovers(10 * time.Second)
		w.reportSlow(3)
		return handovers + w.runAndCountHandovers(10*time.Second)
	}

	for episode, want := range []int{2 * share, share, 0, 0} { // away and back, away, and no further move
		if got := slowThenQuick(); got != want {
			t.Errorf("episode %d: got %d handovers, want %d", episode+1, got, want)
		}
	}

	w.now += probation - time.Minute
	w.run(10 * time.Second)
	if got := w.primaryCount(3); got != 0 {
		t.Errorf("got %d primaries before the end of the probation, want none", got)
	}

	w.now += time.Minute
	w.run(10 * time.Second)
	if got := w.primaryCount(3); got != share {
		t.Errorf("got %d primaries after the probation, want %d", got, share)
	}
}

// A new leader lacks the reports until the next heartbeats arrive. That is not a recovery.
func TestPauseOfReportsIsNoRelapse(t *testing.T) {
	t.Parallel()
	w := newQuickCluster(t, 3, 3)
	w.reportSlow(3, 1, 2)
	w.run(10 * time.Second)

	w.health[nodeID(3)] = liveness.Health{State: liveness.Live}
	w.health[nodeID(1)] = liveness.Health{State: liveness.Unknown}
	w.run(time.Second)
	w.reportSlow(1)
	w.reportSlow(3, 1, 2)
	w.run(10 * time.Second)

	w.reportSlow(3)
	w.runUntilIdle() // it checks the balance
}
