package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// Guarantee 9: while nodes are drained and filled again, every call gets a response, and none
// waits until a lease, a promise or a grant expires.
func TestMovesCauseNoPause(t *testing.T) {
	t.Parallel()
	slowest := time.Duration(0)
	runSeeds(t, 12, func(w *world) {
		withoutFaults(w, func() { w.drainInTurn(0) })
		w.profile.nodes = 5
		w.settings.ExpectNodes = 5
		w.profile.rebalancing = true
		w.profile.slowCommits = 0
	}, func(w *world, r *Result) {
		if r.Coverage[movesDone] < 20 {
			t.Errorf("seed %d: %d moves, want at least 20", r.Seed, r.Coverage[movesDone])
		}
		slowest = max(slowest, slowestCall(t, w, nil))
	})
	checkSlowest(t, slowest, 200*time.Millisecond)
}

// drainInTurn drains one node after another for 3 s, until the faults of other schedules end.
func (w *world) drainInTurn(index int) {
	if w.healed {
		return
	}
	n := w.regularNodes()[index%w.profile.nodes]
	w.admin.run(state.SetMembership{Node: n.id, Membership: partition.Draining})
	w.after(3*time.Second, func() {
		w.admin.run(state.SetMembership{Node: n.id, Membership: partition.Active})
		w.drainInTurn(index + 1)
	})
}

// A rolling restart restarts each node soon after the last one, when that has just got its
// primaries back. No write waits until a promise expires, or for the time in which a node
// that has started must not take over partitions.
func TestRollingRestartCausesNoPause(t *testing.T) {
	t.Parallel()
	slowest := time.Duration(0)
	runSeeds(t, 12, func(w *world) {
		withoutFaults(w, func() { w.restartInTurn(0) })
		w.profile.nodes = 5
		w.settings.ExpectNodes = 5
		w.settings.Partitions = 16
		w.profile.rebalancing = true
		w.profile.slowCommits = 0
		w.profile.reads = 0
		w.profile.callInterval = 10 * time.Millisecond
	}, func(w *world, r *Result) {
		if r.Coverage[gracefulShutdowns] < 5 || r.Coverage[handoversRequested] == 0 {
			t.Errorf("seed %d: %d graceful shutdowns and %d handovers, want at least 5 and 1",
				r.Seed, r.Coverage[gracefulShutdowns], r.Coverage[handoversRequested])
		}
		for _, c := range w.calls {
			// Clients of the node that restarts ask another node.
			if c.outcome != callUnknown && c.outcome != callNotApplied && time.Duration(c.startedAt) >= faultsStart {
				slowest = max(slowest, time.Duration(c.returnedAt-c.startedAt))
			}
		}
	})
	checkSlowest(t, slowest, 250*time.Millisecond) // a new process needs up to 150 ms to connect
}

// restartInTurn shuts one node after another down, every 4 s, until the faults of other
// schedules end. Each node starts again by itself. As an operator does, restartInTurn waits until the
// last node is in sync again.
func (w *world) restartInTurn(index int) {
	if w.healed {
		return
	}
	if slices.ContainsFunc(w.raft.machine.Map().Partitions, func(c partition.Configuration) bool { return len(c.Replicas) < w.settings.ReplicationFactor }) {
		w.after(100*time.Millisecond, func() { w.restartInTurn(index) })
		return
	}
	w.regularNodes()[index%w.profile.nodes].shutDown()
	w.after(4*time.Second, func() { w.restartInTurn(index + 1) })
}
