// Package gateway is the HTTP interface of a data node. The gateway receives a client's request, sends the
// request to a node that can serve it, and responds with what is known of the outcome. The package
// dataplane creates a Gateway and implements its Backend.
//
// The gateway stores no data, and opens connections only to relay commands to a coordinator. Everything that goes
// to other nodes passes through Backend.Send. DESIGN.md follows a request through the files.
//
// With authorization, addRoutes gives each route its right. A handler judges each key that it has decoded
// before it does anything else: denied(req.session().CheckKey(access.Write, key)) is the problem, or nil. A long
// request calls exchange.follow, so that its context ends when the caller loses the right.
package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Backend is the data node behind the HTTP interface. All methods are safe for concurrent
// use. Only WaitMap, List and Watch block.
type Backend interface {
	// Self returns this node's ID.
	Self() partition.NodeID
	// Map returns the newest partition map, or nil if the node has none yet.
	Map() *partition.Map
	// Now returns the node's steady clock.
	Now() replica.Time
	// WaitMap waits for a map whose version is above after. WaitMap returns an error if ctx ends,
	// or if the node expects no newer map soon.
	WaitMap(ctx context.Context, after uint64) error

	// Read answers a linearizable read from this node's replica. Read returns false if the
	// replica cannot answer at once; the caller then uses Send.
	Read(op *replica.Operation) (replica.Answer, bool)
	// ReadStale answers a read from this node's replica, even if the replica is out of date.
	// ReadStale returns false if this node has no replica of the partition.
	ReadStale(op *replica.Operation) (replica.Answer, bool)
	// Send sends the operation to the replica on a node, which may be this one. Send calls done
	// exactly once, on any goroutine and possibly before Send returns. done does not block.
	// The answer is valid only if the delivery is routing.Replied.
	//
	// The backend may keep a write's key and value. The backend does not use a read's key after done.
	Send(to partition.NodeID, op replica.Operation, done func(a replica.Answer, delivery routing.Delivery))

	// List returns a page of the partitions that a node can serve now, and the other partitions. The
	// node may be this one. List blocks until ctx ends.
	List(ctx context.Context, node partition.NodeID, q *listing.Query, partitions []partition.ID) (listing.Page, []partition.ID)

	// Watch runs a watch until ctx ends, send returns an error, or the watch cannot go on. Watch returns the
	// reason, such as watch.ErrSlow, and never nil. Watch calls send on the caller's goroutine.
	Watch(ctx context.Context, q watch.Request, send func(*watch.Content) error) error

	// OpenRequest returns a new request ID and the lowest counter of this incarnation that is
	// still open. The ID is open until CloseRequest (rule Q3).
	OpenRequest() (id entry.RequestID, lowestOpen uint64)
	// CloseRequest says that no more attempts will be made with the ID.
	CloseRequest(id entry.RequestID)

	// Fenced returns why this node must not serve requests any more, or nil.
	Fenced() error
	// Live returns why this node's process should be restarted, or nil.
	Live() error
	// Ready returns why this node should not receive requests now, or nil.
	Ready() error
	// InSync returns why another node must not be stopped now, or nil if all replicas of this
	// node are in sync.
	InSync() error
	// Coordinators returns the ID of the coordinators' leader, or "" if it is unknown, and all
	// coordinators.
	Coordinators() (leader string, all []mapjson.Coordinator)
	// LeaderAt returns when the node last heard that a coordinator leads.
	LeaderAt() time.Time
	// NodeState returns the state of a node as this node sees it: "live" or "unreachable".
	NodeState(id partition.NodeID) string
}

