package dataplane

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// watchPageKeys and watchPageBytes limit a page of a watch's initial contents.
	watchPageKeys  = 1000
	watchPageBytes = 1 << 20
	// watchReadTimeout is how long a watch waits for partitions that no node can serve. Then the client
	// tries another node.
	watchReadTimeout = 10 * time.Second
	// watchRetryInterval is the time between two attempts to get changes.
	watchRetryInterval = 50 * time.Millisecond
)

// errNotReady means that the node cannot run watches yet.
var errNotReady = errors.New("the node is not ready")

// Watch implements gateway.Backend.
func (b backend) Watch(ctx context.Context, q watch.Request, send func(*watch.Content) error) error {
	if !b.ready.Load() {
		return errNotReady
	}
	request := q
	request.Cursor = nil // the cursor may be long, and the reader does not need it
	r := &watchReader{backend: b, ctx: ctx, request: &request}
	return b.watches.hub.Run(q, r, send)
}

// watchReader reads the initial contents of one watch, and the changes that it has missed. It implements watch.Reader.
type watchReader struct {
	backend
	ctx     context.Context // cancelled when the watch ends
	request *watch.Request
}

// Page implements watch.Reader. With offsetsOnly it reads the smallest possible page: one key without its value.
func (r *watchReader) Page(after []byte, offsetsOnly bool) (listing.Page, error) {
	ctx, cancel := context.WithTimeout(r.ctx, watchReadTimeout)
	defer cancel()

	q := &listing.Query{
		Prefix:   []byte(r.request.Text),
		IsKey:    r.request.IsKey,
		After:    after,
		Limit:    watchPageKeys,
		MaxBytes: watchPageBytes,
		Values:   r.request.Values,
		Offsets:  true,
	}
	if offsetsOnly {
		q.Limit = 1
		q.Values = false
	}
	return listing.Gather(ctx, r, q, r.request.Memory.HoldPage)
}

// Changes implements watch.Reader. It asks this node's replica first, and then the others.
func (r *watchReader) Changes(id partition.ID, lineage uint32, after, upTo uint64) ([]*entry.Entry, error) {
	ctx, cancel := context.WithTimeout(r.ctx, watchReadTimeout)
	defer cancel()

	f := watch.Followed{Partition: id, IsKnown: true, At: watch.Offset{Lineage: lineage, Sequence: after}}
	for {
		m := r.cluster.Map()
		if !m.Placed() || m.Partitions[id].Lineage != lineage {
			return nil, watch.ErrNoHistory
		}

		worthRetrying := 0 // how many replicas may provide the entries in a later attempt
		for _, node := range nodesOf(m.Partitions[id].Replicas, r.cfg.NodeID) {
			b, ok := r.changesAt(ctx, node, f)
			switch {
			case !ok:
				worthRetrying++ // the replica did not reply
			case b.Lineage != lineage || b.Last <= after:
				worthRetrying++ // the replica has not caught up with the offset
			case b.IsMissing:
				// The replica has dropped the entries, so asking it again is pointless.
			default:
				count := min(uint64(len(b.Entries)), upTo-after)
				return b.Entries[:count], nil
			}
		}

		if worthRetrying == 0 {
			return nil, watch.ErrNoHistory
		}
		if !wait.Sleep(ctx, watchRetryInterval) {
			if r.ctx.Err() != nil {
				return nil, context.Cause(r.ctx)
			}
			return nil, fmt.Errorf("no replica of %s has replied in time", id)
		}
	}
}

// nodesOf returns the nodes that host the replicas. This node comes first, because asking it costs no round trip.
func nodesOf(replicas []partition.Replica, self partition.NodeID) (nodes []partition.NodeID) {
	for _, c := range replicas {
		nodes = append(nodes, c.Node)
		if c.Node == self {
			last := len(nodes) - 1
			nodes[0], nodes[last] = nodes[last], nodes[0]
		}
	}
	return nodes
}

// changesAt fetches a partition's changes from the replica on one node.
func (r *watchReader) changesAt(ctx context.Context, node partition.NodeID, f watch.Followed) (watch.Batch, bool) {
	if node == r.cfg.NodeID {
		return r.published.Changes(f, r.cfg.Clock)
	}

	// The size of a batch is unknown until it has arrived, so the watch cannot reserve memory for it. The node limits
	// the number of concurrent fetches instead.
	if r.watches.fetches.Acquire(ctx, 1) != nil {
		return watch.Batch{}, false
	}
	defer r.watches.fetches.Release(1)

	replies := make(chan *watch.PollResult, 1)
	poll := &watch.Poll{Partitions: []watch.Followed{f}}
	r.links.Poll(node, poll, func(result *watch.PollResult) { replies <- result })
	select {
	case result := <-replies:
		if result != nil && len(result.Batches) == 1 && result.Batches[0].Partition == f.Partition {
			return result.Batches[0], true
		}
	case <-ctx.Done():
	}
	return watch.Batch{}, false
}

// Wait implements watch.Reader.
func (r *watchReader) Wait(ready <-chan struct{}, atMost time.Duration) error {
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-ready:
	case <-timer.C:
	case <-r.ctx.Done():
		return context.Cause(r.ctx)
	case <-r.fence.ctx.Done():
		return r.Fenced()
	}
	return nil
}

// Now implements watch.Reader. It shadows backend.Now, which reads the clock for leases, because the hub compares the
// result with the times that Hub.Flush receives from time.Now. These times affect only the pace of a watch.
func (r *watchReader) Now() time.Time { return time.Now() }
