package dataplane

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/watchfeed"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// This file connects the clients' requests to the replicas. Package request decides where a request goes and when it
// is retried, and the router carries out each attempt. It serves a read on the caller's goroutine if a local replica
// has a lease or a grant, and passes any other operation to a local executor or to another node.
//
// Reads that bypass the executors also bypass their checks. So each of them reads first, and then confirms that the
// node is not fenced and the cluster not closed for a switch, because either may have happened during the read.

// backend combines the parts that implement gateway.Backend. The ports open before the node has joined, but until then
// the backend has no map and serves nothing.
type backend struct {
	*router
	*requestIDs
	*health
	watches *watchfeed.Feed // set before scope.running
}

var errNotReady = errors.New("the node is not ready")

func (b *backend) Watch(ctx context.Context, q watch.Request, send func(*watch.Content) error) error {
	if !b.router.scope.isRunning() {
		return errNotReady
	}
	return b.watches.Watch(ctx, q, send)
}

type router struct {
	servingView
	replicas  *localReplicas
	links     *peer.Links
	captures  *capture.Server
	listSlots chan struct{} // limits the pages of keys that are built at once; more would only slow each other down
}

func (r *router) Fenced() error { return r.scope.fenced() }

func (r *router) Now() replica.Time { return r.scope.now() }

func (r *router) Send(to partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
	switch {
	case !r.scope.isRunning() || int(op.Partition) >= len(r.replicas.published) || r.Fenced() != nil:
		done(replica.Response{}, routing.NeverSent)
	case to == r.scope.id:
		r.replicas.executors.Of(op.Partition).Submit(op, done)
	default:
		r.links.Forward(to, &op, done)
	}
}

func (r *router) Read(op *replica.Operation) (replica.Response, bool) {
	if !r.scope.isRunning() {
		return replica.Response{}, false
	}

	resp, route := r.replicas.published.Read(op, r.scope.now)
	isServed := r.finishRead(op, &resp, route)
	return resp, isServed
}

func (r *router) ReadBatch(ops []*replica.Operation, responses []replica.Response) (served int, isRefused bool) {
	if !r.scope.isRunning() {
		return 0, true
	}

	served, next := r.replicas.published.ReadBatch(ops, responses, r.scope.now)
	for i := range served {
		if !r.finishRead(ops[i], &responses[i], metrics.ReadLocal) {
			clear(responses[i:served])
			return i, true
		}
	}
	if next != metrics.ReadLocal {
		r.finishRead(ops[served], &responses[served], next)
	}
	return served, next != metrics.ReadLocal
}

// finishRead counts a read, and reports whether its response may be used.
func (r *router) finishRead(op *replica.Operation, resp *replica.Response, route metrics.Read) bool {
	r.scope.metrics.Reads[route].Inc()
	if route == metrics.ReadCold {
		r.replicas.executors.Of(op.Partition).NoteColdRead(op)
	}
	return route == metrics.ReadLocal && r.Fenced() == nil && !r.cluster.mayBeClosed(op.Partition, resp.Epoch)
}

func (r *router) ReadStale(ctx context.Context, op *replica.Operation) (resp replica.Response, ok bool) {
	if !r.scope.isRunning() {
		return replica.Response{}, false
	}

	read := func() { resp, ok = r.replicas.published.ReadStale(op) }
	if r.replicas.published.IsCold(op) { // the key is not in the page cache, so the read queues for the disk
		hasRun := r.replicas.cold.Keys.Do(ctx.Done(), op.Deadline.Sub(r.Now()), read)
		if !hasRun {
			return replica.Response{Outcome: replica.Overloaded, Partition: op.Partition}, true
		}
	} else {
		read()
	}

	return resp, ok && r.Fenced() == nil &&
		!r.cluster.mayBeClosed(op.Partition, r.replicas.published.Epoch(op.Partition))
}

// requestIDs numbers the requests that this incarnation of the node receives, and tracks the lowest number that is
// still open, below which replicas may forget their results (Q3; RIFL, Lee et al., 2015). A slow request costs one
// byte for each request that overtakes it. requestIDs is safe for concurrent use.
type requestIDs struct {
	origin      partition.StoreID
	incarnation partition.Incarnation

	mu     sync.Mutex
	newest uint64 // the last number that OpenRequest returned
	isOpen []bool // one element for each number from the lowest open one to the newest
}

// OpenRequest returns the ID of a new request, and the lowest open number.
func (r *requestIDs) OpenRequest() (id entry.RequestID, lowestOpen uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.newest++
	r.isOpen = append(r.isOpen, true)

	id = entry.RequestID{
		Origin:        r.origin,
		Incarnation:   r.incarnation.Number,
		IncarnationID: r.incarnation.ID,
		Counter:       r.newest,
	}
	return id, r.lowest()
}

// lowest returns the lowest open number. The caller holds mu.
func (r *requestIDs) lowest() uint64 { return r.newest + 1 - uint64(len(r.isOpen)) }

// CloseRequest must be called once, after the last attempt. Replicas reject an attempt that arrives later.
func (r *requestIDs) CloseRequest(id entry.RequestID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isOpen[id.Counter-r.lowest()] = false
	if first := slices.Index(r.isOpen, true); first >= 0 {
		r.isOpen = r.isOpen[first:]
	} else {
		r.isOpen = r.isOpen[:0]
	}
}
