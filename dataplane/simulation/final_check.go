package simulation

import (
	"errors"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// probeKey writes and then reads a key through a node. Both calls must get a response.
func (w *world) probeKey(n *node, k *key) {
	for _, action := range [2]replica.Action{replica.Put, replica.Get} {
		w.sendCall(&call{w: w, index: len(w.calls), key: k, timeout: probeTimeout, action: action, probe: true}, n)
	}
}

// checkFinalState runs at the end of the schedule. The cluster must serve every key through
// every node, and what the clients saw must be linearizable.
func (w *world) checkFinalState() {
	if w.isRestoredBeforeData() {
		return
	}
	if !w.raft.machine.Map().Placed() {
		if !w.isRecoveryLeftToOperator() {
			w.fail(violation.Unavailable, "NOT SERVING: the map has no partitions %v after the last fault", w.recoveryPeriod)
		}
		w.checkHistories()
		return
	}

	w.checkProbes(w.calls, w.recoveryPeriod.String()+" after the last fault")
	if w.hasFailed() {
		return
	}

	w.checkTransactionsEnded()
	w.reference.checkComplete()
	w.checkBackupProbe()
	w.checkListProbe()
	w.checkFullyReplicated()
	w.checkSettingsFollowed()
	w.checkCorruptRemoved()
	w.raft.checkCoordinatorsEqual()
	w.checkExpiredRemoved()
	w.checkWatchersFollow()
	w.checkHistories()
}

// checkProbes checks that every probe among the calls received a response.
func (w *world) checkProbes(calls []*call, when string) {
	for _, c := range calls {
		failed := c.outcome == callUnknown || c.outcome == callNotApplied
		if c.probe && failed && !w.mayFail(c) {
			w.fail(violation.Unavailable, "NOT SERVING: %s through %s, %s, ended with %q, want a response; %s",
				c, c.node.id, when, callOutcomeNames[c.outcome], w.describePartition(c.key.partition))
			return
		}
	}
}

// mayFail reports whether a probe needs a partition that only an operator can repair.
func (w *world) mayFail(c *call) bool {
	if c.transaction != nil {
		return w.needsOperator()
	}
	return w.dataLossExpected(c.key.partition) || w.isStoppedByDamage(c) || w.waitsForLostHome(c.key)
}

// isRestoredBeforeData reports whether the coordinators were restored to a time before the placement, and no request
// had been applied. "holdfast recover map" may then fail permanently, because no node has a replica of some partition.
// The operator would create a new cluster instead.
func (w *world) isRestoredBeforeData() bool {
	isApplied := func(c *call) bool { return c.outcome == callApplied }
	return w.raft.wasRestored() && !w.raft.machine.Map().Placed() && !slices.ContainsFunc(w.calls, isApplied)
}

// isRecoveryLeftToOperator reports whether "holdfast recover map" fails because a partition has never had a replica.
// The coordinators cannot tell that from a lost disk.
func (w *world) isRecoveryLeftToOperator() bool {
	_, err := w.raft.machine.PlanRecovery(nil)
	isEmpty := func(t *groundTruth) bool { return len(t.log) == 0 }
	return errors.Is(err, state.ErrNoReplica) && slices.ContainsFunc(w.truth, isEmpty)
}

// dataLossExpected reports whether a partition has lost all in-sync and eligible replicas for a reason that is no bug:
// either the cluster's settings permit the loss, or an operator has to decide which replica to recover.
//
// With a min-in-sync of 1, the only in-sync replica's disk may be wiped before the
// coordinators notice. A recovered map leaves a partition to an unsafe recovery if its last
// in-sync replica had not adopted the epoch that added it: the replica's report looks like that of a
// new copy.
// Each call that finds this case counts it in the coverage.
func (w *world) dataLossExpected(id partition.ID) bool {
	c := &w.raft.machine.Map().Partitions[id]
	if len(c.Replicas) > 0 || len(c.Eligible) > 0 {
		return false
	}

	isFromRecoveredMap := c.Epoch >= partition.RecoveryEpochGap // nothing else raises an epoch this far
	if w.raft.wasRestored() && isFromRecoveredMap {
		w.coverage[partitionsLeftToUnsafeRecover]++
		return true
	}
	return w.truth[id].lastMinInSync == 1 || w.profile.unsafeRecovery
}

// removal is a replica that was removed from a partition's in-sync set.
type removal struct {
	partition partition.ID
	node      partition.NodeID
}

// countRemovals counts the replicas that a change removes from the in-sync set.
func (w *world) countRemovals(old, next *partition.Configuration) {
	for _, r := range old.Replicas {
		if !next.InSync(r.Node) {
			w.removals[removal{next.ID, r.Node}]++
		}
	}
}

// isReadmissionDelayed reports whether the partition lacks only replicas that were removed
// more than once. Their primary delays them (rule K3).
func (w *world) isReadmissionDelayed(c *partition.Configuration) bool {
	waiting := 0
	for _, r := range c.Learners {
		if w.removals[removal{c.ID, r.Node}] > 1 {
			waiting++
		}
	}

	want := min(w.replicationFactor(), len(c.Replicas)+len(c.Learners))
	return waiting > 0 && len(c.Replicas)+waiting >= want
}

// checkFullyReplicated checks that every partition has all its replicas in sync, if there
// are enough nodes.
func (w *world) checkFullyReplicated() {
	if w.mapNamesMissingProcess {
		return
	}

	m := w.raft.machine.Map()
	want := min(m.Settings.ReplicationFactor, m.ActiveNodes())
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if len(c.Replicas) >= want || w.dataLossExpected(c.ID) || w.hasOnlyDamagedReplicas(c.ID) {
			continue
		}

		isDelayed := w.isReadmissionDelayed(c) || w.hasDelayedLearner(c)
		hadTimeToRepair := w.now > w.corruptAt[c.ID].add(recoveryTime) // corruption may be found after the faults
		if !isDelayed && hadTimeToRepair {
			w.fail(violation.Unavailable, "NOT FULLY REPLICATED: %v after the last fault, %d replicas are in sync, want %d: %s",
				w.recoveryPeriod, len(c.Replicas), want, w.describePartition(c.ID))
			return
		}
	}
	w.coverage[schedulesFullyReplicated] = 1 // the check may run twice in a schedule
}

