package dataplane

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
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
	if err := b.awaitStart(ctx); err != nil {
		return err
	}

	// A fenced node ignores all further maps, so the fence ends the wait.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(b.fence.ctx, cancel)
	defer stop()
	return b.cluster.client().WaitMap(ctx, after)
}

// awaitStart waits until the node has joined its cluster and started its replicas.
func (b backend) awaitStart(ctx context.Context) error {
	// joinWait is also cancelled after a successful start, so the select below could report errNotJoined wrongly.
	if b.hasStarted() {
		return nil
	}

	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-b.joinWait.Done():
		return errNotJoined
	case <-b.started:
		return nil
	}
}

// Read implements request.Backend.
func (b backend) Read(op *replica.Operation) (replica.Response, bool) {
	if !b.ready.Load() {
		return replica.Response{}, false
	}

	resp, route := b.published.Read(op, b.cfg.Clock)
	isServed := b.finishRead(op, &resp, route)
	return resp, isServed
}

// ReadBatch implements request.Backend.
func (b backend) ReadBatch(ops []*replica.Operation, responses []replica.Response) (served int, isRefused bool) {
	if !b.ready.Load() {
		return 0, true
	}

	served, next := b.published.ReadBatch(ops, responses, b.cfg.Clock)
	for i := range served {
		if !b.finishRead(ops[i], &responses[i], metrics.ReadLocal) {
			clear(responses[i:served])
			return i, true
		}
	}
	if next != metrics.ReadLocal {
		b.finishRead(ops[served], &responses[served], next)
	}
	return served, next != metrics.ReadLocal
}

// finishRead counts a read, and reports whether its response may be used.
func (b backend) finishRead(op *replica.Operation, resp *replica.Response, route metrics.Read) bool {
	b.metrics.Reads[route].Inc()
	if route == metrics.ReadCold {
		b.executors.Of(op.Partition).NoteColdRead(op)
	}

	// Like the lease, the fence is checked after the read, because the node may have been fenced during the read.
	return route == metrics.ReadLocal && b.Fenced() == nil && !b.mayBeClosed(op.Partition, resp.Epoch)
}

// mayBeClosed reports whether the cluster is closed for a switch, or may be because a replica has learned an epoch from
// its peers that lies beyond a fence of which this node has no map. A promoted standby may then have newer values.
func (n *DataNode) mayBeClosed(id partition.ID, epoch partition.Epoch) bool {
	m := n.cluster.Map()
	known, isPlaced := m.Partition(id)
	return m.Closure.IsClosed || (isPlaced && known.Epoch.IsFencedBy(epoch))
}

// ReadStale implements gateway.Backend.
func (b backend) ReadStale(ctx context.Context, op *replica.Operation) (resp replica.Response, ok bool) {
	if !b.ready.Load() {
		return replica.Response{}, false
	}

	read := func() { resp, ok = b.published.ReadStale(op) }
	if b.published.IsCold(op) { // the key is not in the page cache, so the read queues for the disk
		hasRun := b.cold.Keys.Do(ctx.Done(), op.Deadline.Sub(b.Now()), read)
		if !hasRun {
			return replica.Response{Outcome: replica.Overloaded, Partition: op.Partition}, true
		}
	} else {
		read()
	}

	// As in Read, the result is discarded if the node has been fenced meanwhile.
	return resp, ok && b.Fenced() == nil && !b.mayBeClosed(op.Partition, b.published.Epoch(op.Partition))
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
func (b backend) OpenRequest() (id entry.RequestID, lowestOpen uint64) { return b.requestIDs.open() }

// CloseRequest implements request.Backend.
func (b backend) CloseRequest(id entry.RequestID) { b.requestIDs.close(id.Counter) }

// Coordinators implements gateway.Backend.
func (b backend) Coordinators() (leader string, all []mapjson.Coordinator) {
	coordinators := b.coordinatorStatus()
	for _, c := range coordinators.Coordinators {
		if c.Unlisted { // the address is configured, but the group has no coordinator there
			continue
		}

		state := "unreachable"
		switch {
		case c.Connected && c.ID != "" && c.ID == coordinators.Leader:
			state = "leader"
		case c.Connected:
			state = "follower"
		}
		all = append(all, mapjson.Coordinator{ID: c.ID, PeerAddr: c.PeerAddr, HTTPAddr: c.HTTPAddr, State: state})
	}
	return coordinators.Leader, all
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
