package restore

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// parallelBatches is how many batches a standby sends at a time.
const parallelBatches = 8

// write records the progress, and then calls send, which must give each key at most one value.
//
// Any earlier write may have another value, so none may still be in flight. Unless this follower has sent them all and
// seen them succeed, it therefore gives the restore a new ID, which fences them.
func (f *follower) write(ctx context.Context, send func(batcher) error) error {
	newID := ""
	if f.isInDoubt.Load() || f.checkOwnsRestore(ctx) != nil {
		newID = rand.Text()
		f.restoreID = newID
		f.isInDoubt.Store(false)
	}
	if err := f.record(ctx, newID); err != nil {
		return err
	}

	c, err := client.New(client.Config{
		Servers:   []string{"localhost"}, // the transport ignores the address
		Transport: f.standby.Transport,
		Header:    http.Header{headerRestore: {f.restoreID}},
	})
	if err != nil {
		return err
	}
	defer c.Close()
	return send(batcher{client: c, checkRetry: f.checkOwnsRestore, hasFailed: &f.isInDoubt})
}

// checkOwnsRestore returns an error unless the cluster admits this follower's writes.
func (f *follower) checkOwnsRestore(context.Context) error {
	if m := f.standby.Node.Map(); m == nil || !m.IsStandby() || m.Restore.ID != f.restoreID {
		return errors.New("the writes of this node were fenced")
	}
	return nil
}

// writeChanges writes a set. Each batch spans several of the source's partitions, because most have few changes.
func (f *follower) writeChanges(ctx context.Context, template batcher, changes *changeSet, a aging) error {
	tags := hashTags(len(f.cluster.Partitions))
	group, running := errgroup.WithContext(ctx)
	for first := range partition.ID(parallelBatches) {
		group.Go(func() error {
			b := template
			for id := first; int(id) < len(changes.now); id += parallelBatches {
				if err := addChanges(running, &b, changes, id, tags, a); err != nil {
					return err
				}
			}
			return b.flush(running)
		})
	}
	return group.Wait()
}

func addChanges(ctx context.Context, b *batcher, changes *changeSet, id partition.ID, tags []string, a aging) error {
	write := func(v capture.Value) error {
		if hasExpired := a.deduct(&v); hasExpired {
			return b.remove(ctx, string(v.Key)) // the standby may have an earlier value
		}
		return b.put(ctx, string(v.Key), v, a)
	}

	for r, err := range changes.sorter.all(int(id)) {
		if err != nil {
			return err
		}
		if r.isDeletion() {
			err = b.remove(ctx, r.key)
		} else {
			err = r.visitValue(write)
		}
		if err != nil {
			return err
		}
	}
	return changes.visitResults(id, func(m capture.Remembered) error { return b.restoreResult(ctx, tags, m) })
}

// deleteAll empties the standby, because a base backup does not name the keys that were deleted before it.
func (f *follower) deleteAll(ctx context.Context, b batcher) error {
	if err := awaitEarlierWrites(ctx, b, hashTags(len(f.cluster.Partitions))); err != nil {
		return err
	}
	for item, err := range b.client.List(ctx, "", client.PerKey(), client.PageSize(batchOperations)) {
		if err != nil {
			return err
		}
		if err := b.remove(ctx, item.Key); err != nil {
			return err
		}
	}
	return b.flush(ctx)
}
