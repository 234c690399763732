package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// applyPart responds to a step of a transaction across partitions. The fake has no locks. Instead, the Decide applies
// the writes of all parts at once. The caller holds mu.
func (f *fakeCluster) applyPart(op *replica.Operation, a *replica.Response) {
	id := op.Part.Step.ID
	if op.Action.EndsTransaction() {
		delete(f.prepared, id)
		a.Outcome = replica.Done
		a.Replicas = 2
		return
	}

	vote, sequence := f.vote(op.Part)
	if op.Action == replica.Prepare {
		if f.isFull {
			a.Outcome = replica.DiskFull
			return
		}
		if f.prepared == nil {
			f.prepared = map[entry.TransactionID][]*transaction.Part{}
		}
		f.prepared[id] = append(f.prepared[id], op.Part)
	}

	if result, writes := transaction.Merge(vote, op.Part.Votes).Result(); op.Action == replica.Decide && writes {
		for _, part := range append(f.prepared[id], op.Part) {
			f.transact(&transaction.Transaction{Then: part.Transaction.Then})
		}
		a.Outcome = replica.Done
		a.Replicas = 2
		a.Result = entry.Result{Sequence: f.sequence, Details: string(result.Encode())}
		return
	}

	vote.OmitValues(op.Part.MaxValueSize)
	a.Outcome = replica.Voted
	a.Value = vote.Encode()
	a.Result.Sequence = sequence
}

// vote evaluates a part without a write, and returns the newest sequence of its keys.
func (f *fakeCluster) vote(part *transaction.Part) (vote *transaction.Vote, sequence uint64) {
	t := &part.Transaction
	for key := range t.Keys {
		sequence = max(sequence, f.values[string(key)].etag.Sequence, f.deleted[string(key)])
	}

	vote = transaction.NewVote()
	if i := f.transact(&transaction.Transaction{Checks: t.Checks}).FailedCheck; i != transaction.NoFailedCheck {
		vote.FailedCheck = part.CheckIndexes[i]
	}
	for i := range t.Then {
		op := &t.Then[i]
		v := f.values[string(op.Key)]
		e := transaction.Effect{Index: part.ThenIndexes[i], Writes: op.Writes()}
		if op.Writes() {
			e.OperationResult, e.Rejection = v.apply(op)
		} else {
			e.OperationResult = f.transact(&transaction.Transaction{Then: t.Then[i : i+1]}).Operations[0]
		}
		e.Size = len(v.data)
		vote.Then = append(vote.Then, e)
	}
	return vote, sequence
}