// probeTransactions writes all keys in one transaction, and reads them in another. All nodes do so at once.
func (w *world) probeTransactions(n *node) {
	if w.profile.spanning == 0 || w.needsOperator() {
		return
	}

	for _, action := range [2]transaction.Action{transaction.Touch, transaction.Get} {
		t := new(transaction.Transaction)
		for i := range w.keys {
			t.Then = append(t.Then, transaction.Op{Action: action, Key: w.keys[i].name})
		}
		c := &call{w: w, index: len(w.calls), timeout: probeTimeout, probe: true}
		c.useTransaction(t)
		w.sendCall(c, n)
	}
}

// needsOperator reports whether the partition may never serve all its keys again without an operator.
func (t *groundTruth) needsOperator() bool {
	return t.w.dataLossExpected(t.id) || t.w.hasOnlyDamagedReplicas(t.id)
}

// needsOperator reports whether any partition needs an operator.
func (w *world) needsOperator() bool {
	return !w.raft.machine.Map().Placed() || slices.ContainsFunc(w.truth, (*groundTruth).needsOperator)
}

// waitsForLostHome reports whether a key is locked by a transaction whose home, the partition that decides it, needs
// an operator.
func (w *world) waitsForLostHome(k *key) bool {
	t := w.truth[k.partition]
	return slices.ContainsFunc(t.stateAfter(t.log).Unfinished(), func(e *entry.Entry) bool {
		return e.Kind == entry.Prepare && w.truth[e.Step().Home].needsOperator() &&
			slices.ContainsFunc(e.Lock().Keys, k.hasName)
	})
}
