// Package gateway is the HTTP interface of a data node. The gateway receives a client's request, sends the
// request to a node that can serve it, and responds with what is known of the outcome. The package
// dataplane creates a Gateway and implements its Backend.
//
// The gateway stores no data, and opens connections only to relay commands to a coordinator. Everything that goes
// to other nodes passes through package request. DESIGN.md follows a request through the files.
//
// When authorization is on, addRoutes assigns each route its permission. A handler authorizes each key as soon as it
// has decoded it, with a call such as denied(req.session().CheckKey(access.Write, key)). A long-running request
// calls exchange.followPermission, so that its context is cancelled when the caller loses the permission.
package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"
	"weak"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/health"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Backend is the data node behind the HTTP interface. All methods are safe for concurrent use. Only WaitMap, List,
// ReadStale and Watch block.
type Backend interface {
	request.Backend

	// ReadStale serves a read from this node's replica, even if the replica is out of date.
	// ReadStale returns false if this node has no replica of the partition.
	// It may wait for the disk until the operation's deadline.
	ReadStale(ctx context.Context, op *replica.Operation) (replica.Response, bool)
	// Watch runs a watch until ctx is done, send returns an error, or the watch cannot continue. Watch returns the
	// reason, such as watch.ErrSlow, and never nil. Watch calls send on the caller's goroutine.
	Watch(ctx context.Context, q watch.Request, send func(*watch.Content) error) error

	// Live returns why this node's process should be restarted, or nil.
	Live() error
	// InSync returns why another node must not be stopped now, or nil if all replicas of this
	// node are in sync.
	InSync() error
	// Coordinators returns the ID of the coordinators' leader, or "" if it is unknown, and all
	// coordinators.
	Coordinators() (leader string, all []mapjson.Coordinator)
	// LeaderAt returns when the node last heard that the coordinators have a leader.
	LeaderAt() time.Time
}

// Gateway serves the HTTP interface of a node. It is safe for concurrent use.
type Gateway struct {
	backend      Backend
	requests     *request.Service
	storage      StorageAdmin // nil without Options.StorageAdmin
	version      string
	limits       request.Limits
	log          *slog.Logger
	certificates *certs.Store // nil for plain HTTP
	insecure     bool         // the operator has accepted that there is no TLS
	guard        *httpguard.Guard
	origins      *allowedOrigins
	authorizer   *httpaccess.Authorizer // nil if authorization is off
	metrics      *gatewayMetrics
	router       *chi.Mux
	status       *health.Gatherer
	keyRoutes    map[string]http.HandlerFunc // handlers by method, for requests that bypass the router
	server       *server
	initialReads *budget.Budget // limits how many watches read initial contents or missed changes at a time
	watches      *watches
	busyRanges   listing.BusyRanges

	nodeHeader         []string // the value of Holdfast-Node
	sharedSettings     map[string]string
	oldLocks           func() []status.OldLock      // nil without Options.OldLocks
	diskSaturation     func() status.DiskSaturation // nil without Options.DiskSaturation
	keepAlivesDisabled atomic.Bool
	partitionHeaders   atomic.Pointer[[][]string] // the values of Holdfast-Partition
	// partitionsJSON caches the response of /v1/partitions, which takes several MB with 16,384 partitions.
	partitionsJSON httpguard.ResponseCache[weak.Pointer[partition.Map]]
}

// New returns a gateway. Call Serve to accept connections, and Close before closing Options.Requests.
func New(o Options) (*Gateway, error) {
	if o.Backend == nil || o.Requests == nil {
		return nil, errors.New("gateway: Options.Backend and Options.Requests are required")
	}
	limits := o.Requests.Limits
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}

	g := &Gateway{
		backend:        o.Backend,
		requests:       o.Requests,
		storage:        o.StorageAdmin,
		version:        o.Version,
		limits:         limits,
		log:            o.Logger,
		certificates:   o.Requests.Certificates,
		insecure:       o.Insecure,
		authorizer:     o.Requests.Authorizer,
		sharedSettings: o.SharedSettings,
		oldLocks:       o.OldLocks,
		diskSaturation: o.DiskSaturation,
		nodeHeader:     []string{string(o.Backend.Self())},
		guard:          httpguard.New(o.Hosts...),
		origins:        newAllowedOrigins(o.Origins, o.Logger),
	}

	var err error
	if g.metrics, err = newMetrics(o.Registerer); err != nil {
		return nil, fmt.Errorf("gateway metrics: %w", err)
	}

	g.initialReads = budget.New(int64(limits.MaxInitialReads), g.metrics.initialReads, g.metrics.readsRejected)
	g.initialReads.IsCongested = g.requests.ConnLimiter.IsCongested
	g.initialReads.CallerOf = httpaccess.ShareKeyOf
	g.initialReads.KeepsSpare = true
	g.watches = newWatches(g.requests.ConnLimiter, g.metrics.watches)

	g.status = g.newGatherer(o)
	g.addRoutes(o)
	g.server = newServer(g)
	return g, nil
}

// DisableKeepAlives closes each connection after its next response for a key, so that clients move to other nodes
// before this one stops.
func (g *Gateway) DisableKeepAlives() { g.keepAlivesDisabled.Store(true) }
