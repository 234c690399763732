package request

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// ReadVersions is like Do for Gets that need only the versions of their keys, including absent ones. Such reads only
// prepare or confirm other operations, so the metrics and the load statistics do not count them as requests.
func (c *Call) ReadVersions(ops []replica.Operation, results []Result) {
	versions := *c
	versions.readsVersions = true
	if err := versions.run(ops, results); err != nil {
		for i := range results {
			results[i] = Result{Failure: err}
		}
	}
}

// Up to cluster version 4, the response to a forwarded Get has no room for the version of an absent key. The response
// to an Inspect has one (X11), so ReadVersions forwards that instead, although it must pass the primary's executor.

func (c *Call) mustInspect(m *partition.Map) bool {
	return c.readsVersions && m.ClusterVersion < partition.ClusterVersion5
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
