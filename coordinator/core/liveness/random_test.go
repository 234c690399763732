package liveness

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// After any sequence of failures, the state machine accepts the detector's commands, and they obey
// the rules of DESIGN.md.
func TestRandomFailures(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(3, 6).Draw(t, "nodes")
		w := &testDetector{
			t: t, d: New(100 * time.Millisecond), m: state.New(), now: time.Hour,
			silentNodes: map[partition.NodeID]bool{}, reports: map[partition.NodeID]Report{},
		}
		w.apply(state.CreateCluster{ClusterID: "c", Application: "a", Settings: partition.Settings{
			Partitions: 12, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3,
		}})
		for i := range nodes {
			w.apply(state.RegisterNode{Node: newNode(i + 1)})
		}

		list, err := partition.Place(w.m.Map().Nodes, w.m.Map().Settings, func() uint32 { return 1 })
		if err != nil {
			t.Fatal(err)
		}
		w.apply(state.PlacePartitions{Configurations: list})

		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			id := newNode(rapid.IntRange(1, nodes).Draw(t, "node")).ID
			switch rapid.IntRange(0, 5).Draw(t, "step") {
			case 0, 1:
				w.silentNodes[id] = !w.silentNodes[id]
			case 2:
				w.apply(nextIncarnation(w, id))
			case 3:
				w.reports[id] = Report{OldestFsync: time.Duration(rapid.IntRange(0, 2).Draw(t, "fsync")) * time.Second}
			case 4:
				promoteLearners(w)
			case 5:
				w.now += time.Duration(rapid.IntRange(0, 1000).Draw(t, "pause")) * ms
			}

			health := func() map[partition.NodeID]Health { return w.d.Survey(w.now, w.m.Map()) }
			for _, c := range w.runUntilCommands(time.Duration(rapid.IntRange(0, 30).Draw(t, "time")) * 50 * ms) {
				checkFailure(t, w.m.Map(), health(), c)
				w.apply(c) // apply fails the test if the command is rejected
			}
			if err := w.m.Map().Validate(); err != nil {
				t.Fatal(err)
			}
		}

		// When all nodes are live again, every partition gets a primary.
		clear(w.silentNodes)
		clear(w.reports)
		for end := w.now + 3*time.Second; w.now < end; {
			for _, c := range w.runUntilCommands(end - w.now) {
				w.apply(c)
			}
		}
		for _, c := range w.m.Map().Partitions {
			if c.Primary == "" || len(c.Replicas) == 0 {
				t.Fatalf("got %+v, want a primary and replicas", c)
			}
		}
	})
}

// promoteLearners adds the first learner of each partition to its in-sync replicas.
func promoteLearners(w *testDetector) {
	for _, c := range w.m.Map().Partitions {
		if len(c.Learners) == 0 || c.Primary == "" {
			continue
		}
		set := []string{string(c.Learners[0].Node)}
		for _, r := range c.Replicas {
			set = append(set, string(r.Node))
		}
		w.setReplicas(c.ID, string(c.Primary), set...)
	}
}

// checkFailure checks a command against the map and the health that it was computed from.
func checkFailure(t *rapid.T, m *partition.Map, health map[partition.NodeID]Health, c state.Command) {
	fail, ok := c.(state.FailNode)
	if !ok {
		return
	}
	if health[fail.Node].State != Suspected {
		t.Fatalf("%+v: the node is %v, want suspected", fail, health[fail.Node])
	}

	for _, ch := range fail.Changes {
		was, _ := m.Partition(ch.Partition)
		if !was.InSync(fail.Node) {
			t.Fatalf("%+v\nfor %+v: the failed node %q was not in sync", ch, was, fail.Node)
		}
		if health[ch.Primary].State != Live {
			t.Fatalf("%+v\nfor %+v: the primary is %v, want live", ch, was, health[ch.Primary])
		}
		if !was.InSync(ch.Primary) {
			t.Fatalf("%+v\nfor %+v: the primary %q was not in sync", ch, was, ch.Primary)
		}
		if was.Primary != ch.Primary && was.Primary != "" && health[was.Primary].State != Suspected {
			t.Fatalf("%+v replaces a primary that is %v, want suspected", ch, health[was.Primary])
		}

		for _, r := range was.Replicas {
			_, stays := partition.FindReplica(ch.Replicas, r.Node)
			if health[r.Node].isStalled && len(ch.Replicas) <= m.Settings.MinInSync {
				if !stays && len(ch.Replicas) < m.Settings.MinInSync {
					t.Fatalf("%+v removes node %q below min-in-sync, although its disk may respond soon", ch, r.Node)
				}
			} else if stays == (health[r.Node].State == Suspected) {
				t.Fatalf("%+v: node %q is %v; want exactly the suspected replicas removed", ch, r.Node, health[r.Node])
			}
		}
	}
}
