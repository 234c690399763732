package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// checkStepResponse checks a primary's response to an operation of two-phase commit.
func (t *groundTruth) checkStepResponse(by *process, q *request, resp replica.Response) {
	w := t.w
	if w.trace.text {
		w.logf("%s responds to %s with outcome %d, sequence %d", by.n.id, q, resp.Outcome, resp.Result.Sequence)
	}

	switch step := &q.op.Part.Step; {
	case q.op.Action.EndsTransaction() && (resp.Outcome == replica.Overloaded || resp.Outcome == replica.DiskFull):
		w.fail(violation.LeftoverLock, "backpressure at %s rejects %s, so keys stay locked", by.n.id, q)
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

// recordVerdict notes what checkEnd needs to know, and counts the ways in which a driver cleans up.
func (d *transactionDriver) recordVerdict(op *replica.Operation, verdict *routing.Decision) {
	w := d.p.n.w
	switch outcome := verdict.Response.Outcome; {
	case verdict.Verdict != routing.Responded && d.hasResponded:
		d.hasCleanupFailed = true
	case verdict.Verdict != routing.Responded:
		d.hasFinishFailed = d.hasFinishFailed || op.Action == replica.Finish
	case op.Action == replica.Prepare && outcome == replica.Voted:
		d.locks = append(d.locks, *op)
	case !d.hasResponded: // only the cleanup is counted
	case op.Action == replica.Resolve && outcome == replica.Decided:
		w.coverage[resolvesCommitted]++
	case op.Action == replica.Resolve && outcome == replica.Aborted:
		w.coverage[resolvesAborted]++
	case op.Action == replica.Finish && d.hasFinishFailed:
		w.coverage[finishesRepeated]++
	}
}

// checkEnd checks a client's driver after its last round. Whenever the client's deadline passes, the driver must
// remove its locks, unless a partition does not respond to the cleanup either (rule X9).
func (d *transactionDriver) checkEnd() {
	w := d.p.n.w
	if !d.hasResponded {
		w.fail(violation.Internal, "the driver of %s ends without a result", d.call)
	}
	if d.hasCleanupFailed || w.reference.isVoid {
		return
	}

	for _, prepare := range d.locks {
		if findStep(w.truth[prepare.Partition].log, entry.Finish, prepare.Part.Step.ID) == nil {
			w.fail(violation.LeftoverLock, "the driver of %s leaves its lock in %s to recovery", d.call, prepare.Partition)
		}
	}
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
			w.fail(violation.LeftoverLock, "NOT FINISHED: %s of %s remains after all faults: %+v", describeEntry(e), t.id, *e.Step())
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
		p.n.w.fail(violation.LostLock, "%s has %+v in %s, but %d locks and commit records in its state, and %d unapplied entries",
			p.n.id, s.Transactions, state.id, len(state.unfinished), s.Last-s.Applied)
	}
}
