package admin

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/ops/health"
	"github.com/holdfast-io/holdfast/coordinator/ops/httpprofile"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// addRoutes adds the routes that openapi.yaml describes, each with the permission that it requires.
func (s *Server) addRoutes(r httpaccess.Routes) {
	// Clients use these routes to find nodes, so any authenticated caller may read them.
	r.Add("GET /v1/partitions", httpaccess.Identified, s.getPartitions)
	r.Add("GET /v1/partitions/{id}", httpaccess.Identified, s.getPartition)
	r.Add("GET /v1/nodes", httpaccess.Identified, s.getNodes)
	r.Add("GET /v1/cluster", httpaccess.Identified, s.getCluster)
	r.Add("GET /v1/locate/*", httpaccess.Identified, s.getLocation)

	r.Add("GET /v1/caller", httpaccess.AnyCaller, s.Authorizer.ServeCaller)
	r.Add("GET /v1/overrides", httpaccess.CanView, s.getOverrides)
	r.Add("GET /v1/owners", httpaccess.CanView, s.getOwners)
	r.Add("GET /v1/plan", httpaccess.CanView, s.getPlan)
	r.Add("GET /v1/moves", httpaccess.CanView, s.getMoves)
	r.Add("GET /v1/settings", httpaccess.CanView, s.getSettings)
	r.WithParameters(health.EventParameters...).Add("GET /v1/events", httpaccess.CanView, s.getEvents)
	r.Add("GET /v1/recover-map", httpaccess.CanView, s.getRecoverMap)
	r.Add("GET /v1/openapi.yaml", httpaccess.Public, getOpenAPI)

	profiles := httpprofile.Handler(!s.isAuthorizing())
	r.WithParameters(httpprofile.Parameters...).Add("GET "+httpprofile.Route, httpaccess.CanAdmin, profiles)
	r.Add("GET "+httpprofile.SettingsRoute, httpaccess.CanAdmin, httpprofile.SettingsHandler(s.CoordinatorConfig))

	commands := r.WithInput(commandInput)
	commands.Add("POST /v1/nodes/{id}/drain", httpaccess.CanOperate, post(s, plainCommand(protocol.ActionDrain)))
	commands.Add("POST /v1/nodes/{id}/undrain", httpaccess.CanOperate, post(s, plainCommand(protocol.ActionUndrain)))
	commands.Add("POST /v1/nodes/{id}/weight", httpaccess.CanOperate, post(s, weightCommand))
	commands.Add("POST /v1/nodes/{id}/accept-start", httpaccess.CanAdmin, post(s, acceptStartCommand))
	commands.Add("POST /v1/rebalance", httpaccess.CanOperate, post(s, rebalanceCommand))
	commands.Add("POST /v1/settings", httpaccess.CanAdmin, post(s, settingsCommand))
	commands.Add("POST /v1/moves/cancel", httpaccess.CanOperate, post(s, cancelMovesCommand))

	add := addressCommand(protocol.AdminRequest{Action: protocol.ActionAddCoordinator})
	replace := addressCommand(protocol.AdminRequest{Action: protocol.ActionAddCoordinator, DiskLost: true})
	move := addressCommand(protocol.AdminRequest{Action: protocol.ActionMoveCoordinator})
	remove := plainCommand(protocol.ActionRemoveCoordinator)
	commands.Add("POST /v1/coordinators/{id}/add", httpaccess.CanAdmin, post(s, add))
	commands.Add("POST /v1/coordinators/{id}/replace", httpaccess.CanAdmin, post(s, replace))
	commands.Add("POST /v1/coordinators/{id}/move", httpaccess.CanAdmin, post(s, move))
	commands.Add("POST /v1/coordinators/{id}/remove", httpaccess.CanAdmin, post(s, remove))

	commands.Add("POST /v1/new-lineage", httpaccess.CanAdmin, post(s, plainCommand(protocol.ActionNewLineage)))
	commands.Add("POST /v1/upgrade/finish", httpaccess.CanAdmin, post(s, plainCommand(protocol.ActionFinishUpgrade)))
	commands.Add("POST /v1/upgrade/hold", httpaccess.CanOperate, post(s, plainCommand(protocol.ActionHoldUpgrade)))
	commands.Add("POST /v1/restore", httpaccess.CanAdmin, post(s, restoreCommand))
	commands.Add("POST /v1/standby", httpaccess.CanAdmin, post(s, standbyCommand))

	// The previews of these commands can be large, because they list partitions.
	previews := commands.WithLargeResponses()
	previews.Add("POST /v1/nodes/{id}/remove", httpaccess.CanAdmin, post(s, removeNodeCommand))
	previews.Add("POST /v1/recover-map", httpaccess.CanAdmin, post(s, recoverMapCommand))
	previews.Add("POST /v1/recover", httpaccess.CanAdmin, post(s, recoverCommand))
	previews.Add("POST /v1/unsafe-recover", httpaccess.CanAdmin, post(s, unsafeRecoverCommand))

	s.addRBACRoutes(r)
	s.status.AddRoutes(r)

	r.Add("GET /livez", httpaccess.Public, alwaysHealthy("live"))
	// A started coordinator has opened its data directory, and has waited up to a second for the
	// others. The next process may then start.
	r.Add("GET /startupz", httpaccess.Public, alwaysHealthy("started"))
	r.WithParameters("serving").Add("GET /readyz", httpaccess.Public, s.getReady)
	scrape := budget.Buffered(promhttp.HandlerFor(s.Gatherer, promhttp.HandlerOpts{}))
	r.WithParameters("name[]").Add("GET /metrics", httpaccess.CanView, scrape)
}

// NewAuthorizer returns the authorizer for these settings, or nil if authorization is off.
func NewAuthorizer(
	settings httpaccess.Settings, certificates *certs.Store, clock *clusterclock.Clock,
	log *slog.Logger, m *metrics.Set,
) (*httpaccess.Authorizer, error) {
	return httpaccess.New(settings, httpaccess.Server{
		Certificates: certificates,
		Clock:        clock,
		Logger:       log,
		OnDenied:     func(code string) { m.Denied.WithLabelValues(code).Inc() },
		OnAuditError: m.AuditErrors.WithLabelValues().Inc,
	})
}
