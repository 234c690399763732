package redis

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// A flush and a very large DEL take many steps, and can outlast the timeout of their client. The client then goes on
// writing, or sends the command again, and Redis would run all of that after the deletion.
//
// While its client waits, a bulk deletion removes whatever it finds. It cannot spare new values then, because an INCR or
// an HSET carries the old value into a new one, which must be gone when the client gets OK. Once the client has left,
// the deletion goes on, so that a cache is still cleared, but spares the values that were written since it began.

// offsetBytes is the memory for the offset of a partition, as it arrives and as a bulkDeletion keeps it.
const offsetBytes = 64

// bulkDeletion deletes the keys of one command, step by step.
type bulkDeletion struct {
	client  *httpguard.Conn
	newCall func() request.Call // each step has a timeout of its own
	written *durability

	newest  []entry.ETag // the last entry of each partition when the deletion began
	deleted int64        // counts the keys that delete has removed
}

// begin records which values of some partitions are older than the deletion. hold reserves the memory for that.
func (d *bulkDeletion) begin(call *request.Call, partitions []partition.ID, hold func(bytes int) error) error {
	m, failure := call.Map()
	if failure != nil {
		return failure
	}
	if err := hold(len(m.Partitions) * offsetBytes); err != nil {
		return err
	}

	offsets, failure := call.Offsets(partitions)
	if failure != nil {
		return failure
	}
	d.newest = make([]entry.ETag, len(m.Partitions))
	for _, at := range offsets {
		d.newest[at.Partition] = entry.ETag{Lineage: at.Lineage, Sequence: at.Sequence}
	}
	return nil
}

// mayDeleteNewValue reports whether an operation may delete a value that was written after the deletion began.
func (d *bulkDeletion) mayDeleteNewValue(op replica.Operation) bool {
	if len(op.Condition.IfMatch) == 0 {
		return true
	}
	etag := op.Condition.IfMatch[0]
	newest := d.newest[partition.Of(op.Key, len(d.newest))]
	return etag.Lineage != newest.Lineage || etag.Sequence > newest.Sequence
}

// delete runs operations from request.DeletionOf, whose conditions spare what a client writes if it leaves while they
// are under way. A key that has changed is deleted again without a condition, because a hot key would never meet one.
//
// delete retries the operations that were not applied as long as others succeed, because a long deletion is likely to
// meet an overload. It stops at an unknown outcome, since that operation could take effect after the reply.
func (d *bulkDeletion) delete(ops []replica.Operation) error {
	for len(ops) > 0 {
		call := d.newCall()
		if d.client.HasClientLeft() {
			ops = slices.DeleteFunc(ops, d.mayDeleteNewValue)
		}
		results := make([]request.Result, len(ops))
		call.Do(ops, results)

		var again []replica.Operation
		var retryableErr, fatalErr error
		hasProgressed := false
		for i := range ops {
			d.written.note(&results[i])
			response := &results[i].Response
			err := failed(results[i].Failure)
			hasProgressed = hasProgressed || err == nil
			switch {
			case isRetryable(err):
				again = append(again, ops[i])
				retryableErr = err
			case err != nil:
				fatalErr = err
			case request.HasOtherValue(response):
				again = append(again, replica.Operation{Action: replica.Delete, Key: ops[i].Key})
			case response.Result.Existed:
				d.deleted++
			}
		}
		if fatalErr != nil || !hasProgressed {
			return cmp.Or(fatalErr, retryableErr)
		}
		ops = again
	}
	return nil
}
