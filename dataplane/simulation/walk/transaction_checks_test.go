package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// checkResult compares what a client learns with the reference store.
func (w *walk) checkResult(c *call, d routing.Decision) {
	a := &d.Response
	w.notef("transaction %d ends with verdict %d, outcome %d", c.number, d.Verdict, a.Outcome)
	c.hasResult = a.Outcome == replica.Done || a.Outcome == replica.Decided
	c.hasNoEffect = a.Outcome != replica.Done && d.Verdict != routing.OutcomeUnknown
	switch {
	case c.hasNoEffect && c.hasCommitted:
		w.failf(violation.FalseRejection, "transaction %d has committed, but its client learns that it has no effect", c.number)
	case a.Outcome == replica.Decided && !w.reference.couldRead(c, a.Value):
		w.failf(violation.WrongResult, "transaction %d has a result that was right at no instant since its request: %q", c.number, a.Value)
	case a.Outcome == replica.Done && (c.result == nil || a.Result.Details != string(c.result.Encode())):
		w.failf(violation.WrongResult, "transaction %d has the result %q, want %+v", c.number, a.Result.Details, c.result)
	case a.Outcome == replica.Done && slices.ContainsFunc(c.writes, isPending):
		w.failf(violation.TornTransaction, "transaction %d is acknowledged before all partitions have its writes", c.number)
	case c.hasResult:
		w.results++
	}
}

// checkStep checks an entry before it joins the committed log. Like checkStepResponse, it notices a broken rule even if
// no second race lets a client see the effect.
func (s *replicaSet) checkStep(e *entry.Entry) error {
	step := e.Step()
	switch e.Kind {
	case entry.Prepare:
		if slices.ContainsFunc(s.committed, func(o *entry.Entry) bool { return o.Kind == entry.Prepare && o.Step().ID == step.ID }) {
			return violation.Duplicate.Errorf("the try has locked its keys before")
		}
	case entry.Decide:
		if _, isAborted := s.abortedAt[step.ID]; isAborted {
			return violation.TornTransaction.Errorf("the home has called the try aborted")
		}
		for _, id := range step.Participants {
			if s.w.sets[id].unfinished[step.ID] == nil {
				return violation.TornTransaction.Errorf("%s has no lock", id)
			}
		}
	case entry.Finish:
		decision := entry.Abort
		if record := s.w.sets[step.Home].unfinished[step.ID]; record != nil {
			decision = record.Step().Branch
		}
		if step.Branch != decision {
			return violation.TornTransaction.Errorf("it has branch %d, but the home has branch %d", step.Branch, decision)
		}
	case entry.Forget:
		if slices.ContainsFunc(s.w.sets, func(o *replicaSet) bool { return o != s && o.unfinished[step.ID] != nil }) {
			return violation.TornTransaction.Errorf("a participant still has its lock")
		}
	default:
	}
	return nil
}

// checkStepResponse checks a primary's response to a driver. before was the committed log when the driver sent the attempt.
func (m *member) checkStepResponse(op *replica.Operation, a *replica.Response, before []*entry.Entry) {
	if op.Part == nil {
		return
	}

	step := &op.Part.Step
	if *showMessages {
		m.w.notef("  %s responds to action %d of try %d with outcome %d in epoch %d", m, op.Action, step.ID.Counter, a.Outcome, a.Epoch)
	}

	isUnfinished := m.set.unfinished[step.ID] != nil
	abortedAt, isAborted := m.set.abortedAt[step.ID]
	switch {
	case op.Action == replica.Resolve && a.Outcome == replica.Aborted && !isAborted:
		m.w.notef("%s calls try %d aborted", m, step.ID.Counter)
		m.set.abortedAt[step.ID] = uint64(len(m.set.committed))
		if isUnfinished {
			m.w.failf(violation.TornTransaction, "%s calls try %d aborted, which has a commit record", m, step.ID.Counter)
		}
	case op.Action == replica.Decide && a.Outcome == replica.Voted && isAborted && a.Result.Sequence > abortedAt:
		m.w.failf(violation.WrongResult, "%s votes on entry %d, which committed after try %d could lose its locks", m, a.Result.Sequence, step.ID.Counter)
	case op.Action == replica.Finish && a.Outcome == replica.Done && step.Branch != entry.Abort && isUnfinished:
		m.w.failf(violation.TornTransaction, "%s confirms the Finish of try %d, which is not committed", m, step.ID.Counter)
	case op.Action == replica.Inspect && a.Outcome == replica.Voted && len(op.Transaction.Checks) == 0:
		for key := range op.Transaction.Keys {
			if changed := lastChange(before, key).Sequence; a.Result.Sequence < changed {
				m.w.failf(violation.StaleRead, "%s inspects %s with sequence %d, which hides the change in entry %d", m, key, a.Result.Sequence, changed)
			}
		}
	}
}

// checkTransactionsEnd ends the faults. Recovery must remove all locks and commit records, and new transactions must
// commit. But a partition without an intact copy may block the others until an operator acts.
func (w *walk) checkTransactionsEnd() {
	w.notef("the faults end")
	w.slowSet = nil
	needsOperator := func(s *replicaSet) bool { return !s.hasCompleteCopy((*member).isIntact) }
	await := func(kind violation.Kind, failure string, condition func() bool) {
		w.await(kind, failure, w.nodes, func() bool { return slices.ContainsFunc(w.sets, needsOperator) || condition() })
	}
	await(violation.Unavailable, "a partition is not repaired", func() bool {
		return !slices.ContainsFunc(w.sets, func(s *replicaSet) bool { return !s.isFullyReplicated() })
	})
	await(violation.LeftoverLock, "a lock, a commit record or a driver remains, or a write is missing", w.isIdle)
	await(violation.Unavailable, "competing transactions do not all commit", func() bool { return w.isIdle() && w.commitsAt(w.nodes...) })
}

func (w *walk) isIdle() bool {
	for _, s := range w.sets {
		if len(s.unfinished) > 0 || slices.ContainsFunc(s.members, (*member).hasTransactions) {
			return false
		}
	}
	return !slices.ContainsFunc(w.reference.now(), isPending)
}

func (m *member) hasTransactions() bool {
	status, _ := m.group.Status(m.set.id)
	hasLockedKey := m.view != nil && slices.ContainsFunc(m.set.keys, m.view.MayBeLocked)
	return hasLockedKey || status.Transactions != replica.TransactionStatus{} || len(m.router.open) > 0
}

// commitsAt starts a write of all keys at each node, and reports whether all succeed before any time passes.
func (w *walk) commitsAt(nodes ...*node) bool {
	var calls []*call
	for _, n := range nodes {
		t := &clientTransaction{number: w.newNumber(), timeout: time.Second}
		for _, key := range w.keys {
			t.Then = append(t.Then, transaction.Op{Action: transaction.Put, Key: key, Value: w.newValue()})
		}
		calls = append(calls, n.router.begin(t))
	}
	w.settle()
	return !slices.ContainsFunc(calls, func(c *call) bool { return !c.hasResult })
}
