package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/ops/health"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Router delivers admin commands to the leader.
type Router interface {
	// RouteCommand returns the leader's reply. It calls check before each attempt. If check fails, and no earlier
	// attempt was applied, RouteCommand returns the error of check.
	RouteCommand(
		ctx context.Context, timeout time.Duration, m protocol.Message, check func() error,
	) (protocol.Reply, error)
}

// ServerConfig configures the HTTP interface. coordinator.Config documents the first group of fields.
type ServerConfig struct {
	ID            string
	HTTPAddr      string
	AdvertiseAddr string
	Machine       string
	AllowedHosts  []string
	IdleTimeout   time.Duration
	Certificates  *certs.Store
	Insecure      bool
	ReplaceAfter  time.Duration
	Gatherer      prometheus.Gatherer
	MemoryLimit   int64
	ListenHTTP    func(addr string) (net.Listener, error)

	CoordinatorConfig any // the struct that /v1/debug/settings shows

	Scope      *lifecycle.Scope
	FSM        *fsm.FSM
	Metrics    *metrics.Set
	Authorizer *httpaccess.Authorizer // nil if authorization is off
	HTTPClient *httprelay.Client
	Router     Router
	Commands   *Commands
	Member     *raftgroup.Member
	Detector   Detector
	Rebalancer Rebalancer
}

// Server is a coordinator's HTTP interface. Call Listen and then Start. The other methods are safe for
// concurrent use after Listen.
type Server struct {
	ServerConfig
	log *slog.Logger

	responses    cachedResponses
	status       *health.Gatherer
	keys         *keyRefresher
	lastRejected atomic.Pointer[rejectedConnection] // nil until a connection exceeds the limit

	// Listen sets the fields below, if an address is configured.
	addr     string
	listener *httpguard.Listener
	server   *http.Server
}

// NewServer returns a server that does not listen yet.
func NewServer(c ServerConfig) *Server {
	s := &Server{ServerConfig: c, log: c.Scope.Logger()}
	s.keys = &keyRefresher{issuers: c.Commands.issuersToRefresh, refresh: c.Commands.refreshKeys}
	s.status = s.newGatherer()
	return s
}

// isAuthorizing reports whether this coordinator checks the permissions of its callers.
func (s *Server) isAuthorizing() bool { return s.Authorizer != nil }

const (
	// A coordinator serves only operators and tools, so it accepts fewer connections and shorter headers than a node.
	maxHTTPConns   = 1000
	maxHeaderBytes = 16 << 10

	// These timeouts keep a stalled client from holding a connection, or from delaying a shutdown.
	handshakeTimeout  = 5 * time.Second
	readHeaderTimeout = 5 * time.Second
	readTimeout       = 10 * time.Second
	writeTimeout      = protocol.MaxRequestTimeout + 5*time.Second
	shutdownTimeout   = time.Second

	// limitReportedFor is how long ReachedConnectionLimit reports a rejected connection.
	limitReportedFor = time.Minute

	// Responses that clients are still reading may use the process's memory limit divided by responseMemoryShare, or
	// defaultResponseMemory bytes if there is no limit.
	responseMemoryShare   = 16
	defaultResponseMemory = 64 << 20
)

