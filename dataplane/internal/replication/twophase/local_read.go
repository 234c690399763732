package twophase

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// A local read returns only values that were all the newest at one moment. With one read of each key, it could see half
// of another transaction. So it reads each key twice. A key never gets an old ETag again, so equal ETags show that no
// value has changed between the rounds (X13).
//
// An absent key has no ETag, and may have had a value in between. So only one key may be absent: a read between the
// rounds finds it so, and that read is the transaction's moment. In any other case the driver asks the primaries.

// localRead serves a transaction of gets with linearizable reads of single keys, which need no round trip at an in-sync
// replica.
type localRead struct {
	*Driver
	partitions int
	first      []routing.Decision // the first read of each get
}

// mayReadLocally reports whether the transaction has only gets, and this node has all their replicas. A read in a turn
// must also see the writes that are not committed yet.
func (d *Driver) mayReadLocally() bool {
	t := d.request.Transaction
	hasOnlyGets := t.IsReadOnly() && len(t.Checks) == 0 && len(t.Else) == 0
	isRemote := func(m member) bool { return !d.configuration(m.id).InSync(d.node.Self()) }
	return hasOnlyGets && d.request.Turn.ID == 0 && !slices.ContainsFunc(d.members, isRemote)
}

// begin reads all keys. If a value is large, or a replica cannot serve it, the driver asks the primaries.
func (r *localRead) begin() {
	gets := r.request.Transaction.Then
	size := min(cmp.Or(r.request.MaxValueSize, replica.LargeValue), replica.LargeValue)
	for i := range gets {
		r.get(i, max(noValues, size/len(gets)))
	}
	r.then(func(verdicts []routing.Decision) {
		r.first = slices.Clone(verdicts)
		var absent, present []int
		for i := range verdicts {
			switch outcome := outcomeOf(&verdicts[i]); {
			case outcome == replica.NotFound:
				absent = append(absent, i)
			case outcome == replica.Found && verdicts[i].Response.OmittedSize == 0:
				present = append(present, i)
			}
		}
		if len(absent) > 1 || len(absent)+len(present) < len(gets) {
			r.askPrimaries()
			return
		}
		r.readAgain(absent, func() { r.readAgain(present, r.concludeWithValues) })
	})
}

// readAgain continues with next if the keys of some gets have not changed.
func (r *localRead) readAgain(gets []int, next func()) {
	for _, i := range gets {
		r.get(i, noValues)
	}
	r.then(func(verdicts []routing.Decision) {
		for n, i := range gets {
			if outcomeOf(&verdicts[n]) != outcomeOf(&r.first[i]) || versionOf(&verdicts[n]) != versionOf(&r.first[i]) {
				r.askPrimaries()
				return
			}
		}
		next()
	})
}

// get adds a read to the round.
func (r *localRead) get(index, maxValueSize int) {
	key := r.request.Transaction.Then[index].Key
	r.round = append(r.round, replica.Operation{
		Action: replica.Get, Partition: partition.Of(key, r.partitions), Key: key, MaxValueSize: maxValueSize, Deadline: r.request.Deadline,
	})
}

func (r *localRead) concludeWithValues() {
	result := transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: make([]transaction.OperationResult, len(r.first))}
	for i := range r.first {
		if a := &r.first[i].Response; a.Outcome == replica.Found {
			value := &transaction.Value{Lineage: a.Lineage, Sequence: a.Result.Sequence, Format: a.Format, ExpiresIn: a.ExpiresIn, Data: a.Value}
			result.Operations[i] = transaction.OperationResult{Existed: true, Value: value}
		}
	}
	decided := replica.Response{Outcome: replica.Decided, Partition: r.step.Home, Value: result.Encode()}
	r.conclude(r.step.Home, routing.Decision{Step: routing.Finish, Verdict: routing.Responded, Response: decided})
}
