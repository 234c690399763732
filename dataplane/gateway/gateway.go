package gateway

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Gateway serves the HTTP interface of a node. It is safe for concurrent use.
type Gateway struct {
	backend        Backend
	limits         Limits
	log            *slog.Logger
	certificates   *certs.Store // nil: plain HTTP
	insecure       bool
	guard          *httpguard.Guard
	authorizer     *httpaccess.Authorizer // nil: authorization is off
	metrics        *gatewayMetrics
	router         *chi.Mux
	keyRoutes      map[string]http.Handler // by method; the router has these routes too
	server         *server
	requestMemory  memoryBudget // for request bodies
	responseMemory memoryBudget // for large values
	initialReads   memoryBudget // counts reads, not bytes
	watches        watches

	forwarders         sync.Pool // of *forwarder
	nodeHeader         []string  // value of Holdfast-Node
	keepAlivesDisabled atomic.Bool
	partitionHeaders   atomic.Pointer[[][]string] // values of Holdfast-Partition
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
		backend: o.Backend, limits: limits, log: o.Logger, certificates: o.Certificates, insecure: o.Insecure,
		nodeHeader: []string{string(o.Backend.Self())},
		guard:      httpguard.New(o.Hosts...),
	}
	g.forwarders.New = func() any { return newForwarder(g) }
	var err error
	if g.metrics, err = newMetrics(o.Registerer); err != nil {
		return nil, fmt.Errorf("gateway metrics: %w", err)
	}
	g.requestMemory = memoryBudget{size: limits.RequestMemory, largeLimit: limits.RequestMemory - limits.RequestMemory/8, oldestExtra: max(limits.MaxValueBytes, maxJSONBytes),
		usedGauge: g.metrics.requestMemory, rejected: g.metrics.bodiesRejected}
	g.responseMemory = memoryBudget{size: limits.ResponseMemory, largeLimit: limits.ResponseMemory, usedGauge: g.metrics.responseMemory, rejected: g.metrics.responsesRejected}
	g.initialReads = memoryBudget{size: int64(limits.MaxInitialReads), usedGauge: g.metrics.initialReads, rejected: g.metrics.readsRejected}
	g.watches = watches{gauge: g.metrics.watches, open: map[*openWatch]struct{}{}}
	g.watches.setLimit(limits.MaxWatches)
	g.authorizer, err = httpaccess.New(o.Authorization, httpaccess.Server{
		Rights: routeRights, Refuse: writeRefusal, Certificates: o.Certificates, Logger: o.Logger, OnRefused: func(code string) { g.metrics.refused.WithLabelValues(code).Inc() },
		OnAuditError: g.metrics.auditErrors.Inc,
	})
	if err != nil {
		g.metrics.registry.Close()
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g.registerRoutes(o)
	g.server = newServer(g)
	return g, nil
}

// DisableKeepAlives closes each connection after its next response for a key. So clients move to
// other nodes before this one stops.
func (g *Gateway) DisableKeepAlives() { g.keepAlivesDisabled.Store(true) }

// serveHTTP checks and serves a request.
func (g *Gateway) serveHTTP(w *responseWriter, r *http.Request) {
	defer httpguard.LogPanic(g.log, r)
	g.setCommonHeaders(w, r)
	if refusal := g.guard.CheckHost(r.Host); refusal != nil {
		g.refuse(w, r, refusal)
		return
	}
	if refusal := httpguard.CheckCertificate(w, r); refusal != nil {
		g.refuse(w, r, refusal)
		return
	}
	if refusal := httpguard.CheckExpectation(r); refusal != nil {
		writeRefusal(w, refusal)
		return
	}
	if r.Method != http.MethodGet {
		if refusal := g.guard.CheckOrigin(r); refusal != nil {
			g.refuse(w, r, refusal)
			return
		}
	}
	httpguard.Admit(w, r, writeRefusal, func() {
		g.route(w, r)
		w.awaitClient() // afterwards the request counts for no limit
	})
}

// refuse responds to a request that no handler may see.
func (g *Gateway) refuse(w http.ResponseWriter, r *http.Request, refusal *httpguard.Refusal) {
	g.authorizer.NoteRefusal(r, refusal)
	writeRefusal(w, refusal)
}

func writeRefusal(w http.ResponseWriter, r *httpguard.Refusal) {
	(&problem{status: r.Status, code: r.Code, detail: r.Detail}).write(w, "")
}

// setCommonHeaders sets the headers of every response, errors included. Clients do not trust a
// response without a node. The others keep browsers from running a stored value as a page of
// this origin, and from loading it into pages of other origins, also as a script. Only browsers get
// the last one: net/http's map of headers grows with the ninth, and a GET would take 9 % longer.
func (g *Gateway) setCommonHeaders(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h[headerNode] = g.nodeHeader
	h[headerContentTypeOptions] = noSniff
	h[headerContentSecurityPolicy] = sandbox
	if httpguard.IsBrowser(r) {
		h[headerResourcePolicy] = sameOrigin
	}
}
