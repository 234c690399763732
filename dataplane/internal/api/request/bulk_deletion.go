package request

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// A request that deletes many keys can outlast its client, which then writes some of them again. This file contains
// what HTTP and Redis need in order to spare those values.

// DeletionOf returns the operation that deletes one value of a key, and spares any later one.
func DeletionOf(key []byte, etag entry.ETag) replica.Operation {
	op := replica.Operation{Action: replica.Delete, Key: key}
	op.Condition.IfMatch = []entry.ETag{etag}
	return op
}

// HasOtherValue reports whether the operation of DeletionOf has spared a later value.
func HasOtherValue(r *replica.Response) bool {
	return r.Outcome == replica.PreconditionFailed && r.Result.Sequence != 0
}

// Offsets returns how far the logs of some partitions have been applied.
func (c *Call) Offsets(partitions []partition.ID) (offsets []listing.PartitionOffset, failure *Error) {
	// Any list has the offsets. This one is cheap, because no text begins with its prefix.
	q := listing.Query{Prefix: []byte{0xff}, Limit: 1, MaxBytes: MaxNodePage, Offsets: true}
	reserveNothing := func(int) bool { return true } // each node returns at most one key

	failure = c.query(func(ctx context.Context) error {
		page, err := listing.GatherFrom(ctx, c.service.Backend, &q, partitions, reserveNothing)
		offsets = page.Offsets
		return err
	})
	return offsets, failure
}
