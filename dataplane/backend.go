package dataplane

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// backend is the gateway's view of the node. The embedded DataNode provides Fenced.
// The gateway already runs before the node has joined, but until then the backend has no map and serves nothing.
type backend struct{ *DataNode }

var _ gateway.Backend = backend{}

// Self implements request.Backend.
func (b backend) Self() partition.NodeID { return b.cfg.NodeID }

// Now implements request.Backend.
func (b backend) Now() replica.Time { return b.cfg.Clock() }

// Map implements request.Backend. It returns nil for a fenced node, because the map describes another
// incarnation of the node.
func (b backend) Map() *partition.Map {
	if !b.ready.Load() || b.Fenced() != nil {
		return nil
	}
	return b.cluster.client().Map()
}

// WaitMap implements request.Backend. Shortly after the start, it also waits for the node to join.
func (b backend) WaitMap(ctx context.Context, after uint64) error {
	select {
	case <-b.started:
	default:
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-b.joinWait.Done():
			return errNotJoined
		case <-b.started:
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.fence.ctx, cancel)()
	return b.cluster.client().WaitMap(ctx, after)
}

// Read implements request.Backend.
func (b backend) Read(op *replica.Operation) (replica.Response, bool) {
	if !b.ready.Load() {
		return replica.Response{}, false
	}

	a, read := b.published.Read(op, b.cfg.Clock)
	b.metrics.Reads[read].Inc()
	if read == metrics.ReadCold {
		b.executors.Of(op.Partition).NoteColdRead(op)
	}

	// Like the lease, the fence must be checked after the read.
	return a, read == metrics.ReadLocal && b.Fenced() == nil
}

// ReadStale implements gateway.Backend.
func (b backend) ReadStale(ctx context.Context, op *replica.Operation) (a replica.Response, ok bool) {
	if !b.ready.Load() {
		return replica.Response{}, false
	}

	read := func() { a, ok = b.published.ReadStale(op) }
	if !b.published.IsCold(op) {
		read()
	} else if !b.cold.Keys.Do(ctx.Done(), op.Deadline.Sub(b.Now()), read) {
		return replica.Response{Outcome: replica.Overloaded, Partition: op.Partition}, true
	}
	return a, ok && b.Fenced() == nil
}

// Send implements request.Backend.
func (b backend) Send(to partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
	switch {
	case !b.ready.Load() || int(op.Partition) >= len(b.published) || b.Fenced() != nil:
		done(replica.Response{}, routing.NeverSent)
	case to == b.cfg.NodeID:
		b.executors.Of(op.Partition).Submit(op, done)
	default:
		b.links.Forward(to, &op, done)
	}
}

// OpenRequest implements request.Backend.
func (b backend) OpenRequest() (id entry.RequestID, lowestOpen uint64) { return b.requests.open() }

// CloseRequest implements request.Backend.
func (b backend) CloseRequest(id entry.RequestID) { b.requests.close(id.Counter) }

// Coordinators implements gateway.Backend.
func (b backend) Coordinators() (leader string, all []mapjson.Coordinator) {
	status := b.coordinatorStatus()
	for _, c := range status.Coordinators {
		state := "unreachable"
		switch {
		case c.Unlisted:
			continue
		case c.Connected && c.ID != "" && c.ID == status.Leader:
			state = "leader"
		case c.Connected:
			state = "follower"
		}
		all = append(all, mapjson.Coordinator{ID: c.ID, PeerAddr: c.PeerAddr, HTTPAddr: c.HTTPAddr, State: state})
	}
	return status.Leader, all
}

// LeaderAt implements gateway.Backend.
func (b backend) LeaderAt() time.Time { return b.coordinatorStatus().LeaderAt }

// NodeState implements request.Backend.
func (b backend) NodeState(id partition.NodeID) string {
	if id == b.cfg.NodeID || (b.ready.Load() && b.isConnected(id)) {
		return "live"
	}
	return "unreachable"
}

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

	page, others, err := n.listFromCache(ctx, q, partitions)
	if errors.Is(err, storage.ErrCold) {
		deadline, _ := ctx.Deadline()
		queue := n.cold.Lists
		if q.IsKey {
			queue = n.cold.Keys
		}
		queue.Do(ctx.Done(), time.Until(deadline), func() {
			page, others, err = n.published.List(storage.ForList, q, partitions, n.cfg.Clock)
		})
	}

	if err != nil || n.Fenced() != nil { // the fence is checked after the read, like the lease
		return listing.Page{}, partitions
	}
	return page, others
}

