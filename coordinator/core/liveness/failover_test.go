package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// replaceDiskOfN1 registers n1 with an empty disk while no other node is known to be alive. Its
// partitions lose their primary.
func replaceDiskOfN1(w *testDetector) {
	n, _ := w.m.Map().Node("n1")
	r := state.RegisterNode{Node: *n}
	r.Node.Store = 77
	r.Node.IncarnationNumber = 1
	w.apply(r)
}

// reportUnusableN1 sends a heartbeat in which n1's replica of partition 0 is unusable.
func reportUnusableN1(w *testDetector) {
	w.reportCorrupt("n1", CorruptReplica{Partition: 0, Mark: partition.Diverged})
	w.sendHeartbeats()
}

func TestFailover(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		nodes      int
		partitions []string
		corrupt    func(w *testDetector) // corrupt adds corrupt replicas to the heartbeats
		prepare    func(w *testDetector) // prepare runs when the silent nodes are about to be suspected
		silent     []partition.NodeID
		want       []string // commands
	}{
		{
			name: "a primary", nodes: 3, partitions: []string{"n1 n2 n3"},
			silent: []partition.NodeID{"n1"}, want: []string{"fail n1: 0 n2 [n2 n3]"},
		},
		{
			name: "a secondary", nodes: 3, partitions: []string{"n1 n2 n3"},
			silent: []partition.NodeID{"n2"}, want: []string{"fail n2: 0 n1 [n1 n3]"},
		},
		{
			name: "one command for all partitions, with primaries spread evenly", nodes: 4,
			partitions: []string{"n1 n2 n3", "n1 n2 n3", "n1 n2 n3", "n2 n1 n4", "n4 n2 n3"},
			silent:     []partition.NodeID{"n1"},
			want:       []string{"fail n1: 0 n3 [n2 n3], 1 n2 [n2 n3], 2 n3 [n2 n3], 3 n2 [n2 n4]"},
		},
		{
			name: "a slow node is not promoted, although it has the fewest primaries", nodes: 3,
			partitions: []string{"n1 n2 n3", "n3 n1 n2"},
			prepare: func(w *testDetector) {
				w.reports["n3"] = Report{SlowNodes: []partition.NodeID{"n2"}}
				w.sendHeartbeats()
			},
			silent: []partition.NodeID{"n1"}, want: []string{"fail n1: 0 n3 [n2 n3], 1 n3 [n2 n3]"},
		},
		{
			name: "below min-in-sync", nodes: 3, partitions: []string{"n1 n2 n3"},
			silent: []partition.NodeID{"n2", "n3"}, want: []string{"fail n2: 0 n1 [n1]"},
		},
		{
			name: "a primary and a secondary in one change", nodes: 3, partitions: []string{"n3 n1 n2"},
			silent: []partition.NodeID{"n1", "n3"}, want: []string{"fail n3: 0 n2 [n2]"},
		},
		{
			name: "two nodes with separate partitions", nodes: 4, partitions: []string{"n1 n3", "n2 n4", "n3 n4"},
			silent: []partition.NodeID{"n1", "n2"}, want: []string{"fail n1: 0 n3 [n3]", "fail n2: 1 n4 [n4]"},
		},
		{
			name: "all nodes", nodes: 3, partitions: []string{"n1 n2 n3"},
			silent: []partition.NodeID{"n1", "n2", "n3"},
		},
		{
			name: "the last in-sync replica", nodes: 3, partitions: []string{"n1 n2 n3"},
			prepare: changeReplicas(0, "n1", "n1"), silent: []partition.NodeID{"n1"},
		},
		{
			name: "a learner", nodes: 3, partitions: []string{"n1 n2 n3"},
			prepare: changeReplicas(0, "n1", "n1", "n2"), silent: []partition.NodeID{"n3"},
		},
		{
			name: "an eligible learner is not promoted", nodes: 3, partitions: []string{"n1 n2 n3"},
			prepare: changeReplicas(0, "n1", "n1"), silent: []partition.NodeID{"n1", "n2"},
		},
		{
			name: "an unusable replica is not promoted", nodes: 3, partitions: []string{"n1 n2 n3", "n2 n1 n3"},
			corrupt: func(w *testDetector) { w.reportCorrupt("n3", CorruptReplica{Partition: 0, Mark: partition.Diverged}) },
			silent:  []partition.NodeID{"n1"}, want: []string{"fail n1: 0 n2 [n2 n3], 1 n2 [n2 n3]"},
		},
		{
			name: "all other replicas are unusable", nodes: 3, partitions: []string{"n1 n2 n3"},
			corrupt: func(w *testDetector) {
				w.reportCorrupt("n2", CorruptReplica{Partition: 0, Mark: partition.Diverged})
				w.reportCorrupt("n3", CorruptReplica{Partition: 0, Mark: partition.Diverged})
			},
			silent: []partition.NodeID{"n1"},
		},
		{
			name: "an unusable primary keeps its failed secondary", nodes: 3, partitions: []string{"n1 n2 n3"},
			prepare: func(w *testDetector) { changeReplicas(0, "n1", "n1", "n2")(w); reportUnusableN1(w) },
			silent:  []partition.NodeID{"n2"},
		},
		{
			name: "a corrupt replica is promoted if there is no other", nodes: 3, partitions: []string{"n1 n2 n3"},
			corrupt: func(w *testDetector) {
				w.reportCorrupt("n2", CorruptReplica{Mark: partition.Damaged})
				w.reportCorrupt("n3", CorruptReplica{Partition: 0, Mark: partition.Diverged})
			},
			silent: []partition.NodeID{"n1"}, want: []string{"fail n1: 0 n2 [n2 n3]"},
		},
		{
			name: "no primary", nodes: 3, partitions: []string{"n1 n2 n3", "n1 n2 n3"},
			prepare: replaceDiskOfN1, want: []string{"change: 0 n2 [n2 n3], 1 n3 [n2 n3]"},
		},
		{
			name: "no primary, and one node fails", nodes: 3, partitions: []string{"n1 n2 n3"},
			prepare: replaceDiskOfN1, silent: []partition.NodeID{"n2"}, want: []string{"fail n2: 0 n3 [n3]"},
		},
		{
			name: "no primary, and all nodes fail", nodes: 3, partitions: []string{"n1 n2 n3"},
			prepare: replaceDiskOfN1, silent: []partition.NodeID{"n2", "n3"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			w := newTestDetector(t, test.nodes, 2, test.partitions...)
			w.sendHeartbeats()
			w.tick()

			for _, id := range test.silent {
				w.silentNodes[id] = true
			}
			if test.corrupt != nil {
				test.corrupt(w)
			}
			w.runUntilCommands(1100 * ms)
			if test.prepare != nil {
				test.prepare(w)
			}

			w.mustPropose(300*ms, test.want...)
			for _, c := range w.tick() {
				w.apply(c)
			}
			w.mustStayIdle(5 * time.Second)
		})
	}
}

