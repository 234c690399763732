package dataplane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// This file makes the router a listing.Cluster. Package listing decides whom to ask for what, and when to retry.

func (r *router) List(
	ctx context.Context, node partition.NodeID, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID) {
	if node == r.scope.id {
		return r.listLocal(ctx, q, partitions)
	}

	// The other node cannot tell the list of a restore from that of a client whose node has missed the restore's
	// beginning. Like an operation, a list therefore accepts only the lineages of this node's map.
	withOffsets := *q
	withOffsets.Offsets = true
	withOffsets.At = q.At.Only(partitions)
	page, unserved := r.links.List(ctx, node, &withOffsets, partitions)

	m := r.cluster.Map()
	for _, at := range page.Offsets {
		hasLineage := at.Lineage != 0 // a replica serves stale lists before it has a configuration
		if known, isPlaced := m.Partition(at.Partition); hasLineage && isPlaced && known.Lineage != at.Lineage {
			return listing.Page{}, partitions
		}
	}
	if !q.Offsets {
		page.Offsets = nil
	}
	return page, unserved
}

// listLocal returns a page of keys from the partitions that this node's replicas can serve, and the partitions
// that they cannot serve. ctx must have a deadline.
func (r *router) listLocal(
	ctx context.Context, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID) {
	if !r.scope.isRunning() {
		return listing.Page{}, partitions
	}

	page, unserved, err := r.listFromCache(ctx, q, partitions)
	if errors.Is(err, storage.ErrCold) {
		// The page requires the disk, or skips very many expired values. If the queue does not run the read in time,
		// err remains ErrCold.
		deadline, _ := ctx.Deadline()
		queue := r.replicas.cold.Lists
		if q.IsKey {
			queue = r.replicas.cold.Keys
		}
		queue.Do(ctx.Done(), time.Until(deadline), func() {
			page, unserved, err = r.replicas.published.List(storage.ForList, q, partitions, r.scope.now)
		})
	}
	if err != nil || r.Fenced() != nil {
		return listing.Page{}, partitions
	}

	// The node that has admitted the list may be cut off from the coordinators, and not know of a switch.
	mayBeClosed := func(id partition.ID) bool { return r.cluster.mayBeClosed(id, r.replicas.published.Epoch(id)) }
	if slices.ContainsFunc(partitions, mayBeClosed) {
		return listing.Page{}, partitions
	}
	return page, unserved
}

// listFromCache builds a page of keys without reading from the disk, or fails with storage.ErrCold.
func (r *router) listFromCache(
	ctx context.Context, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID, error) {
	select {
	case r.listSlots <- struct{}{}:
		defer func() { <-r.listSlots }()
		return r.replicas.published.List(storage.CacheOnly, q, partitions, r.scope.now)
	case <-ctx.Done():
		return listing.Page{}, nil, ctx.Err()
	}
}

// HoldWrites implements listing.Cluster.
func (r *router) HoldWrites(ctx context.Context, keys keyrange.Set, partitions []partition.ID) (*listing.Cut, error) {
	return r.captures.ListCut(ctx, keys, partitions)
}

// DeleteExpired implements listing.Cluster. It reads each key at its primary, which responds only when the deletion of
// an expired value has committed. It makes a single attempt.
func (r *router) DeleteExpired(ctx context.Context, keys [][]byte) error {
	m := r.Map()
	if m == nil {
		return errNotReady
	}

	// The primary gives up a little earlier, so that its reason still arrives.
	deadline, _ := ctx.Deadline()
	timeout := time.Until(deadline) * 3 / 4

	results := make(chan error, len(keys))
	for _, key := range keys {
		c := &m.Partitions[partition.Of(key, len(m.Partitions))]
		if len(c.Replicas) < c.MinInSync {
			results <- fmt.Errorf("%w, because %s has too few in-sync replicas", listing.ErrCannotExpire, c.ID)
			continue
		}

		read := replica.Operation{
			Action:       replica.Get,
			Partition:    c.ID,
			Epoch:        c.Epoch,
			Deadline:     r.Now().Add(timeout),
			Key:          key,
			MaxValueSize: request.SizeOnly,
		}
		r.Send(c.Primary, read, func(resp replica.Response, delivery routing.Delivery) {
			switch hasReplied := delivery == routing.Replied; {
			case hasReplied && (resp.Outcome == replica.Found || resp.Outcome == replica.NotFound):
				results <- nil
			case hasReplied && resp.IsLocked:
				results <- fmt.Errorf("%w, because a transaction has locked its key", listing.ErrCannotExpire)
			default:
				results <- errExpiryLate
			}
		})
	}

	// A failure that may pass takes precedence, so that the caller tries again.
	var failure error
	for range keys {
		select {
		case err := <-results:
			if failure == nil || errors.Is(err, errExpiryLate) {
				failure = err
			}
		case <-ctx.Done():
			return errExpiryLate
		}
	}
	return failure
}

var errExpiryLate = errors.New("the deletion of an expired value has not committed in time")
