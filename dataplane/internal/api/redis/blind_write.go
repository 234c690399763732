package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// isBlind reports whether the commands are unconditional writes of different keys. Without WATCH, the primaries can
// evaluate such a transaction, so it needs no read and cannot conflict. keys lists the keys of all plans.
func (e *execPlan) isBlind(keys [][]byte) bool {
	needsRead := func(p plan) bool { return p.needsCopies() || (p.write != nil && len(p.write.Checks) > 0) }
	if len(keys) == 0 || slices.ContainsFunc(e.plans, needsRead) {
		return false
	}
	return countDistinct(keys, len(keys)) == len(keys) // a transaction may write each key only once
}

// writeBlindly sends the writes as one transaction, and ends the attempt. If it is too large or an increment is
// rejected, nothing is written and the attempt stays unfinished. It must then run on copies, because Redis would commit
// the other commands.
func (e *execPlan) writeBlindly(a *attempt) {
	t := new(transaction.Transaction)
	for i := range e.plans {
		if write := e.plans[i].write; write != nil {
			t.Then = append(t.Then, write.Then...)
		}
	}
	op, err := operationFor(t, a.job.hidesAbsence)
	if err != nil {
		return // the transaction is too large
	}

	// Check for a rejection before the error, because resultOf reports a transaction that is too large as both.
	result, err := a.write(op)
	if result.Rejection != transaction.NotRejected {
		return
	}
	if err == nil {
		a.reply = e.replyTo(result.Operations)
	}
	a.end(err)
}

// replyTo gives each command its part of the results.
func (e *execPlan) replyTo(results []transaction.OperationResult) resp.Reply {
	replies := slices.Clone(e.replies)
	for i := range e.plans {
		if p := &e.plans[i]; p.write != nil {
			n := len(p.write.Then)
			replies[i] = p.replyTo(&transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: results[:n]})
			results = results[n:]
		}
	}
	return resp.Array(replies...)
}