// Leaving nodes are removed while min-in-sync others remain.
func TestShutdown(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		partitions []string
		leaving    []partition.NodeID
		silent     []partition.NodeID
		want       []string
	}{
		{
			"one of three nodes", []string{"n1 n2 n3", "n2 n1 n3", "n4 n2 n3"}, []partition.NodeID{"n1"}, nil,
			[]string{"fail n1: 0 n3 [n2 n3], 1 n2 [n2 n3]"},
		},
		{"one of two replicas stays", []string{"n1 n2"}, []partition.NodeID{"n1"}, nil, nil},
		{
			"another node fails", []string{"n1 n2 n3"}, []partition.NodeID{"n1"}, []partition.NodeID{"n3"},
			[]string{"fail n3: 0 n1 [n1 n2]"},
		},
		{
			"the whole cluster", []string{"n1 n2 n3"}, []partition.NodeID{"n1", "n2", "n3", "n4"}, nil,
			[]string{"fail n1: 0 n2 [n2 n3]"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			w := newTestDetector(t, 4, 2, test.partitions...)
			w.sendHeartbeats()
			w.tick()

			for _, id := range test.silent {
				w.silentNodes[id] = true
			}
			w.runUntilCommands(1100 * ms)
			for _, id := range test.leaving {
				w.reports[id] = Report{Leaving: true}
			}

			w.mustPropose(300*ms, test.want...)
			for _, c := range w.tick() {
				w.apply(c)
			}
			w.mustStayIdle(5 * time.Second)
		})
	}
}

