package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// runSeeds runs the schedules of seeds 1 to n, and reports failed checks. check gets each
// schedule after its end.
func runSeeds(t *testing.T, n uint64, adjust func(w *world), check func(w *world, r *Result)) {
	t.Helper()
	for seed := uint64(1); seed <= n; seed++ {
		var ended *world
		r := run(Options{Seed: seed}, func(w *world) {
			ended = w
			adjust(w)
		})
		if r.Failure != "" {
			t.Errorf("seed %d: %s", seed, r.Failure)
		}
		t.Logf("seed %d", seed)
		check(ended, &r)
	}
}

// withoutFaults makes a schedule without random faults. plan runs when the faults of other
// schedules begin.
func withoutFaults(w *world, plan func()) {
	p := &w.profile
	*p = profile{
		nodes: max(3, p.nodes), keys: 8, clockSkew: p.clockSkew,
		networkProfile:     networkProfile{inOrder: true, stormDelay: time.Second},
		processProfile:     processProfile{slowCommits: 0.02},
		replicationProfile: replicationProfile{snapshotTime: 10 * time.Millisecond, flushInterval: p.flushInterval},
		clientProfile:      clientProfile{callInterval: 30 * time.Millisecond, longTimeouts: true, reads: 0.5, promptLists: true},
	}
	w.settings = partition.Settings{Partitions: 4, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: p.nodes}
	w.startFaults = plan
}

// slowestCall checks that every call got a response, and returns the time that the slowest one took.
// It ignores calls to the node given as except.
func slowestCall(t *testing.T, w *world, except *node) (slowest time.Duration) {
	t.Helper()
	for _, c := range w.calls {
		if c.node == except || time.Duration(c.startedAt) < faultsStart {
			continue // clients of a failed node ask another; early calls may come before the first map
		}
		if c.outcome == callUnknown || c.outcome == callNotApplied {
			t.Errorf("seed %d: %s at %v ended with %q, want a response", w.seed, c, time.Duration(c.startedAt), callOutcomeNames[c.outcome])
		}
		slowest = max(slowest, time.Duration(c.returnedAt-c.startedAt))
	}
	return slowest
}

// checkSlowest reports a slowest call that took longer than allowed.
func checkSlowest(t *testing.T, slowest, limit time.Duration) {
	t.Helper()
	t.Logf("the slowest call took %v", slowest)
	if slowest > limit {
		t.Errorf("the slowest call took %v, want at most %v", slowest, limit)
	}
}

// Guarantee 6: after the failure of one node, the other nodes respond to every call, and soon.
func TestNodeFailureCausesNoErrors(t *testing.T) {
	t.Parallel()
	for _, failure := range []struct {
		name  string
		fail  func(w *world, n *node)
		limit time.Duration
	}{
		{"kill", func(_ *world, n *node) { n.crash(processExit) }, 3 * time.Second},
		{"kill and start", func(w *world, n *node) {
			n.crash(processExit)
			n.startAfter(w.between(50*time.Millisecond, 10*time.Second))
		}, 3 * time.Second},
		{"power loss", func(_ *world, n *node) { n.crash(powerLoss) }, 3 * time.Second},
		{"pause", func(_ *world, n *node) { n.pause(20 * time.Second) }, 4 * time.Second},
		{"isolation", func(w *world, n *node) {
			for other := range w.net.size {
				w.net.cut(n.index, other, 20*time.Second)
				w.net.cut(other, n.index, 20*time.Second)
			}
		}, 4 * time.Second},
	} {
		t.Run(failure.name, func(t *testing.T) {
			t.Parallel()

			slowest := time.Duration(0)
			var failed *node
			runSeeds(t, 12, func(w *world) {
				withoutFaults(w, func() {
					failed = w.nodes[nodeIndex(w.raft.machine.Map().Partitions[0].Primary)]
					failure.fail(w, failed)
				})
			}, func(w *world, _ *Result) { slowest = max(slowest, slowestCall(t, w, failed)) })
			checkSlowest(t, slowest, failure.limit)
		})
	}
}

// stopCoordinators stops all coordinators.
func (w *world) stopCoordinators() {
	for _, c := range w.raft.coordinators {
		c.stop()
	}
}

// Guarantee 3: without coordinators, reads and writes continue while no node fails.
func TestServiceWithoutCoordinators(t *testing.T) {
	t.Parallel()
	runSeeds(t, 10, func(w *world) { withoutFaults(w, w.stopCoordinators) }, func(w *world, _ *Result) {
		checkSlowest(t, slowestCall(t, w, nil), time.Second)
	})
}

// While no coordinator runs, each node in turn is cut off from the others for a moment. No
// node fails, so every call must get a response soon after that.
func TestShortIsolationWithoutCoordinators(t *testing.T) {
	t.Parallel()
	dropped := uint64(0)
	runSeeds(t, 10, func(w *world) {
		withoutFaults(w, func() {
			w.stopCoordinators()
			w.isolateInTurn(0)
		})
		w.profile.unreceivedProposals = 0.5
	}, func(w *world, r *Result) {
		checkSlowest(t, slowestCall(t, w, nil), 4*time.Second)
		dropped += r.Coverage[proposalsDropped]
	})
	if dropped == 0 {
		t.Error("no proposal was dropped, want some")
	}
}

// isolateInTurn cuts one node after another off from the other nodes for 1.3 s.
func (w *world) isolateInTurn(index int) {
	if w.healed {
		return
	}
	n := w.regularNodes()[index%w.profile.nodes]
	for _, other := range w.regularNodes() {
		if other != n {
			w.net.cut(n.index, other.index, 1300*time.Millisecond)
			w.net.cut(other.index, n.index, 1300*time.Millisecond)
			n.process.disconnect(other.index)
			other.process.disconnect(n.index)
		}
	}
	w.after(5*time.Second, func() { w.isolateInTurn(index + 1) })
}

// Every replica is in sync again some time after the last fault, also one whose disk was
// wiped, or that was removed repeatedly.
func TestAllReplicasReturn(t *testing.T) {
	t.Parallel()
	runSeeds(t, 15, func(w *world) {
		w.settings.MinInSync = max(w.settings.MinInSync, min(2, w.settings.ReplicationFactor))
		w.recoveryPeriod = 90 * time.Second // the period is longer than any backoff
	}, func(_ *world, r *Result) {
		if r.Failure == "" && r.Coverage[schedulesFullyReplicated] == 0 {
			t.Errorf("seed %d: a replica is out of sync at the end", r.Seed)
		}
	})
}
