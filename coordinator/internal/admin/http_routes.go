package admin

import (
	"log/slog"
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httpprofile"
)

// route is an endpoint that docs/http-api.md describes, with the right that it requires.
type route struct {
	method, pattern string
	right           httpaccess.Right
	serve           handler
}

type handler func(*Server, http.ResponseWriter, *http.Request)

var (
	canView    = httpaccess.Capability(access.View)
	canOperate = httpaccess.Capability(access.Operate)
	canAdmin   = httpaccess.Capability(access.Admin)
)

var routes = []route{
	{"GET", "/livez", httpaccess.Public, getStatus("live")},
	// A started coordinator has opened its data directory, and has waited up to a second for the
	// others. The next process may then start.
	{"GET", "/startupz", httpaccess.Public, getStatus("started")},
	{"GET", "/readyz", httpaccess.Public, (*Server).getReady}, // the reason needs the capability view
	{"GET", "/v1/openapi.yaml", httpaccess.Public, (*Server).getOpenAPI},

	// Clients find nodes with these routes.
	{"GET", "/v1/partitions", httpaccess.Identified, (*Server).getPartitions},
	{"GET", "/v1/partitions/{id}", httpaccess.Identified, (*Server).getPartition},
	{"GET", "/v1/nodes", httpaccess.Identified, (*Server).getNodes},
	{"GET", "/v1/cluster", httpaccess.Identified, (*Server).getCluster},
	{"GET", "/v1/locate/*", httpaccess.Identified, (*Server).getLocation},

	{"GET", "/metrics", canView, (*Server).getMetrics},
	{"GET", "/v1/overrides", canView, (*Server).getOverrides},
	{"GET", "/v1/owners", canView, (*Server).getOwners},
	{"GET", "/v1/plan", canView, (*Server).getPlan},
	{"GET", "/v1/moves", canView, (*Server).getMoves},
	{"GET", "/v1/recover-map", canView, (*Server).getRecoverMap},

	{"POST", "/v1/nodes/{id}/drain", canOperate, postAction(protocol.ActionDrain)},
	{"POST", "/v1/nodes/{id}/undrain", canOperate, postAction(protocol.ActionUndrain)},
	{"POST", "/v1/nodes/{id}/weight", canOperate, postAction(protocol.ActionWeight)},
	{"POST", "/v1/rebalance", canOperate, (*Server).postRebalance},
	{"POST", "/v1/moves/cancel", canOperate, (*Server).postCancelMoves},

	{"POST", "/v1/nodes/{id}/remove", canAdmin, postAction(protocol.ActionRemove)},
	{"POST", "/v1/nodes/{id}/accept-start", canAdmin, postAction(protocol.ActionAcceptStart)},
	{"POST", "/v1/coordinators/{id}/add", canAdmin, postAction(protocol.ActionAddCoordinator)},
	{"POST", "/v1/coordinators/{id}/remove", canAdmin, postAction(protocol.ActionRemoveCoordinator)},
	{"POST", "/v1/new-lineage", canAdmin, postAction(protocol.ActionNewLineage)},
	{"POST", "/v1/recover", canAdmin, postRecover(false)},
	{"POST", "/v1/unsafe-recover", canAdmin, postRecover(true)},
	{"POST", "/v1/recover-map", canAdmin, (*Server).postRecoverMap},
	{"GET", httpprofile.Route, canAdmin, (*Server).getProfile},

	{"GET", "/v1/users", canAdmin, getAccess("users", usersOf)},
	{"POST", "/v1/users/{id}", canAdmin, postAccess(setUser)},
	{"POST", "/v1/users/{id}/delete", canAdmin, postAccess(deleteUser)},
	{"GET", "/v1/tokens", canAdmin, getAccess("tokens", tokensOf)},
	{"POST", "/v1/tokens", canAdmin, (*Server).postToken},
	{"POST", "/v1/tokens/{id}/revoke", canAdmin, postAccess(revokeToken)},
	{"GET", "/v1/roles", canAdmin, getAccess("roles", rolesOf)},
	{"POST", "/v1/roles/{id}", canAdmin, postAccess(setRole)},
	{"POST", "/v1/roles/{id}/delete", canAdmin, postAccess(deleteRole)},
	{"GET", "/v1/certificates", canAdmin, getAccess("revoked", revocationsOf)},
	{"POST", "/v1/certificates/revoke", canAdmin, postAccess(revokeCertificate)},
	{"POST", "/v1/certificates/accept", canAdmin, postAccess(acceptCertificate)},
}

// NewAuthorizer returns the judge of these rights, or nil if authorization is off.
func NewAuthorizer(settings httpaccess.Settings, certificates *certs.Store, log *slog.Logger, m *metrics.Set) (*httpaccess.Authorizer, error) {
	rights := map[httpaccess.Endpoint]httpaccess.Right{}
	for _, r := range routes {
		rights[httpaccess.Endpoint{Method: r.method, Pattern: r.pattern}] = r.right
	}
	return httpaccess.New(settings, httpaccess.Server{
		Rights: rights, Certificates: certificates, Logger: log, OnRefused: func(code string) { m.Refused.WithLabelValues(code).Inc() },
		Refuse: writeRefusal, OnAuditError: m.AuditErrors.WithLabelValues().Inc,
	})
}
