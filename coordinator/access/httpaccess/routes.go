package httpaccess

import (
	"net/http"
	"strings"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Permission is what a route requires of its callers when authorization is on.
type Permission struct {
	isPublic   bool // callers need no credential
	needsToken bool // a client certificate does not count as a credential
	isForKeys  bool // the handler checks each key itself
	isBulk     bool // one command makes thousands of requests, so each caller is audited only once a minute
	capability access.Capability

	admitsSubjects bool // the route is open to signed tokens, so it must reveal no address of the cluster
}

// Each route requires one of these permissions.
var (
	// Public requires no credential.
	Public = Permission{isPublic: true}
	// AnyCaller requires any valid credential.
	AnyCaller = Permission{admitsSubjects: true}
	// Identified requires a certificate or a stored token.
	Identified = Permission{}
	// PerKey leaves it to the handler to check each key with the Session.
	PerKey = Permission{isForKeys: true, admitsSubjects: true}
	// HasToken requires a stored token, because the request will be relayed.
	HasToken = Permission{needsToken: true}

	// The remaining permissions require a role with the corresponding capability.
	CanView    = Permission{capability: access.View}
	CanOperate = Permission{capability: access.Operate}
	CanAdmin   = Permission{capability: access.Admin}
	CanBackUp  = Permission{capability: access.Backup, isBulk: true}
)

// Routes adds routes to a router. No route can be added without its permission.
type Routes struct {
	router            *chi.Mux
	authorizer        *Authorizer
	input             httpguard.Input
	documents         *budget.Documents // nil without WithMemory
	hasLargeResponses bool
}

// Routes prepares a router that has no routes yet. notFound responds to requests for unknown paths.
func (a *Authorizer) Routes(router *chi.Mux, notFound http.HandlerFunc) Routes {
	router.NotFound(notFound)
	router.MethodNotAllowed(func(w http.ResponseWriter, r *http.Request) {
		allowed := allowedMethods(router, r.URL.EscapedPath())
		if allowed == "" { // chi also calls this function for unknown methods on unknown paths
			notFound(w, r)
			return
		}

		w.Header().Set("Allow", allowed)
		httpguard.ErrorResponse{
			Status: http.StatusMethodNotAllowed,
			Code:   "method-not-allowed",
			Detail: "this path does not support " + r.Method + "; use one of " + allowed,
		}.Write(w)
	})
	return Routes{router: router, authorizer: a}
}

// allowedMethods returns the value of an Allow header for a path.
func allowedMethods(router *chi.Mux, path string) string {
	candidates := []string{
		http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
	}

	var methods []string
	for _, method := range candidates {
		if router.Match(chi.NewRouteContext(), method, path) {
			methods = append(methods, method)
		}
	}
	return strings.Join(methods, ", ")
}

// WithMemory returns Routes that limit the total memory of the responses to GET and backup requests to the given
// number of bytes. The routes for keys are exempt because they reserve memory themselves, and the public routes
// because their responses are short or constant.
func (r Routes) WithMemory(bytes int64, isCongested func() bool) Routes {
	r.documents = budget.NewDocuments(bytes, isCongested, ShareKeyOf)
	return r
}

// WithLargeResponses returns Routes whose responses count towards WithMemory, whatever their method.
func (r Routes) WithLargeResponses() Routes {
	r.hasLargeResponses = true
	return r
}

// WithInput returns Routes whose handlers read this input. By default a route takes only its path.
func (r Routes) WithInput(input httpguard.Input) Routes {
	r.input = input
	return r
}

// WithParameters returns Routes whose handlers read only these query parameters.
func (r Routes) WithParameters(names ...string) Routes {
	return r.WithInput(httpguard.Input{Parameters: names})
}

// Add adds a route, such as "GET /v1/partitions/{id}". A route for GET serves HEAD too. Add returns the handler
// wrapped in the checks of its permission and input.
func (r Routes) Add(route string, permission Permission, handler http.HandlerFunc) http.HandlerFunc {
	method, pattern, _ := strings.Cut(route, " ")

	mayBeLarge := method == http.MethodGet || permission.isBulk || r.hasLargeResponses
	sharesMemory := mayBeLarge && !permission.isForKeys && !permission.isPublic // see WithMemory
	if sharesMemory && r.documents != nil {
		handler = r.documents.Limit(handler)
	}

	handler = r.authorizer.Require(permission, r.input.Restrict(handler))
	r.router.Method(method, pattern, handler)
	if method == http.MethodGet {
		r.router.Head(pattern, handler)
	}
	return handler
}
