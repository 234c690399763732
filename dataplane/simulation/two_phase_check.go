package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// checkStepResponse checks a primary's response to an operation of two-phase commit.
func (t *groundTruth) checkStepResponse(by *process, q *request, resp replica.Response) {
	w := t.w
	if w.trace.text {
		w.logf("%s responds to %s with outcome %d, sequence %d", by.n.id, q, resp.Outcome, resp.Result.Sequence)
	}

	switch step := &q.op.Part.Step; {
	case q.op.Action.EndsTransaction() && (resp.Outcome == replica.Overloaded || resp.Outcome == replica.DiskFull):
		w.fail("backpressure at %s rejects %s, so keys stay locked", by.n.id, q)
	case q.op.Action == replica.Decide || resp.Outcome == replica.Duplicate:
		if resp.Outcome == replica.Duplicate { // it is checked like the response to the first request
			resp.Outcome = replica.Done
		}
		t.checkResponse(q, resp)
	case resp.Outcome == replica.Done && resp.Result.Sequence == 0:
		finish := findStep(t.log, entry.Finish, step.ID)
		if finish == nil || step.Branch == entry.Abort || w.reference.isVoid {
			return // no client gets the number of replicas
		}
		resp.Result.Sequence = finish.Sequence
	}
	t.checkReplicaCount(by, &resp)
}

// findStep returns the entry of the given kind that belongs to a try, or nil if the log contains none.
func findStep(log []*entry.Entry, kind entry.Kind, id entry.TransactionID) *entry.Entry {
	for _, e := range slices.Backward(log) {
		if e.Kind == kind && e.Step().ID == id {
			return e
		}
	}
	return nil
}

// checkTransactionsEnded checks at the end that no lock or commit record remains.
func (w *world) checkTransactionsEnded() {
	if w.needsOperator() {
		return
	}
	for _, t := range w.truth {
		for _, e := range t.stateAfter(t.log).Unfinished() {
			w.fail("NOT FINISHED: %s of %s remains after all faults: %+v", describeEntry(e), t.id, *e.Step())
		}
	}
}

// checkUnfinished checks that a replica knows the locks and commit records of its state. Only unapplied entries may
// add others (rule X2).
func (p *process) checkUnfinished(state *replicaState) {
	s, ok := p.replicasWith(state.id).Status(state.id)
	if !ok || s.Applied != state.applied.Sequence {
		return
	}

	others := s.Transactions.Locks + s.Transactions.CommitRecords - len(state.unfinished)
	if others < 0 || uint64(others) > s.Last-s.Applied {
		p.n.w.fail("%s has %+v in %s, but %d locks and commit records in its state, and %d unapplied entries",
			p.n.id, s.Transactions, state.id, len(state.unfinished), s.Last-s.Applied)
	}
}
