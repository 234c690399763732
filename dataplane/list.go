package dataplane

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// newListSlots returns the semaphore that limits how many list pages a node builds concurrently. More would only
// slow each other down.
func newListSlots() chan struct{} { return make(chan struct{}, 2*runtime.GOMAXPROCS(0)) }

// listReplicas returns a page of keys from the partitions that this node's replicas can serve, and the partitions
// that they cannot serve. ctx must have a deadline.
func (n *DataNode) listReplicas(
	ctx context.Context, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID) {
	if !n.ready.Load() {
		return listing.Page{}, partitions
	}

	page, unserved, err := n.listFromCache(ctx, q, partitions)
	if errors.Is(err, storage.ErrCold) {
		// The page requires the disk. If the queue does not run the read in time, err remains ErrCold.
		deadline, _ := ctx.Deadline()
		queue := n.cold.Lists
		if q.IsKey {
			queue = n.cold.Keys
		}
		queue.Do(ctx.Done(), time.Until(deadline), func() {
			page, unserved, err = n.published.List(storage.ForList, q, partitions, n.cfg.Clock)
		})
	}

	// Like the lease, the fence is checked after the read, because the node may have been fenced during the read.
	if err != nil || n.Fenced() != nil {
		return listing.Page{}, partitions
	}

	// The node that has admitted the list may be cut off from the coordinators, and not know of a switch.
	mayBeClosed := func(id partition.ID) bool { return n.mayBeClosed(id, n.published.Epoch(id)) }
	if slices.ContainsFunc(partitions, mayBeClosed) {
		return listing.Page{}, partitions
	}
	return page, unserved
}

// listFromCache builds a page of keys without reading from the disk, or fails with storage.ErrCold.
func (n *DataNode) listFromCache(
	ctx context.Context, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID, error) {
	select {
	case n.listSlots <- struct{}{}:
		defer func() { <-n.listSlots }()
		return n.published.List(storage.CacheOnly, q, partitions, n.cfg.Clock)
	case <-ctx.Done():
		return listing.Page{}, nil, ctx.Err()
	}
}

// List implements request.Backend.
func (b backend) List(
	ctx context.Context, node partition.NodeID, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID) {
	if node == b.cfg.NodeID {
		return b.listReplicas(ctx, q, partitions)
	}
	return b.links.List(ctx, node, q, partitions)
}
