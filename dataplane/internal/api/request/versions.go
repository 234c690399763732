package request

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// ReadVersions is like Do for Gets that need only the versions of their keys. mayBeAbsent reports whether the operation
// at an index needs a version even if its key has no value. Such reads only prepare or confirm other operations, so the
// metrics and the load statistics do not count them as requests.
func (c *Call) ReadVersions(ops []replica.Operation, results []Result, mayBeAbsent func(i int) bool) {
	versions := *c
	versions.mayBeAbsent = mayBeAbsent
	if err := versions.run(ops, results); err != nil {
		for i := range results {
			results[i] = Result{Failure: err}
		}
	}
}

func (c *Call) readsVersions() bool { return c.mayBeAbsent != nil }

// mustInspect reports whether the Get at an index is forwarded as an Inspect (X11). Below cluster version 5, only the
// response to that has a version for an absent key. A Get is better otherwise, because it waits for no commit.
func (c *Call) mustInspect(m *partition.Map, i int) bool {
	return m.ClusterVersion < partition.ClusterVersion5 && c.readsVersions() && c.mayBeAbsent(i)
}

// inspectionOf returns the Inspect that asks whether the key of a Get is absent.
func inspectionOf(get *replica.Operation) replica.Operation {
	part := &transaction.Part{CheckIndexes: []int{0}}
	part.Transaction.Checks = []transaction.Check{{Key: get.Key, Condition: transaction.Absent}}
	return replica.Operation{
		Action:      replica.Inspect,
		Partition:   get.Partition,
		Part:        part,
		Transaction: &part.Transaction,
		Deadline:    get.Deadline,
	}
}

// asResultOfGet converts the result of inspectionOf. The vote relies on a single entry: the one that has set the value,
// or one that is no older than the key's last delete.
func asResultOfGet(r *Result) Result {
	if r.Failure != nil && r.Failure.Kind != KindOutcomeUnknown { // an Inspect is routed like a write, but logs nothing
		return *r
	}
	vote, err := transaction.DecodeVote(r.Response.Value)
	if err != nil {
		return Result{Failure: NewUnavailable("the primary of a key has not responded in time")}
	}

	lineage := r.Response.Lineage
	sequence := r.Response.Result.Sequence
	if vote.FailedCheck == transaction.NoFailedCheck {
		absence := entry.Absence{IsKnown: true, Lineage: lineage, From: sequence, Until: sequence}
		return Result{Response: replica.Response{Outcome: replica.NotFound, Lineage: lineage, Absence: absence}}
	}
	return Result{Response: replica.Response{Outcome: replica.Found, Lineage: lineage, Result: r.Response.Result}}
}