func (n *DataNode) listFromCache(
	ctx context.Context, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID, error) {
	select {
	case n.lists <- struct{}{}:
		defer func() { <-n.lists }()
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

// requestIDs numbers the requests that this incarnation of the node receives, and tracks the lowest number that is
// still open, below which replicas may forget their results (Q3; RIFL, Lee et al., 2015). A slow request costs one
// byte for each request that overtakes it. requestIDs is safe for concurrent use.
type requestIDs struct {
	origin      partition.StoreID
	incarnation partition.Incarnation

	mu     sync.Mutex
	newest uint64 // the last number that open returned
	isOpen []bool // one element for each number from the lowest open one to the newest
}

func newRequestIDs(origin partition.StoreID, incarnation partition.Incarnation) *requestIDs {
	return &requestIDs{origin: origin, incarnation: incarnation}
}

// open returns the ID of a new request, and the lowest open number.
func (r *requestIDs) open() (id entry.RequestID, lowestOpen uint64) {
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

// close closes the request with that number. It must be called once, after the last attempt.
// Replicas reject an attempt that arrives later.
func (r *requestIDs) close(number uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isOpen[number-r.lowest()] = false
	if first := slices.Index(r.isOpen, true); first >= 0 {
		r.isOpen = r.isOpen[first:]
	} else {
		r.isOpen = r.isOpen[:0]
	}
}

// storageAdmin is the part of the node's storage that the gateway uses.
type storageAdmin struct{ engine *storage.Engine }

var _ gateway.StorageAdmin = storageAdmin{}

// Disk implements gateway.StorageAdmin.
func (a storageAdmin) Disk() (own, used, total int64) {
	total = a.engine.DiskSize()
	return a.engine.DiskUsage().OwnBytes, max(0, total-a.engine.DiskFree()), total
}

// ReplicaSizes implements gateway.StorageAdmin.
func (a storageAdmin) ReplicaSizes() (sizes []status.ReplicaSize) {
	for id, size := range a.engine.Sizes {
		sizes = append(sizes, status.ReplicaSize{Partition: id, Keys: size.Keys, Bytes: size.Bytes})
	}
	return sizes
}

// DatabaseBytes implements gateway.StorageAdmin.
func (a storageAdmin) DatabaseBytes() *database.Sizes {
	_, used, total := a.Disk()
	isNearlyFull := total > 0 && 100*used/total >= status.DiskWarningPercent
	if !isNearlyFull && !a.engine.DiskFull() {
		return nil
	}
	return a.engine.DatabaseBytes()
}

// LargeCollections implements gateway.StorageAdmin.
func (a storageAdmin) LargeCollections() (largest status.LargeCollections) {
	for id, c := range a.engine.LargeCollections {
		largest.Add(status.LargeCollection{Key: mapjson.KeyOf([]byte(c.Key)), Partition: id, Bytes: c.Bytes})
	}
	return largest
}

// Compact implements gateway.StorageAdmin.
func (a storageAdmin) Compact() gateway.CompactionStatus {
	return gateway.CompactionStatus(a.engine.Compact())
}

// CompactionStatus implements gateway.StorageAdmin.
func (a storageAdmin) CompactionStatus() gateway.CompactionStatus {
	return gateway.CompactionStatus(a.engine.CompactionStatus())
}

// PreservedReplicas implements gateway.StorageAdmin.
func (a storageAdmin) PreservedReplicas() int { return a.engine.DiskUsage().Preserved }

// SyncTime implements gateway.StorageAdmin.
func (a storageAdmin) SyncTime() (time.Duration, bool) { return a.engine.SyncTime() }

// QuarantinedFiles implements gateway.StorageAdmin.
func (a storageAdmin) QuarantinedFiles() ([]gateway.QuarantinedFile, error) {
	return convertFiles(a.engine.QuarantinedFiles())
}

// EmptyQuarantine implements gateway.StorageAdmin.
func (a storageAdmin) EmptyQuarantine() ([]gateway.QuarantinedFile, error) {
	return convertFiles(a.engine.EmptyQuarantine())
}

func convertFiles(files []storage.QuarantinedFile, err error) ([]gateway.QuarantinedFile, error) {
	out := make([]gateway.QuarantinedFile, len(files))
	for i, f := range files {
		out[i] = gateway.QuarantinedFile(f)
	}
	return out, err
}