// Gateway serves the HTTP interface of a node. It is safe for concurrent use.
type Gateway struct {
	backend           Backend
	storage           StorageAdmin // may be nil
	version           string
	backupFailure     func() string // may be nil
	limits            Limits
	log               *slog.Logger
	certificates      *certs.Store // is nil for plain HTTP
	insecure          bool
	guard             *httpguard.Guard
	authorizer        *httpaccess.Authorizer // is nil if authorization is off
	metrics           *gatewayMetrics
	router            *chi.Mux
	status            *status.Gatherer
	keyRoutes         map[string]http.HandlerFunc // has a handler for each method; the router has these routes too
	server            *server
	requestMemory     memoryBudget // limits request bodies
	responseMemory    memoryBudget // limits large responses
	initialReads      memoryBudget // counts reads, not bytes
	runningOperations memoryBudget // counts the operations of batches
	watches           watches
	activity          *activity.Recorder
	slots             *httpguard.Slots // limits the connections of all ports

	forwarders         sync.Pool // has *forwarder
	nodeHeader         []string  // is the value of Holdfast-Node
	keepAlivesDisabled atomic.Bool
	partitionHeaders   atomic.Pointer[[][]string] // has the values of Holdfast-Partition
	// partitionsJSON caches the response of /v1/partitions: some MB for 16,384 partitions.
	partitionsJSON httpguard.ResponseCache[weak.Pointer[partition.Map]]
}

// New returns a gateway. Call Serve to accept connections, and Close at the end.
func New(o Options) (*Gateway, error) {
	if o.Backend == nil {
		return nil, errors.New("gateway: Options.Backend is nil")
	}
	limits := o.Limits.WithDefaults()
	if err := limits.Validate(); err != nil {
		return nil, fmt.Errorf("gateway limits: %w", err)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	g := &Gateway{
		backend: o.Backend, storage: o.StorageAdmin, version: o.Version, limits: limits, log: o.Logger, certificates: o.Certificates, insecure: o.Insecure,
		nodeHeader: []string{string(o.Backend.Self())},
		guard:      httpguard.New(o.Hosts...), backupFailure: o.BackupFailure,
	}
	g.forwarders.New = func() any { return newForwarder(g) }
	var err error
	if g.metrics, err = newMetrics(o.Registerer); err != nil {
		return nil, fmt.Errorf("gateway metrics: %w", err)
	}
	if err = g.startActivity(); err != nil {
		g.metrics.registry.Close()
		return nil, fmt.Errorf("gateway metrics: %w", err)
	}
	g.requestMemory = memoryBudget{size: limits.RequestMemory, largeLimit: limits.RequestMemory - limits.RequestMemory/8, oldestExtra: max(limits.MaxValueBytes, maxJSONBytes),
		usedGauge: g.metrics.requestMemory, rejected: g.metrics.bodiesRejected}
	g.responseMemory = memoryBudget{size: limits.ResponseMemory, largeLimit: limits.ResponseMemory, usedGauge: g.metrics.responseMemory, rejected: g.metrics.responsesRejected}
	g.runningOperations = memoryBudget{size: maxRunningOperations, usedGauge: g.metrics.runningOperations, rejected: g.metrics.batchesRejected}
	g.initialReads = memoryBudget{size: int64(limits.MaxInitialReads), usedGauge: g.metrics.initialReads, rejected: g.metrics.readsRejected}
	g.watches = watches{gauge: g.metrics.watches, open: map[context.Context]context.CancelCauseFunc{}}
	g.slots = httpguard.NewSlots(limits.MaxConnections, func() time.Duration { return time.Duration(g.backend.Now()) }, g.log)
	g.slots.OnRefused = g.metrics.connectionsRefused.Inc
	g.watches.setLimit(limits.MaxWatches)
	g.authorizer, err = httpaccess.New(o.Authorization, httpaccess.Server{
		Certificates: o.Certificates, Logger: o.Logger, OnRefused: func(code string) { g.metrics.refused.WithLabelValues(code).Inc() },
		OnAuditError: g.metrics.auditErrors.Inc,
	})
	if err != nil {
		g.metrics.registry.Close()
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g.status = g.newGatherer(o)
	g.addRoutes(o)
	g.server = newServer(g)
	return g, nil
}

// Authorizer returns what judges the callers of this node, or nil if authorization is off.
func (g *Gateway) Authorizer() *httpaccess.Authorizer { return g.authorizer }

// DisableKeepAlives closes each connection after its next response for a key. So clients move to
// other nodes before this one stops.
func (g *Gateway) DisableKeepAlives() { g.keepAlivesDisabled.Store(true) }
