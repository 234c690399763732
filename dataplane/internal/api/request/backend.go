package request

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Backend is the data node that serves requests. All methods are safe for concurrent use. Only WaitMap and the methods
// for lists block.
type Backend interface {
	listing.Cluster

	// Now returns the node's monotonic clock.
	Now() replica.Time
	// WaitMap waits for a map whose version is above after. WaitMap returns an error if ctx is done,
	// or if the node expects no newer map soon.
	WaitMap(ctx context.Context, after uint64) error

	// Read serves a linearizable read from this node's replica. Read returns false if the
	// replica cannot respond at once; the caller then uses Send.
	Read(op *replica.Operation) (replica.Response, bool)
	// ReadBatch is a cheaper Read for several operations, of which it decides at least one. It serves the first ones in
	// their order, sets their responses, and returns their number. isRefused means that the next one needs Send.
	ReadBatch(ops []*replica.Operation, responses []replica.Response) (served int, isRefused bool)
	// Send sends the operation to the replica on a node, which may be this one. Send calls done
	// exactly once, on any goroutine and possibly before Send returns. done does not block.
	// The response is valid only if the delivery is routing.Replied.
	//
	// The backend may keep a write's key and value. The backend does not use a read's key after done.
	Send(to partition.NodeID, op replica.Operation, done func(resp replica.Response, delivery routing.Delivery))

	// OpenRequest returns a new request ID and the lowest counter of this incarnation that is
	// still open. The ID is open until CloseRequest (rule Q3).
	OpenRequest() (id entry.RequestID, lowestOpen uint64)
	// CloseRequest declares that no more attempts will be made with the ID.
	CloseRequest(id entry.RequestID)

	// Fenced returns why this node must not serve requests any more, or nil.
	Fenced() error
	// Ready returns why this node should not receive requests now, or nil.
	Ready() error
	// Isolated returns an error while this node can serve no partition, neither itself nor by forwarding.
	Isolated() error
	// NodeState returns the state of a node as this node sees it: live or unreachable.
	NodeState(id partition.NodeID) mapjson.NodeState
}
