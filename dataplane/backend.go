package dataplane

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/gateway"
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// backend is the node as its gateway uses it. The embedded DataNode has the method Fenced. The gateway
// runs before the node has joined. Until then the backend has no map, and serves nothing.
type backend struct{ *DataNode }

var _ gateway.Backend = backend{}

// Self implements gateway.Backend.
func (b backend) Self() partition.NodeID { return b.cfg.NodeID }

// Now implements gateway.Backend.
func (b backend) Now() replica.Time { return b.cfg.Clock() }

// Map implements gateway.Backend. It returns nil for a fenced node, because the state of the node
// in the map is that of another incarnation.
func (b backend) Map() *partition.Map {
	if !b.ready.Load() || b.Fenced() != nil {
		return nil
	}
	return b.cluster.client().Map()
}

// WaitMap implements gateway.Backend. Shortly after the start, it also waits for the node to join.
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

// Read implements gateway.Backend.
func (b backend) Read(op *replica.Operation) (replica.Answer, bool) {
	if !b.ready.Load() {
		return replica.Answer{}, false
	}
	a, read := b.published.Read(op, b.cfg.Clock)
	b.metrics.Reads[read].Inc()
	return a, read == metrics.ReadLocal && b.Fenced() == nil // the fence is checked after the read, like the lease
}

// ReadStale implements gateway.Backend.
func (b backend) ReadStale(op *replica.Operation) (replica.Answer, bool) {
	if !b.ready.Load() {
		return replica.Answer{}, false
	}
	a, ok := b.published.ReadStale(op)
	return a, ok && b.Fenced() == nil
}

// Send implements gateway.Backend.
func (b backend) Send(to partition.NodeID, op replica.Operation, done func(replica.Answer, routing.Delivery)) {
	switch {
	case !b.ready.Load() || int(op.Partition) >= len(b.published) || b.Fenced() != nil:
		done(replica.Answer{}, routing.NeverSent)
	case to == b.cfg.NodeID:
		b.executors.Of(op.Partition).Submit(op, done)
	default:
		b.links.Forward(to, &op, done)
	}
}

// OpenRequest implements gateway.Backend.
func (b backend) OpenRequest() (id entry.RequestID, lowestOpen uint64) { return b.requests.open() }

// CloseRequest implements gateway.Backend.
func (b backend) CloseRequest(id entry.RequestID) { b.requests.close(id.Counter) }

// Coordinators implements gateway.Backend.
func (b backend) Coordinators() (leader string, all []mapjson.Coordinator) {
	status := b.coordinatorStatus()
	for _, c := range status.Coordinators {
		state := "unreachable"
		switch {
		case c.Connected && c.ID != "" && c.ID == status.Leader:
			state = "leader"
		case c.Connected:
			state = "follower"
		}
		all = append(all, mapjson.Coordinator{ID: c.ID, PeerAddr: c.PeerAddr, HTTPAddr: c.HTTPAddr, State: state})
	}
	return status.Leader, all
}

// NodeState implements gateway.Backend.
func (b backend) NodeState(id partition.NodeID) string {
	if id == b.cfg.NodeID || b.ready.Load() && b.isConnected(id) {
		return "live"
	}
	return "unreachable"
}
