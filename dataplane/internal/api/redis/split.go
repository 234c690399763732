package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// maxOperations is how many operations of one command run at a time.
const maxOperations = 1000

// A split command writes its keys independently, not as one transaction. To save log entries, a large deletion sends
// the keys of a partition in bundles, each of which is one operation.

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

	all := transaction.Result{
		FailedCheck: transaction.NoFailedCheck,
		Operations:  make([]transaction.OperationResult, len(writes)),
	}
	for rest := makeBundles(a.server.backend.Map(), writes, bundleSize); len(rest) > 0; {
		bundles := nextBundles(rest)
		rest = rest[len(bundles):]
		if err := a.writeBundles(bundles, all.Operations); err != nil {
			if a.written == notWritten {
				return resp.Null, err
			}
			a.written = inDoubt
			return resp.Null, errPartial
		}

		// Each step of a large deletion gets a new timeout, because a cache's clear() must not fail due to its size.
		if bundleSize > 1 {
			a.call = a.call.Renewed()
		}
	}
	return a.job.replyTo(&all), nil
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