func TestNewIncarnationLeadsLast(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.runUntilCommands(time.Minute)
	n, _ := w.m.Map().Node("n2")
	next := *n
	next.IncarnationNumber++
	w.apply(state.RegisterNode{Node: next, AcceptedIncarnation: n.Incarnation()})
	w.runUntilCommands(500 * ms)
	w.reports["n1"] = Report{Leaving: true}
	w.mustPropose(300*ms, "fail n1: 0 n3 [n2 n3]")
}

func TestNodeWithWALBehindLeadsLast(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.runUntilCommands(time.Minute)
	w.reports["n2"] = Report{OldestUnsynced: time.Second + ms}
	w.runUntilCommands(500 * ms)
	w.reports["n1"] = Report{Leaving: true}
	w.mustPropose(300*ms, "fail n1: 0 n3 [n2 n3]")
}

// While the primary's state is unknown, no secondary is removed.
func TestSecondaryStaysWhilePrimaryIsUnknown(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.silentNodes["n1"] = true // from the start
	w.mustStayIdle(2 * time.Second)
	w.silentNodes["n2"] = true
	w.mustStayIdle(3 * time.Second)
	w.silentNodes["n1"] = false
	w.mustPropose(250*ms, "fail n2: 0 n1 [n1 n3]")
}

// countConfirmations lets time pass. It returns how often each node was confirmed, and when the
// first confirmation came.
func countConfirmations(w *testDetector, d time.Duration) (times map[partition.NodeID]int, first time.Duration) {
	times = map[partition.NodeID]int{}
	start := w.now
	for w.now < start+d {
		w.now += 50 * ms
		if w.now%(250*ms) == 0 {
			w.sendHeartbeats()
		}

		for _, c := range w.d.Tick(w.now, w.m.Map()) {
			if c, ok := c.(state.ConfirmReplicas); ok {
				w.apply(c)
				for _, r := range c.Nodes {
					times[r.Node]++
				}
				if first == 0 {
					first = w.now - start
				}
			}
		}
	}
	return times, first
}

func TestReplicasOfServedPartitionsAreConfirmed(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 4, 2, "n1 n2 n3")
	w.reports["n2"] = Report{MapVersion: 1} // it does not apply newer maps
	w.silentNodes["n3"] = true
	times, first := countConfirmations(w, time.Minute)
	if fmt.Sprint(times) != "map[n1:3 n4:3]" {
		t.Errorf("got confirmations %v, want map[n1:3 n4:3]", times)
	}
	if first < 5*time.Second || first > 6*time.Second {
		t.Errorf("got the first confirmation after %v, want 5 to 6 s", first)
	}

	w.d.BecameLeader(w.now)
	if times, _ := countConfirmations(w, time.Second); fmt.Sprint(times) != "map[n1:1 n4:1]" {
		t.Errorf("got confirmations %v by a new leader, want map[n1:1 n4:1]", times)
	}
}

func TestReplicasOfUnservedPartitionsAreNotConfirmed(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 4, 2, "n1 n2", "n3 n4")
	w.setReplicas(0, "n1", "n1") // below min-in-sync
	w.reports["n1"] = Report{NotServing: []NotServing{{Partition: 0, Epoch: 2, For: time.Second}}}
	if times, _ := countConfirmations(w, 20*time.Second); times["n1"] != 0 || times["n3"] == 0 {
		t.Errorf("got confirmations %v, want some of n3 and none of n1", times)
	}
	delete(w.reports, "n1")
	if times, _ := countConfirmations(w, time.Second); times["n1"] == 0 {
		t.Errorf("got confirmations %v when the partition is served, want one of n1", times)
	}
}
