package redis

import (
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// maxOperations is how many operations of one command run at a time.
const maxOperations = 1000

// A split command writes its keys independently, not as one transaction. To save log entries, a large deletion sends
// the keys of a partition in bundles, each of which is one operation. If it needs several steps, it is also a bulk
// deletion, which spares new values once its client has left: see bulk_deletion.go.

const (
	// maxKeysPerBundle is how many keys may share an operation.
	maxKeysPerBundle = 128
	// maxKeysInFlight limits the keys of all bundles that run at a time, so that they fit into the smallest inbox.
	maxKeysInFlight = 8 << 10
)

// writeEach runs a split command, whose writes need not be atomic. It returns errPartial if it fails after some of them
// may have been applied.
func (a *attempt) writeEach() (resp.Reply, error) {
	writes := a.job.write.Then
	bundleSize := 1
	if len(writes) > maxOperations && writes[0].Action == transaction.Delete {
		// One log entry per key would take longer than the timeout.
		bundleSize = maxKeysPerBundle
	}
	rest := makeBundles(a.server.backend.Map(), writes, bundleSize)

	var d *bulkDeletion // nil if one step suffices
	if len(nextBundles(rest)) < len(rest) {
		var err error
		if d, err = a.beginBulkDeletion(); err != nil {
			return resp.Null, err
		}
	}

	all := transaction.Result{
		FailedCheck: transaction.NoFailedCheck,
		Operations:  make([]transaction.OperationResult, len(writes)),
	}
	for len(rest) > 0 {
		if d != nil && d.client.HasClientLeft() {
			a.deleteOldValues(d, slices.Concat(rest...))
			a.written = inDoubt // this also keeps the later commands of the pipeline from running
			return resp.Null, errPartial
		}

		bundles := nextBundles(rest)
		rest = rest[len(bundles):]
		if err := a.writeBundles(bundles, all.Operations); err != nil {
			if a.written == notWritten {
				return resp.Null, err
			}
			a.written = inDoubt
			return resp.Null, errPartial
		}
		if d != nil {
			a.renewCall()
		}
	}
	return a.job.replyTo(&all), nil
}

// renewCall gives the next step of a large deletion a new timeout, because a cache's clear() must not fail due to its
// size.
func (a *attempt) renewCall() request.Call {
	a.call = a.call.Renewed()
	return a.call
}

func (a *attempt) beginBulkDeletion() (*bulkDeletion, error) {
	m, failure := a.call.Map()
	if failure != nil {
		return nil, failure
	}
	partitions := map[partition.ID]bool{}
	for _, key := range a.job.keys {
		partitions[partition.Of(key, len(m.Partitions))] = true
	}

	d := &bulkDeletion{client: a.job.client, newCall: a.renewCall, written: &a.written}
	hold := func(bytes int) error { return a.memory.hold(bytes, ownTime(&a.call)) }
	if err := d.begin(&a.call, slices.Sorted(maps.Keys(partitions)), hold); err != nil {
		return nil, err
	}
	return d, nil
}

// deleteOldValues runs the deletions with the given indexes after the client has left, up to the first failure. It sends
// an operation for each key, because one new value would fail the check of a whole bundle.
func (a *attempt) deleteOldValues(d *bulkDeletion, indexes []int) {
	if a.job.hidesAbsence { // the time until the reply would reveal how many of the keys exist
		return
	}

	for step := range slices.Chunk(indexes, maxOperations) {
		reads := make([]replica.Operation, len(step))
		for n, i := range step {
			reads[n] = replica.Operation{Action: replica.Get, Key: a.job.write.Then[i].Key, MaxValueSize: request.SizeOnly}
		}
		results := make([]request.Result, len(step))
		call := d.newCall()
		call.ReadVersions(reads, results, func(int) bool { return false })

		var ops []replica.Operation
		for n := range results {
			if results[n].Failure != nil {
				return
			}
			if found := &results[n].Response; found.Outcome == replica.Found {
				etag := entry.ETag{Lineage: found.Lineage, Sequence: found.Result.Sequence}
				ops = append(ops, request.DeletionOf(reads[n].Key, etag))
			}
		}
		if d.delete(ops) != nil {
			return
		}
	}
}

// writeBundles sends bundles concurrently, and stores the result of each write at its index in out. If any bundles
// fail, it returns the last error.
func (a *attempt) writeBundles(bundles []bundle, out []transaction.OperationResult) (failure error) {
	ops := make([]replica.Operation, len(bundles))
	results := make([]request.Result, len(bundles))
	for i, b := range bundles {
		// Neither a single write nor a bundle of deletes can be too large.
		ops[i], _ = operationFor(b.transactionOf(a.job.write.Then), a.job.hidesAbsence)
	}
	a.call.Do(ops, results)

	for i := range ops {
		a.written.note(&results[i])
		result, err := resultOf(&ops[i], &results[i])
		if err != nil {
			failure = err
			continue
		}
		for n, r := range result.Operations {
			out[bundles[i][n]] = r
		}
	}
	return failure
}

// A bundle lists the indexes of operations whose keys are in the same partition.
type bundle []int

// transactionOf returns a transaction with the bundle's part of ops.
func (b bundle) transactionOf(ops []transaction.Op) *transaction.Transaction {
	t := &transaction.Transaction{Then: make([]transaction.Op, len(b))}
	for n, i := range b {
		t.Then[n] = ops[i]
	}
	return t
}

// nextBundles returns as many of the first bundles as may run at the same time.
func nextBundles(bundles []bundle) []bundle {
	keys := 0
	for i, b := range bundles {
		keys += len(b)
		if i == maxOperations || keys > maxKeysInFlight {
			return bundles[:i]
		}
	}
	return bundles
}

// makeBundles divides operations into bundles of up to size. Without a map, only keys of the same slot share a bundle.
func makeBundles(m *partition.Map, ops []transaction.Op, size int) (bundles []bundle) {
	partitions := partition.Slots
	if m != nil && m.Placed() {
		partitions = len(m.Partitions)
	}

	newest := map[partition.ID]int{} // the index of each partition's newest bundle
	for i := range ops {
		id := partition.Of(ops[i].Key, partitions)
		at, ok := newest[id]
		if !ok || len(bundles[at]) == size {
			at = len(bundles)
			newest[id] = at
			bundles = append(bundles, nil)
		}
		bundles[at] = append(bundles[at], i)
	}
	return bundles
}
