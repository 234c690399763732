package coordinator

import (
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httpprofile"
)

var (
	canView    = httpaccess.Capability(access.View)
	canOperate = httpaccess.Capability(access.Operate)
	canAdmin   = httpaccess.Capability(access.Admin)
)

// routeRights has the right that each route requires, with authorization. A route without a row is
// refused, and a test fails.
var routeRights = map[httpaccess.Route]httpaccess.Right{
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

// newAuthorizer returns nil if authorization is off.
func (c *Coordinator) newAuthorizer() (*httpaccess.Authorizer, error) {
	return httpaccess.New(c.config.Authorization, httpaccess.Server{
		Rights: routeRights, Certificates: c.config.Certificates, Logger: c.log, OnRefused: func(code string) { c.metrics.Refused.WithLabelValues(code).Inc() },
		Refuse: writeRefusal, OnAuditError: c.metrics.AuditErrors.WithLabelValues().Inc,
	})
}
