package liveness

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// proposal returns a change of partition 0 with n1 as primary, and these replicas.
func proposal(proposer partition.NodeID, replicas ...partition.NodeID) partition.Change {
	c := partition.Change{Proposer: proposer, Primary: "n1"}
	for _, id := range replicas {
		c.Replicas = append(c.Replicas, partition.Replica{Node: id})
	}
	return c
}

// heartbeatOf sends a heartbeat of a node that has applied the newest map.
func heartbeatOf(id partition.NodeID, r Report) func(*testDetector) {
	return func(w *testDetector) {
		r.MapVersion = 1 << 40
		w.d.Heartbeat(w.now, incarnationOn(id, 1), r)
	}
}

func changeReplicas(id partition.ID, primary string, inSync ...string) func(*testDetector) {
	return func(w *testDetector) { w.setReplicas(id, primary, inSync...) }
}

// Rule C4. Both partitions have the replicas n1, n2 and n3, with n1 as primary.
func TestEvaluateAccusation(t *testing.T) {
	t.Parallel()
	const unchanged, undecided = "unchanged", "undecided"
	unusable := Report{CorruptReplicas: []CorruptReplica{{Partition: 0, Mark: partition.Diverged}}}

	for _, test := range []struct {
		name      string
		minInSync int
		prepare   func(w *testDetector)
		silent    map[partition.NodeID]time.Duration // how long each node has been silent when the change is evaluated
		change    partition.Change
		want      string // primary and replicas of the result
	}{
		{name: "enough replicas remain", minInSync: 2, change: proposal("n1", "n1", "n2"), want: unchanged},
		{name: "the accused are alive", minInSync: 2, change: proposal("n1", "n1"), want: "n2 [n2 n3]"},
		{
			name: "the accused are suspected", minInSync: 2, change: proposal("n1", "n1"),
			silent: map[partition.NodeID]time.Duration{"n2": 2 * time.Second, "n3": 2 * time.Second}, want: unchanged,
		},
		{
			name: "two nodes have just failed", minInSync: 2, change: proposal("n1", "n1"),
			silent: map[partition.NodeID]time.Duration{"n2": 600 * ms, "n3": 600 * ms}, want: undecided,
		},
		{
			name: "one is suspected and one alive", minInSync: 2, change: proposal("n1", "n1"),
			silent: map[partition.NodeID]time.Duration{"n3": 2 * time.Second}, want: "n2 [n2]",
		},
		{
			name: "one has just failed and one is alive", minInSync: 2, change: proposal("n1", "n1"),
			silent: map[partition.NodeID]time.Duration{"n3": 700 * ms}, want: undecided,
		},
		{name: "two replicas", minInSync: 2, prepare: changeReplicas(0, "n1", "n1", "n3"), change: proposal("n1", "n1"), want: "n3 [n3]"},
		{name: "a replica that is not accused stays", minInSync: 3, change: proposal("n1", "n1", "n3"), want: "n2 [n2 n3]"},
		{
			name: "the node with the fewest primaries leads", minInSync: 2, prepare: changeReplicas(1, "n2", "n1", "n2", "n3"),
			change: proposal("n1", "n1"), want: "n3 [n2 n3]",
		},
		{
			name: "a node whose WAL is behind leads last", minInSync: 2, prepare: heartbeatOf("n2", Report{OldestUnsynced: time.Second + ms}),
			change: proposal("n1", "n1"), want: "n3 [n2 n3]",
		},
		{name: "a leaving node is removed", minInSync: 2, prepare: heartbeatOf("n2", Report{Leaving: true}), change: proposal("n1", "n1"), want: "n3 [n3]"},
		{name: "an unusable replica is removed", minInSync: 2, prepare: heartbeatOf("n2", unusable), change: proposal("n1", "n1"), want: "n3 [n3]"},
		{
			name: "all accused replicas are unusable", minInSync: 2, prepare: func(w *testDetector) {
				w.setReplicas(0, "n1", "n1", "n2")
				heartbeatOf("n2", unusable)(w)
			},
			change: proposal("n1", "n1"), want: unchanged,
		},
		{name: "no replica is accused", minInSync: 3, prepare: changeReplicas(0, "n1", "n1", "n2"), change: proposal("n1", "n1", "n2"), want: unchanged},
		{name: "not proposed by the primary", minInSync: 2, change: proposal("n2", "n1"), want: unchanged},
		{name: "proposed by the coordinators", minInSync: 2, change: proposal("", "n1"), want: unchanged},
		{
			name: "an old epoch", minInSync: 2, prepare: changeReplicas(0, "n1", "n1", "n2", "n3"),
			change: partition.Change{Epoch: 1, Primary: "n1", Proposer: "n1"}, want: unchanged,
		},
		{name: "an unknown partition", minInSync: 2, change: partition.Change{Partition: 5, Proposer: "n1", Primary: "n1"}, want: unchanged},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			w := newTestDetector(t, 3, test.minInSync, "n1 n2 n3", "n1 n2 n3")
			w.sendHeartbeats()
			for elapsed := time.Duration(0); elapsed <= 3*time.Second; elapsed += 50 * ms {
				w.now += 50 * ms
				for _, n := range w.m.Map().Nodes {
					if elapsed <= 3*time.Second-test.silent[n.ID] {
						heartbeatOf(n.ID, Report{})(w)
					}
				}
				w.tick()
			}
			if test.prepare != nil {
				test.prepare(w)
			}

			c := test.change
			current, placed := w.m.Map().Partition(c.Partition)
			if placed && c.Epoch == 0 {
				c.Epoch = current.Epoch
			}
			for i, r := range c.Replicas {
				c.Replicas[i] = w.replicasOf(string(r.Node))[0]
			}

			result, decided := w.d.EvaluateAccusation(w.now, w.m.Map(), c)
			got := fmt.Sprint(result.Primary, " ", partition.NodeIDs(result.Replicas))
			switch {
			case !decided:
				got = undecided
			case fmt.Sprint(result) == fmt.Sprint(c):
				got = unchanged
			}
			if got != test.want || (decided && result.Epoch != c.Epoch) {
				t.Errorf("got %s in epoch %d, want %s in epoch %d", got, result.Epoch, test.want, c.Epoch)
			}

			if got != undecided && got != unchanged {
				w.apply(state.ChangePartitions{Changes: []partition.Change{result}})
			}
		})
	}
}

