package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/go-chi/chi/v5/middleware"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/httpprofile"
)

// maxHTTPConns limits the open HTTP connections.
const maxHTTPConns = 1000

// httpServer serves a coordinator's HTTP interface.
type httpServer struct {
	addr     string // the address listened on
	listener net.Listener
	server   *http.Server
}

// listenHTTP opens the HTTP address, if one is configured.
func (c *Coordinator) listenHTTP() error {
	if c.config.HTTPAddr == "" {
		return nil
	}
	l, err := c.config.ListenHTTP(c.config.HTTPAddr)
	if err != nil {
		return fmt.Errorf("listen for HTTP: %w", err)
	}
	clients := httpguard.Secure(httpguard.NewListener(l, maxHTTPConns, c.scope.Now, c.log), httpguard.SecureOptions{
		Certificates: c.config.Certificates, Timeout: 5 * time.Second, Header: "Holdfast-Coordinator: " + c.config.ID, Logger: c.log,
	})
	c.http = &httpServer{addr: l.Addr().String(), listener: clients, server: &http.Server{
		Handler: c.checkClient(c.Handler()), ConnContext: httpguard.ConnContext, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		WriteTimeout: protocol.MaxRequestTimeout + 5*time.Second, IdleTimeout: c.config.Timings.HTTPIdleTimeout, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(c.log.Handler(), slog.LevelDebug),
	}}
	return c.scope.CloseOnStop(c.http.close)
}

// serve answers requests until close.
func (h *httpServer) serve() { _ = h.server.Serve(h.listener) }

// close gives requests under way one second to end.
func (h *httpServer) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = errors.Join(h.listener.Close(), h.server.Shutdown(ctx), h.server.Close())
	return nil // requests that were cut off are no failure
}

// advertisedHTTPAddr returns the HTTP address that others use.
func (c *Coordinator) advertisedHTTPAddr() string {
	if c.config.AdvertiseHTTPAddr != "" || c.http == nil {
		return c.config.AdvertiseHTTPAddr
	}
	return c.http.addr
}

// checkClient refuses requests with another server's name in Host, those with a certificate that is
// not valid any more, and those beyond the limit of connections.
func (c *Coordinator) checkClient(next http.Handler) http.Handler {
	guard := httpguard.New(slices.Concat(c.config.AllowedHosts, []string{c.config.HTTPAddr, c.config.AdvertiseHTTPAddr})...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refusal := guard.CheckHost(r.Host)
		if refusal == nil {
			refusal = httpguard.CheckCertificate(w, r)
		}
		c.setCommonHeaders(w)
		if refusal != nil {
			c.authorizer.NoteRefusal(r, refusal)
			writeRefusal(w, refusal)
			return
		}
		httpguard.AbortIfPaused(r.Context())
		httpguard.Admit(w, r, writeRefusal, func() { next.ServeHTTP(w, r) })
	})
}

// setCommonHeaders sets the headers of every response. Clients ignore responses that name neither a
// node nor a coordinator, because a proxy may have sent them.
func (c *Coordinator) setCommonHeaders(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("Holdfast-Coordinator", c.config.ID)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

// Handler returns the coordinator's HTTP interface, for programs with an HTTP server of their own.
// That server must check the Host header and limit the connections.
func (c *Coordinator) Handler() http.Handler {
	r, guard := chi.NewRouter(), httpguard.New()
	r.Use(func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			defer httpguard.LogPanic(c.log, q)
			c.setCommonHeaders(w)
			refusal := guard.CheckOrigin(q)
			if refusal != nil {
				c.authorizer.NoteRefusal(q, refusal)
			} else {
				refusal = httpguard.CheckExpectation(q)
			}
			if refusal != nil {
				writeRefusal(w, refusal)
				return
			}
			next.ServeHTTP(w, q)
		})
	}, middleware.GetHead)
	r.NotFound(func(w http.ResponseWriter, q *http.Request) {
		problem(w, http.StatusNotFound, "no-such-route", "a coordinator has no route "+q.URL.Path+"; send requests for keys to a data node")
	})
	r.MethodNotAllowed(func(w http.ResponseWriter, q *http.Request) {
		w.Header().Set("Allow", httpguard.AllowHeader(func(method string) bool {
			return r.Match(chi.NewRouteContext(), method, q.URL.EscapedPath())
		}))
		problem(w, http.StatusMethodNotAllowed, "method-not-allowed", q.Method+" is not allowed for "+q.URL.Path)
	})
	c.addRoutes(r.With(c.authorizer.Middleware)) // see routeRights
	return r
}

// addRoutes adds the routes that docs/http-api.md describes.
func (c *Coordinator) addRoutes(r chi.Router) {
	r.Get("/v1/partitions", c.getPartitions)
	r.Get("/v1/partitions/{id}", c.getPartition)
	r.Get("/v1/nodes", c.getNodes)
	r.Get("/v1/cluster", c.getCluster)
	r.Get("/v1/locate/*", c.getLocation)
	r.Get("/v1/overrides", c.getOverrides)
	r.Get("/v1/owners", c.getOwners)
	r.Get("/v1/plan", c.getPlan)
	r.Get("/v1/moves", c.getMoves)
	r.Get("/v1/recover-map", c.getRecoverMap)
	r.Get("/v1/openapi.yaml", getOpenAPI)
	r.Get(httpprofile.Route, httpprofile.Handler(c.authorizer == nil, writeRefusal))

	r.Post("/v1/nodes/{id}/drain", c.postAdminCommand(protocol.ActionDrain))
	r.Post("/v1/nodes/{id}/undrain", c.postAdminCommand(protocol.ActionUndrain))
	r.Post("/v1/nodes/{id}/remove", c.postAdminCommand(protocol.ActionRemove))
	r.Post("/v1/nodes/{id}/weight", c.postAdminCommand(protocol.ActionWeight))
	r.Post("/v1/nodes/{id}/accept-start", c.postAdminCommand(protocol.ActionAcceptStart))
	r.Post("/v1/rebalance", c.postRebalance)
	r.Post("/v1/moves/cancel", c.postCancelMoves)
	r.Post("/v1/coordinators/{id}/add", c.postAdminCommand(protocol.ActionAddCoordinator))
	r.Post("/v1/coordinators/{id}/remove", c.postAdminCommand(protocol.ActionRemoveCoordinator))
	r.Post("/v1/new-lineage", c.postAdminCommand(protocol.ActionNewLineage))
	r.Post("/v1/recover-map", c.postRecoverMap)
	r.Post("/v1/recover", c.postRecover(false))
	r.Post("/v1/unsafe-recover", c.postRecover(true))

	c.addAccessRoutes(r)

	r.Get("/livez", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, map[string]string{"status": "live"}) })
	// A started coordinator has opened its data directory, and has waited up to a second for the
	// others. The next process may then start.
	r.Get("/startupz", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, map[string]string{"status": "started"}) })
	r.Get("/readyz", c.getReady)
	gatherer := c.config.Gatherer
	if gatherer == nil {
		gatherer = c.metrics.Gatherer()
	}
	r.Method(http.MethodGet, "/metrics", promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: httpguard.MaxConcurrentScrapes}))
}
