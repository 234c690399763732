package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// blindWrite is an EXEC without WATCH whose commands are unconditional writes of different keys. The primaries can
// evaluate it, so this node need not read the keys into local copies, and cannot conflict with other writers.
type blindWrite struct {
	plans   []plan       // one for each command
	replies []resp.Reply // the replies of the commands that have no plan
}

// newBlindWrite returns nil unless the plans of a transaction qualify as a blindWrite. keys lists the keys of all
// plans.
func newBlindWrite(plans []plan, replies []resp.Reply, keys [][]byte) *blindWrite {
	needsCopies := func(p plan) bool { return p.onCopies != nil || (p.write != nil && len(p.write.Checks) > 0) }
	if len(keys) == 0 || slices.ContainsFunc(plans, needsCopies) {
		return nil
	}
	if _, distinct := newCopies(keys); len(distinct) < len(keys) { // a transaction may write each key only once
		return nil
	}
	return &blindWrite{plans: plans, replies: replies}
}

// run sends the writes as one transaction, and ends the attempt. If the transaction is too large or an increment is
// rejected, nothing is written and the attempt stays unfinished. It must then run on copies, because Redis would commit
// the other commands.
func (b *blindWrite) run(a *attempt) {
	t := new(transaction.Transaction)
	for i := range b.plans {
		if write := b.plans[i].write; write != nil {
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
		a.reply = b.replyTo(result.Operations)
	}
	a.end(err)
}

// replyTo gives each command its part of the results.
func (b *blindWrite) replyTo(results []transaction.OperationResult) resp.Reply {
	replies := slices.Clone(b.replies)
	for i := range b.plans {
		if p := &b.plans[i]; p.write != nil {
			n := len(p.write.Then)
			replies[i] = p.replyTo(&transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: results[:n]})
			results = results[n:]
		}
	}
	return resp.Array(replies...)
}