// Two disks of three stall. Neither the detector nor the primary takes the partition below min-in-sync before
// diskFailedAfter, and the primary is not blamed.
func TestStalledDisksKeepMinInSync(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	stall := func(d time.Duration) {
		w.reports["n2"] = Report{OldestFsync: d}
		w.reports["n3"] = Report{OldestFsync: d}
		w.sendHeartbeats()
	}
	w.mustStayIdle(2 * time.Second)

	for _, d := range []time.Duration{800 * ms, 1100 * ms, 9 * time.Second} {
		stall(d)
		c := proposal("n1", "n1")
		c.Epoch = w.m.Map().Partitions[0].Epoch
		if got, isDecided := w.d.EvaluateAccusation(w.now, w.m.Map(), c); isDecided {
			t.Errorf("after %v: got %+v, want no decision", d, got)
		}
	}

	w.mustPropose(time.Second, "fail n2: 0 n1 [n1 n3]")
	w.setReplicas(0, "n1", "n1", "n3")
	w.mustStayIdle(time.Second)

	stall(10 * time.Second)
	w.mustPropose(time.Second, "fail n3: 0 n1 [n1]")
}

// A node without links accuses the replicas of all its partitions in one version of the map.
func TestPrimariesOfAccuserAreSpread(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, slices.Repeat([]string{"n1 n2 n3"}, 8)...)
	w.mustStayIdle(3 * time.Second)

	counts := map[partition.NodeID]int{}
	for _, p := range w.m.Map().Partitions {
		c := proposal("n1", "n1")
		c.Partition = p.ID
		c.Epoch = p.Epoch
		got, _ := w.d.EvaluateAccusation(w.now, w.m.Map(), c)
		counts[got.Primary]++
	}
	if counts["n2"] != 4 || counts["n3"] != 4 {
		t.Errorf("got primaries %v, want 4 each on n2 and n3", counts)
	}
}

// Accusations at one moment share a survey, but not across a heartbeat or an election.
func TestAccusationSeesLatestHealth(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(3 * time.Second)
	w.silentNodes["n2"] = true
	w.silentNodes["n3"] = true
	w.runUntilCommands(2 * time.Second)

	c := proposal("n1", "n1")
	c.Epoch = 1
	mustChoose := func(want partition.NodeID) {
		t.Helper()
		if got, _ := w.d.EvaluateAccusation(w.now, w.m.Map(), c); got.Primary != want {
			t.Errorf("got %+v, want the primary %q", got, want)
		}
	}

	mustChoose("n1")
	heartbeatOf("n2", Report{})(w)
	mustChoose("n2")
	w.d.BecameLeader(w.now)
	mustChoose("") // the state of n3 is unknown
}

// BenchmarkAccusations evaluates what the primaries of 400 nodes propose when the larger of two zones has failed.
// The leader's detector does nothing else meanwhile.
func BenchmarkAccusations(b *testing.B) {
	w := newTestDetector(b, 400, 2, slices.Repeat([]string{"n1 n2 n3"}, 1024)...)
	w.mustStayIdle(3 * time.Second)
	w.silentNodes["n2"] = true
	w.silentNodes["n3"] = true
	w.runUntilCommands(2 * time.Second)
	for b.Loop() {
		w.sendHeartbeats()
		for _, p := range w.m.Map().Partitions {
			c := proposal("n1", "n1")
			c.Partition = p.ID
			c.Epoch = p.Epoch
			if got, _ := w.d.EvaluateAccusation(w.now, w.m.Map(), c); got.Primary != "n1" {
				b.Fatalf("got %+v, want the proposal", got)
			}
		}
	}
}
