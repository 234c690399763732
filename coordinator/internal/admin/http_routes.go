package admin

import (
	"log/slog"
	"net/http"

	"github.com/go-chi/chi/v5"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/httpprofile"
)

// addRoutes adds the routes that docs/http-api.md describes.
func (s *Server) addRoutes(r chi.Router) {
	r.Get("/v1/partitions", s.getPartitions)
	r.Get("/v1/partitions/{id}", s.getPartition)
	r.Get("/v1/nodes", s.getNodes)
	r.Get("/v1/cluster", s.getCluster)
	r.Get("/v1/locate/*", s.getLocation)
	r.Get("/v1/overrides", s.getOverrides)
	r.Get("/v1/owners", s.getOwners)
	r.Get("/v1/plan", s.getPlan)
	r.Get("/v1/moves", s.getMoves)
	r.Get("/v1/recover-map", s.getRecoverMap)
	r.Get("/v1/openapi.yaml", getOpenAPI)
	r.Get(httpprofile.Route, httpprofile.Handler(s.authorizer == nil, writeRefusal))

	r.Post("/v1/nodes/{id}/drain", s.postAdminCommand(protocol.ActionDrain))
	r.Post("/v1/nodes/{id}/undrain", s.postAdminCommand(protocol.ActionUndrain))
	r.Post("/v1/nodes/{id}/remove", s.postAdminCommand(protocol.ActionRemove))
	r.Post("/v1/nodes/{id}/weight", s.postAdminCommand(protocol.ActionWeight))
	r.Post("/v1/nodes/{id}/accept-start", s.postAdminCommand(protocol.ActionAcceptStart))
	r.Post("/v1/rebalance", s.postRebalance)
	r.Post("/v1/moves/cancel", s.postCancelMoves)
	r.Post("/v1/coordinators/{id}/add", s.postAdminCommand(protocol.ActionAddCoordinator))
	r.Post("/v1/coordinators/{id}/remove", s.postAdminCommand(protocol.ActionRemoveCoordinator))
	r.Post("/v1/new-lineage", s.postAdminCommand(protocol.ActionNewLineage))
	r.Post("/v1/recover-map", s.postRecoverMap)
	r.Post("/v1/recover", s.postRecover(false))
	r.Post("/v1/unsafe-recover", s.postRecover(true))

	s.addAccessRoutes(r)

	r.Get("/livez", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, map[string]string{"status": "live"}) })
	// A started coordinator has opened its data directory, and has waited up to a second for the
	// others. The next process may then start.
	r.Get("/startupz", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, map[string]string{"status": "started"}) })
	r.Get("/readyz", s.getReady)
	r.Method(http.MethodGet, "/metrics", promhttp.HandlerFor(s.config.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: httpguard.MaxConcurrentScrapes}))
}

var (
	canView    = httpaccess.Capability(access.View)
	canOperate = httpaccess.Capability(access.Operate)
	canAdmin   = httpaccess.Capability(access.Admin)
)

// routeRights has the right that each route requires, with authorization. A route without a row is
// refused, and a test fails.
var routeRights = map[httpaccess.Endpoint]httpaccess.Right{
	{Method: "GET", Pattern: "/livez"}:    httpaccess.Public,
	{Method: "GET", Pattern: "/startupz"}: httpaccess.Public,
	{Method: "GET", Pattern: "/readyz"}:   httpaccess.Public, // the reason needs the capability view

	{Method: "GET", Pattern: "/v1/openapi.yaml"}: httpaccess.Public,

	{Method: "GET", Pattern: "/v1/partitions"}:      httpaccess.Identified, // clients find nodes with these
	{Method: "GET", Pattern: "/v1/partitions/{id}"}: httpaccess.Identified,
	{Method: "GET", Pattern: "/v1/nodes"}:           httpaccess.Identified,
	{Method: "GET", Pattern: "/v1/cluster"}:         httpaccess.Identified,
	{Method: "GET", Pattern: "/v1/locate/*"}:        httpaccess.Identified,

	{Method: "GET", Pattern: "/metrics"}:        canView,
	{Method: "GET", Pattern: "/v1/overrides"}:   canView,
	{Method: "GET", Pattern: "/v1/owners"}:      canView,
	{Method: "GET", Pattern: "/v1/plan"}:        canView,
	{Method: "GET", Pattern: "/v1/moves"}:       canView,
	{Method: "GET", Pattern: "/v1/recover-map"}: canView,

	{Method: "POST", Pattern: "/v1/nodes/{id}/drain"}:   canOperate,
	{Method: "POST", Pattern: "/v1/nodes/{id}/undrain"}: canOperate,
	{Method: "POST", Pattern: "/v1/nodes/{id}/weight"}:  canOperate,
	{Method: "POST", Pattern: "/v1/rebalance"}:          canOperate,
	{Method: "POST", Pattern: "/v1/moves/cancel"}:       canOperate,

	{Method: "POST", Pattern: "/v1/nodes/{id}/remove"}:        canAdmin,
	{Method: "POST", Pattern: "/v1/nodes/{id}/accept-start"}:  canAdmin,
	{Method: "POST", Pattern: "/v1/coordinators/{id}/add"}:    canAdmin,
	{Method: "POST", Pattern: "/v1/coordinators/{id}/remove"}: canAdmin,
	{Method: "POST", Pattern: "/v1/new-lineage"}:              canAdmin,
	{Method: "POST", Pattern: "/v1/recover"}:                  canAdmin,
	{Method: "POST", Pattern: "/v1/unsafe-recover"}:           canAdmin,
	{Method: "POST", Pattern: "/v1/recover-map"}:              canAdmin,

	{Method: "GET", Pattern: httpprofile.Route}: canAdmin,

	{Method: "GET", Pattern: "/v1/users"}:                canAdmin,
	{Method: "GET", Pattern: "/v1/tokens"}:               canAdmin,
	{Method: "GET", Pattern: "/v1/roles"}:                canAdmin,
	{Method: "GET", Pattern: "/v1/certificates"}:         canAdmin,
	{Method: "POST", Pattern: "/v1/users/{id}"}:          canAdmin,
	{Method: "POST", Pattern: "/v1/users/{id}/delete"}:   canAdmin,
	{Method: "POST", Pattern: "/v1/tokens"}:              canAdmin,
	{Method: "POST", Pattern: "/v1/tokens/{id}/revoke"}:  canAdmin,
	{Method: "POST", Pattern: "/v1/roles/{id}"}:          canAdmin,
	{Method: "POST", Pattern: "/v1/roles/{id}/delete"}:   canAdmin,
	{Method: "POST", Pattern: "/v1/certificates/revoke"}: canAdmin,
	{Method: "POST", Pattern: "/v1/certificates/accept"}: canAdmin,
}

// NewAuthorizer returns the judge of these rights, or nil if authorization is off.
func NewAuthorizer(settings httpaccess.Settings, certificates *certs.Store, log *slog.Logger, m *metrics.Set) (*httpaccess.Authorizer, error) {
	return httpaccess.New(settings, httpaccess.Server{
		Rights: routeRights, Certificates: certificates, Logger: log, OnRefused: func(code string) { m.Refused.WithLabelValues(code).Inc() },
		Refuse: writeRefusal, OnAuditError: m.AuditErrors.WithLabelValues().Inc,
	})
}
