package replica

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// A partition evaluates its part of a transaction before anyone knows which branch will be chosen, because a check may
// fail in another partition. It therefore evaluates every branch that is still possible. The vote reports their
// results, and the lock stores their writes, so that a Finish needs no second evaluation after a failover (X1).

// ballot is the evaluation of both branches of a part. The branches share one size limit if both write or both read,
// because they then share the entry or the response.
type ballot struct {
	evaluation
	vote *transaction.Vote
	lock entry.Lock
}

// evaluatePart evaluates the part's checks and branches. It skips Then if a check fails here. It never skips Else,
// because a check may fail in another partition.
func (b *ballot) evaluatePart(part *transaction.Part) (err error) {
	t := &part.Transaction
	if _, err = b.choose(t); err != nil {
		return err
	}

	if failed := b.result.FailedCheck; failed != transaction.NoFailedCheck {
		b.vote.FailedCheck = part.CheckIndexes[failed]
		b.vote.Current.Value = b.result.Current
		b.vote.Current.Size = b.valueBytes
	} else {
		b.vote.Then, b.lock.Then, err = b.runBranch(t.Then, part.ThenIndexes)
		if err != nil {
			return err
		}
	}

	if transaction.Writes(t.Then) != transaction.Writes(t.Else) {
		b.valueBytes = b.vote.Current.Size // the branches do not share the size limit, so Then no longer counts
	}
	b.vote.Else, b.lock.Else, err = b.runBranch(t.Else, part.ElseIndexes)
	return err
}

// runBranch evaluates a branch up to its first rejected operation. It returns no writes for a rejected branch.
func (b *ballot) runBranch(
	branch []transaction.Op, indexes []int,
) (effects []transaction.Effect, writes []entry.Entry, err error) {
	touchedBefore := b.touchedBytes
	for i := range branch {
		e := transaction.Effect{Index: indexes[i], Writes: branch[i].Writes()}
		bytesBefore := b.valueBytes
		writes, e.Rejection, err = b.runOne(writes, &branch[i], &e.OperationResult)
		if err != nil {
			return nil, nil, err
		}

		if e.Rejection != transaction.NotRejected {
			b.valueBytes = bytesBefore     // the vote still contains the earlier effects
			b.touchedBytes = touchedBefore // none of the branch's writes is logged
			e.Value = nil
			return append(effects, e), nil, nil
		}
		e.Size = b.valueBytes - bytesBefore
		effects = append(effects, e)
	}
	return effects, writes, nil
}
