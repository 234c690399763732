package dataplane

import (
	"context"
	"errors"
	"fmt"
	"time"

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
	// silentReplicaWait is how long a watch waits for an unreachable replica when the others have dropped the changes
	// that it needs. Then it starts over, because a dead node stays in the map for minutes.
	silentReplicaWait = 3 * time.Second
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
func (r *watchReader) Changes(p watch.Poll) (watch.Batch, error) {
	ctx, cancel := context.WithTimeout(r.ctx, watchReadTimeout)
	defer cancel()

	id := p.Partitions[0].Partition
	from := p.Partitions[0].At
	startedAt := time.Now()
	for ctx.Err() == nil {
		m := r.cluster.Map()
		if !m.Placed() || m.Partitions[id].Lineage != from.Lineage {
			return watch.Batch{}, watch.ErrNoHistory
		}

		nodes := nodesOf(m.Partitions[id].Replicas, r.cfg.NodeID)
		missing := 0 // the replicas that have dropped the entries
		for _, node := range nodes {
			b, ok := r.watches.fetcher.fetch(ctx, node, p)
			switch {
			case !ok || b.Lineage != from.Lineage:
				// The replica did not reply or has not caught up, so a later attempt may succeed.
			case b.IsMissing:
				missing++
			case b.Span() > 0:
				return b, nil
			}
		}

		hasWaitedInVain := missing > 0 && time.Since(startedAt) > silentReplicaWait
		if missing == len(nodes) || hasWaitedInVain {
			return watch.Batch{}, watch.ErrNoHistory
		}
		wait.Sleep(ctx, watchRetryInterval)
	}

	if r.ctx.Err() != nil {
		return watch.Batch{}, context.Cause(r.ctx)
	}
	return watch.Batch{}, fmt.Errorf("no replica of %s has replied in time", id)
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

// Skip implements watch.Reader.
func (r *watchReader) Skip(p watch.Poll) ([]watch.Batch, error) {
	return r.watches.fetcher.skip(r.ctx, p)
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
