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
		// Here, a node exits even in the middle of a list's hold, which then lasts until its limit.
		w.profile.perKeyLists = true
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

// Each operation changes several nodes at once, so that partitions need more than one move. The checks of every
// schedule then notice a move that weakens a partition.
func TestNoMoveWeakensAPartition(t *testing.T) {
	t.Parallel()
	setMembership := func(to partition.Membership) func(*world, *node) {
		return func(w *world, n *node) { w.admin.run(state.SetMembership{Node: n.id, Membership: to}) }
	}
	drain := setMembership(partition.Draining)
	setFactor := func(factor int) func(*world, *node) {
		return func(w *world, _ *node) {
			w.admin.run(state.ChangeSettings{Change: partition.SettingsChange{ReplicationFactor: &factor}})
		}
	}

	for _, test := range []struct {
		name    string
		factor  int
		changed int // the number of nodes that the operation applies to
		joins   bool
		operate func(w *world, n *node)
		event   counter // the event must happen in some schedule
	}{
		{"joins", 3, 6, true, func(_ *world, n *node) {
			n.staysDown = false
			n.start()
		}, movesShortOfGoal},
		{"drains", 3, 4, false, drain, movesShortOfGoal},
		{"removals", 3, 4, false, setMembership(partition.Removing), movesShortOfGoal},
		{"replacements", 5, 2, false, func(w *world, n *node) {
			n.staysDown = true
			n.crash(powerLoss)
			w.after(15*time.Second, func() {
				n.staysDown = false
				n.start()
			})
		}, movesShortOfGoal},
		{"weights", 3, 4, false, func(w *world, n *node) {
			w.admin.run(state.SetWeight{Node: n.id, Weight: 20})
		}, movesShortOfGoal},
		{"a higher replication factor", 2, 1, false, setFactor(5), movesShortOfGoal},
		{"a lower replication factor", 5, 1, false, setFactor(2), movesShortOfGoal},
		{"a new plan", 3, 5, false, func(w *world, n *node) {
			drain(w, n)
			w.after(w.between(0, 2*time.Second), func() { setMembership(partition.Active)(w, n) })
		}, goalsChanged},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var sum Coverage
			runSeeds(t, 2, func(w *world) {
				const nodes = 10
				w.profile.nodes = nodes
				changed := func() []*node { return w.regularNodes()[nodes-test.changed:] }
				withoutFaults(w, func() {
					for _, n := range changed() {
						test.operate(w, n)
					}
				})

				w.profile.zones = 3
				w.profile.machines = 6
				w.profile.rebalancing = true
				w.profile.replaceAfter = time.Second
				w.profile.callInterval = time.Second
				w.settings = partition.Settings{Partitions: 8, ReplicationFactor: test.factor, MinInSync: 2, ExpectNodes: nodes}

				if test.joins {
					w.settings.ExpectNodes -= test.changed
					w.after(0, func() {
						for _, n := range changed() {
							n.staysDown = true
						}
					})
				}
			}, func(_ *world, r *Result) { sum.Add(&r.Coverage) })

			if sum[test.event] == 0 {
				t.Errorf("no schedule had %s, want some", counterNames[test.event])
			}
		})
	}
}