// Listen opens the HTTP address, if one is configured.
func (s *Server) Listen() error {
	closeStatus := func() error {
		s.status.Close()
		return nil
	}
	if err := s.Scope.CloseOnStop(closeStatus); err != nil {
		return err
	}
	if s.HTTPAddr == "" {
		return nil
	}

	l, err := s.ListenHTTP(s.HTTPAddr)
	if err != nil {
		return fmt.Errorf("listen for HTTP: %w", err)
	}

	limits := httpguard.FitConns(s.MemoryLimit/httpguard.ConnShare, maxHTTPConns, httpguard.DefaultConnMemory)
	limits.LimitBuffers(l)
	limited := httpguard.NewListener(l, limits, s.Scope.Now, s.log)
	limited.EvictsAnonymous = s.isAuthorizing()
	limited.OnRejected = func() {
		s.Metrics.ConnectionsRejected.Inc()
		s.lastRejected.Store(&rejectedConnection{at: s.Scope.Now(), limit: limited.Limit()})
	}

	const hasConsole = true
	s.addr = l.Addr().String()
	s.listener = limited
	s.server = &http.Server{
		Handler:           s.checkClient(s.Handler(hasConsole)),
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       s.IdleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	return s.Scope.CloseOnStop(s.close)
}

// rejectedConnection records when a connection exceeded the limit.
type rejectedConnection struct {
	at    time.Duration // a reading of Scope.Now
	limit int           // the maximum number of connections at that time
}

// ReachedConnectionLimit returns the limit if the server has recently rejected a connection, or else 0.
func (s *Server) ReachedConnectionLimit() int {
	if r := s.lastRejected.Load(); r != nil && s.Scope.Now()-r.at < limitReportedFor {
		return r.limit
	}
	return 0
}

// Start serves requests until the coordinator stops, if Listen has opened an address. It also monitors the
// cluster and refreshes the issuers' keys while this coordinator leads.
func (s *Server) Start() {
	s.Scope.Go(func() { s.status.Monitor(s.Scope.Context(), s.Member.Leading) })
	s.Scope.Go(func() { s.keys.run(s.Scope.Context()) })
	if s.server == nil {
		return // no HTTP address is configured
	}

	options := httpguard.SecureOptions{
		Certificates: s.Certificates,
		Timeout:      handshakeTimeout,
		Header:       "Holdfast-Coordinator: " + s.ID,
		Logger:       s.log,
	}
	s.Scope.Go(func() { _ = httpguard.Serve(s.server, s.listener, options) })
}

// Addr returns the address that the server listens on, or "".
func (s *Server) Addr() string { return s.addr }

// AdvertisedAddr returns the HTTP address that others use, or "".
func (s *Server) AdvertisedAddr() string { return cmp.Or(s.AdvertiseAddr, s.addr) }

// close stops the server. Requests that are in flight may take shutdownTimeout to finish.
func (s *Server) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()

	// The errors are ignored, because requests that were cut off are not a failure of the coordinator.
	_ = s.listener.Close()
	_ = s.server.Shutdown(ctx)
	_ = s.server.Close()
	return nil
}

// checkClient rejects a request if its Host header names another server, if its certificate is no longer valid, or if
// its connection exceeds the limit.
func (s *Server) checkClient(next http.Handler) http.Handler {
	guard := httpguard.New(slices.Concat(s.AllowedHosts, []string{s.HTTPAddr, s.AdvertiseAddr})...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.setCommonHeaders(w)
		if rejection := cmp.Or(guard.CheckHost(r.Host), httpguard.CheckCertificate(w, r)); rejection != nil {
			s.Authorizer.NoteDenial(r, rejection)
			rejection.Write(w)
			return
		}

		httpguard.AbortIfPaused(r.Context())
		httpguard.Admit(w, r, func() { next.ServeHTTP(w, r) })
	})
}

// setCommonHeaders sets the headers of every response. Clients ignore responses that name neither a
// node nor a coordinator, because a proxy may have sent them.
func (s *Server) setCommonHeaders(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("Holdfast-Coordinator", s.ID)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

// Handler returns the routes. It checks neither the Host header nor the number of connections.
func (s *Server) Handler(hasConsole bool) http.Handler {
	r := chi.NewRouter()
	r.Use(s.checkRequest)

	responseMemory := cmp.Or(s.MemoryLimit/responseMemoryShare, defaultResponseMemory)
	isCongested := func() bool { return s.listener != nil && s.listener.IsCongested() }
	routes := s.Authorizer.Routes(r, s.otherPaths(hasConsole))
	s.addRoutes(routes.WithMemory(responseMemory, isCongested))
	return r
}

// checkRequest rejects requests from foreign origins, and those with an unsupported Expect header.
func (s *Server) checkRequest(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer httpguard.LogPanic(s.log, r)
		s.setCommonHeaders(w) // Handler may be served without checkClient

		if rejection := httpguard.CheckOrigin(r); rejection != nil {
			s.Authorizer.NoteDenial(r, rejection)
			rejection.Write(w)
			return
		}
		if rejection := httpguard.CheckExpectation(r); rejection != nil {
			rejection.Write(w)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// writeJSON responds with a value as JSON.
func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // a failed write cannot be reported to the client
}

func badRequest(w http.ResponseWriter, err error) {
	problem(w, http.StatusBadRequest, "bad-request", err.Error())
}

// problem responds with an error. Clients may rely on the code, whereas the detail is meant for people.
func problem(w http.ResponseWriter, status int, code, detail string) {
	httpguard.ErrorResponse{Status: status, Code: code, Detail: detail}.Write(w)
}
