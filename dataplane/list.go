package dataplane

import (
	"context"
	"runtime"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/partition"
)

// listWait is how long another node's request for a page waits for a slot. The other node then asks
// again, and so no requests pile up that it has given up.
const listWait = time.Second

// newListSlots limits the pages that a node makes at the same time. More would only slow each other.
func newListSlots() chan struct{} { return make(chan struct{}, 2*runtime.GOMAXPROCS(0)) }

// listReplicas returns a page of the partitions that this node's replicas can serve, and the other
// partitions.
func (n *DataNode) listReplicas(ctx context.Context, q *listing.Query, partitions []partition.ID) (listing.Page, []partition.ID) {
	select {
	case n.lists <- struct{}{}:
		defer func() { <-n.lists }()
	case <-ctx.Done():
		return listing.Page{}, partitions
	}
	if !n.ready.Load() {
		return listing.Page{}, partitions
	}
	page, others := n.published.List(q, partitions, n.cfg.Clock)
	if n.Fenced() != nil { // the fence is checked after the read, like the lease
		return listing.Page{}, partitions
	}
	return page, others
}

// List implements gateway.Backend.
func (b backend) List(ctx context.Context, node partition.NodeID, q *listing.Query, partitions []partition.ID) (listing.Page, []partition.ID) {
	if node == b.cfg.NodeID {
		return b.listReplicas(ctx, q, partitions)
	}
	return b.links.List(ctx, node, q, partitions)
}

// List implements peer.Handler.
func (n peerNode) List(q *listing.Query, partitions []partition.ID, done func(listing.Page, []partition.ID)) {
	n.background.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, listWait)
		defer cancel()
		done(n.listReplicas(ctx, q, partitions))
	})
}
