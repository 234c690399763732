package twophase

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// A local read returns only values that were all current at one moment. It reads each key twice, because with a single
// read it could see half of another transaction. If the versions show that no key has changed, whether it has a value
// or not, all results were current between the rounds (X13). In any other case, the driver asks the primaries.

// localRead serves a transaction of gets with linearizable reads of single keys, which need no round trip at an in-sync
// replica.
type localRead struct {
	*Driver
	partitions int
	first      []routing.Decision // the first read of each get
}

// mayReadLocally reports whether the transaction consists only of gets, and this node is in sync for all of them. A
// read within a turn (see turn.go) is excluded, because it must also see uncommitted writes.
func (d *Driver) mayReadLocally() bool {
	t := d.request.Transaction
	hasOnlyGets := t.IsReadOnly() && len(t.Checks) == 0 && len(t.Else) == 0
	isRemote := func(m member) bool { return !d.configuration(m.id).InSync(d.node.Self()) }
	return hasOnlyGets && !d.hasTurn() && !slices.ContainsFunc(d.members, isRemote)
}

// begin reads all keys. If a value is large, or a replica cannot serve it, the driver asks the primaries.
func (r *localRead) begin() {
	gets := r.request.Transaction.Then
	totalBytes := replica.LargeValue
	if r.request.MaxValueSize != 0 { // zero means no limit
		totalBytes = min(totalBytes, r.request.MaxValueSize)
	}
	for i := range gets {
		r.get(i, max(noValues, totalBytes/len(gets)))
	}
	r.then(r.confirmFirstReads)
}

// confirmFirstReads takes the verdicts of the first round, and reads the keys again.
func (r *localRead) confirmFirstReads(verdicts []routing.Decision) {
	if slices.ContainsFunc(verdicts, isIncomplete) {
		r.askPrimaries()
		return
	}

	r.first = slices.Clone(verdicts)
	for i := range r.first {
		r.get(i, noValues)
	}
	r.then(func(second []routing.Decision) {
		for i := range second {
			if outcomeOf(&second[i]) == noResponse || !second[i].Response.IsSameVersion(&r.first[i].Response) {
				r.askPrimaries()
				return
			}
		}
		r.concludeWithValues()
	})
}

// isIncomplete reports whether a read has failed, or its value is too large.
func isIncomplete(verdict routing.Decision) bool {
	outcome := outcomeOf(&verdict)
	return outcome != replica.NotFound && (outcome != replica.Found || verdict.Response.OmittedSize > 0)
}

// get adds a read to the round.
func (r *localRead) get(index, maxValueSize int) {
	key := r.request.Transaction.Then[index].Key
	r.round = append(r.round, replica.Operation{
		Action:       replica.Get,
		Partition:    partition.Of(key, r.partitions),
		Key:          key,
		MaxValueSize: maxValueSize,
		Deadline:     r.request.Deadline,
	})
}

// concludeWithValues builds the result from the first round.
func (r *localRead) concludeWithValues() {
	result := transaction.Result{
		FailedCheck: transaction.NoFailedCheck,
		Operations:  make([]transaction.OperationResult, len(r.first)),
	}
	for i := range r.first {
		if response := &r.first[i].Response; response.Outcome == replica.Found {
			value := &transaction.Value{
				Lineage:   response.Lineage,
				Sequence:  response.Result.Sequence,
				Format:    response.Format,
				ExpiresIn: response.ExpiresIn,
				Data:      response.Value,
			}
			result.Operations[i] = transaction.OperationResult{Existed: true, Value: value}
		}
	}

	decided := replica.Response{Outcome: replica.Decided, Partition: r.step.Home, Value: result.Encode()}
	r.conclude(r.step.Home, routing.Decision{Step: routing.Finish, Verdict: routing.Responded, Response: decided})
}
