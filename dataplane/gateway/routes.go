package gateway

import (
	"net/http"

	"github.com/go-chi/chi/v5"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-io/holdfast/docs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/httpprofile"
)

// registerRoutes registers the routes that docs/http-api.md describes.
func (g *Gateway) registerRoutes(o Options) {
	g.router = chi.NewRouter()
	g.router.NotFound(writeRouteNotFound)
	g.router.MethodNotAllowed(g.writeMethodNotAllowed)
	routes := g.router.With(g.authorizer.Middleware) // routeRights has the right of each route
	routes.Get("/v1/kv", g.list)
	routes.Head("/v1/kv", g.list)
	routes.Delete("/v1/kv", g.deletePrefix)
	g.keyRoutes = map[string]http.Handler{}
	for method, handler := range map[string]http.HandlerFunc{
		http.MethodGet: g.get, http.MethodHead: g.get, http.MethodPut: g.put, http.MethodPatch: g.patch, http.MethodDelete: g.delete,
	} {
		routes.Method(method, keyPattern, handler)
		g.keyRoutes[method] = g.authorizer.Middleware(handler)
	}
	routes.Post("/v1/batch", g.batch)
	routes.Post("/v1/txn", g.transact)
	routes.Get("/v1/watch", g.watch)
	routes.Head("/v1/watch", g.watch)
	routes.Post("/v1/watch", g.watch)
	for path, handler := range map[string]http.HandlerFunc{
		"/v1/partitions":      g.getPartitions,
		"/v1/partitions/{id}": g.getPartition,
		"/v1/nodes":           g.getNodes,
		"/v1/cluster":         g.getCluster,
		"/v1/locate/*":        g.getLocation,
		"/v1/openapi.yaml":    getOpenAPI,
		"/livez":              g.livez,
		"/startupz":           g.startupz,
		"/readyz":             g.readyz,
		"/syncz":              g.syncz,
		httpprofile.Route:     httpprofile.Handler(g.authorizer == nil, writeRefusal),
	} {
		routes.Get(path, handler)
		routes.Head(path, handler)
	}
	if o.StorageAdmin != nil {
		registerStorageRoutes(routes, o.StorageAdmin)
	}
	if o.Gatherer != nil {
		metrics := promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: httpguard.MaxConcurrentScrapes})
		routes.Method(http.MethodGet, "/metrics", metrics)
		routes.Method(http.MethodHead, "/metrics", metrics)
	}
}

// keyPattern is the route of all keys.
const keyPattern = kvPrefix + "*"

// getOpenAPI returns the description of the HTTP interface.
func getOpenAPI(w http.ResponseWriter, _ *http.Request) { writeBody(w, yamlType, docs.OpenAPI) }

func writeRouteNotFound(w http.ResponseWriter, _ *http.Request) { routeNotFound.write(w) }

// writeMethodNotAllowed responds with the methods that the path supports.
func (g *Gateway) writeMethodNotAllowed(w http.ResponseWriter, r *http.Request) {
	allowed := httpguard.AllowHeader(func(method string) bool {
		return g.router.Match(chi.NewRouteContext(), method, r.URL.EscapedPath())
	})
	if allowed == "" { // chi also calls this for unknown methods on unknown paths
		writeRouteNotFound(w, r)
		return
	}
	w.Header()[headerAllow] = []string{allowed}
	methodNotAllowed.with("this path does not support " + r.Method + "; use one of " + allowed).write(w)
}

// livez succeeds while the process serves HTTP.
func (g *Gateway) livez(w http.ResponseWriter, _ *http.Request) { writeText(w, "ok\n") }

// startupz succeeds when other processes may be started. The node listens only after it has
// opened its data directory, so startupz always succeeds. startupz must not depend on other processes, which
// may not have been started yet.
func (g *Gateway) startupz(w http.ResponseWriter, _ *http.Request) { writeText(w, "started\n") }

// readyz succeeds while this node should receive requests. Its text also names unreachable
// coordinators.
func (g *Gateway) readyz(w http.ResponseWriter, r *http.Request) {
	mayView := g.authorizer.Session(r).MayView()
	if err := g.backend.Ready(); err != nil {
		withReason(notReady, mayView, err).write(w)
		return
	}
	text := "ready\n"
	if !mayView {
		writeText(w, text)
		return
	}
	_, all := g.backend.Coordinators()
	for _, c := range all {
		if c.State == "unreachable" {
			text += "coordinator " + c.ID + " at " + c.PeerAddr + " cannot be reached\n"
		}
	}
	writeText(w, text)
}

// syncz succeeds while another node may be stopped, as in a rolling restart.
func (g *Gateway) syncz(w http.ResponseWriter, r *http.Request) {
	if err := g.backend.InSync(); err != nil {
		withReason(notInSync, g.authorizer.Session(r).MayView(), err).write(w)
		return
	}
	writeText(w, "in sync\n")
}

// withReason returns a problem with the text of an error, unless the caller must not see that text.
func withReason(p *problem, mayView bool, err error) *problem {
	if !mayView {
		return p
	}
	return p.with(err.Error())
}

func writeText(w http.ResponseWriter, text string) { writeBody(w, textType, []byte(text)) }
