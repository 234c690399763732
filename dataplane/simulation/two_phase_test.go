package simulation

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// Rules X10, X12 and X14. Recovery would end a deadlock after a second, so random schedules cannot tell one from a fault. Here
// nothing fails, and the coordinators are down.
func TestCompetingTransactionsNeedNoRecovery(t *testing.T) {
	t.Parallel()
	runSeeds(t, 3, func(w *world) {
		withoutFaults(w, func() {
			w.stopCoordinators()
			w.compete(func() time.Duration { return 10 * time.Second })
		})
		w.profile.keys = 4 // each partition has one key
	}, func(w *world, r *Result) {
		checkSlowest(t, slowestCall(t, w, nil), replica.MaxTurn)
		if overdue := r.Coverage[locksOverdue]; overdue > 0 || r.Coverage[transactionsRetried] == 0 {
			t.Errorf("seed %d: %d overdue locks and %d conflicts, want conflicts only", r.Seed, overdue, r.Coverage[transactionsRetried])
		}

		var thirdTries uint64
		for _, c := range w.calls {
			if c.tries > 3 { // a conflict, and a preemption
				t.Fatalf("seed %d: %s needed %d tries, want at most 3", r.Seed, c, c.tries)
			}
			if c.tries == 3 {
				thirdTries++
			}
		}
		if preempted := r.Coverage[locksPreempted]; thirdTries > preempted {
			t.Errorf("seed %d: %d third tries, want at most one for each of %d preempted locks", r.Seed, thirdTries, preempted)
		}
	})
}

// Rule X9. The deadlines of these transactions pass in all rounds, and nothing else fails.
func TestShortTimeoutsNeedNoRecovery(t *testing.T) {
	t.Parallel()
	var sum Coverage
	runSeeds(t, 3, func(w *world) {
		withoutFaults(w, w.competeBriefly)
		w.profile.slowCommits = 0.2 // a primary notices a deadline only at its next tick
	}, func(_ *world, r *Result) {
		sum.Add(&r.Coverage)
		if overdue := r.Coverage[locksOverdue] + r.Coverage[commitRecordsOverdue]; overdue > 0 {
			t.Errorf("seed %d: %d locks and commit records were overdue, want none", r.Seed, overdue)
		}
	})

	for _, c := range []counter{resolvesCommitted, finishesRepeated} {
		t.Logf("%d %s", sum[c], counterNames[c])
		if sum[c] == 0 {
			t.Errorf("no schedule had %s, want some", counterNames[c])
		}
	}
}

// competeBriefly is compete with timeouts that are about as long as a commit.
func (w *world) competeBriefly() {
	w.compete(func() time.Duration { return w.between(time.Millisecond, 60*time.Millisecond) })
}

// compete sends four transactions on random keys at once, every second.
func (w *world) compete(drawTimeout func() time.Duration) {
	if w.healed {
		return
	}
	for i := range 4 {
		t := new(transaction.Transaction)
		for _, k := range w.random.Perm(len(w.keys))[:2+w.pick(3)] {
			t.Then = append(t.Then, transaction.Op{Action: transaction.Put, Key: w.keys[k].name, Value: []byte{'0' + byte(i)}})
		}
		c := &call{w: w, index: len(w.calls), timeout: drawTimeout()}
		c.useTransaction(t)
		w.sendCall(c, w.nodes[i%w.profile.nodes])
	}
	w.after(time.Second, func() { w.compete(drawTimeout) })
}

// A failed node may have been a driver, a participant or a home. The other nodes still respond to every call.
func TestTransactionsSurviveNodeFailure(t *testing.T) {
	t.Parallel()
	var failed *node
	runSeeds(t, 4, func(w *world) {
		withoutFaults(w, func() {
			failed = w.machineOf(w.raft.machine.Map().Partitions[w.seed-1].Primary)
			failed.crash(powerLoss)
		})
		w.profile.spanning = 0.1
	}, func(w *world, _ *Result) { checkSlowest(t, slowestCall(t, w, failed), 5*time.Second) })
}
