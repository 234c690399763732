package gateway

import (
	"net/http"

	"github.com/go-chi/chi/v5"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/httpprofile"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// addRoutes adds the routes that docs/reference/http-api.md describes, each with the permission that it requires.
func (g *Gateway) addRoutes(o Options) {
	g.router = chi.NewRouter()
	routes := g.authorizer.Routes(g.router, g.otherPaths(o.HTTPClient))

	g.keyRoutes = map[string]http.HandlerFunc{}
	for method, handler := range map[string]http.HandlerFunc{
		http.MethodGet: g.get, http.MethodHead: g.get,
		http.MethodPut: g.write(request.MethodPut, replica.Put), http.MethodPatch: g.write(request.MethodPatch, replica.Touch), http.MethodDelete: g.write(request.MethodDelete, replica.Delete),
	} {
		routes.Add(method+" "+kvPrefix+"*", httpaccess.PerKey, handler)
		g.keyRoutes[method] = g.authorizer.Require(httpaccess.PerKey, handler)
	}
	routes.Add("GET /v1/kv", httpaccess.PerKey, g.list)
	routes.Add("DELETE /v1/kv", httpaccess.PerKey, g.deletePrefix)
	routes.Add("POST /v1/batch", httpaccess.PerKey, g.batch)
	routes.Add("POST /v1/txn", httpaccess.PerKey, g.transact)
	routes.Add("GET /v1/watch", httpaccess.PerKey, g.watch)
	routes.Add("POST /v1/watch", httpaccess.PerKey, g.watch)

	routes.Add("GET /v1/partitions", httpaccess.Identified, g.getPartitions) // clients find nodes with these routes
	routes.Add("GET /v1/partitions/{id}", httpaccess.Identified, g.getPartition)
	routes.Add("GET /v1/nodes", httpaccess.Identified, g.getNodes)
	routes.Add("GET /v1/cluster", httpaccess.Identified, g.getCluster)
	routes.Add("GET /v1/locate/*", httpaccess.Identified, g.getLocation)
	routes.Add("GET /v1/caller", httpaccess.Identified, g.authorizer.ServeCaller)
	routes.Add("GET /v1/report", httpaccess.CanView, g.getReport)
	routes.Add("GET /v1/rbac-policy", httpaccess.CanBackUp, func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, g.requests.RBACPolicy()) })

	routes.Add("GET /livez", httpaccess.Public, g.livez)
	routes.Add("GET /startupz", httpaccess.Public, g.startupz)
	routes.Add("GET /readyz", httpaccess.Public, g.readyz) // the reason needs the view capability
	routes.Add("GET /syncz", httpaccess.Public, g.syncz)   // the reason needs the view capability
	routes.Add("GET /v1/openapi.yaml", httpaccess.Public, getOpenAPI)
	routes.Add("GET "+httpprofile.Route, httpaccess.CanAdmin, httpprofile.Handler(g.authorizer == nil))
	routes.Add("GET "+httpprofile.SettingsRoute, httpaccess.CanAdmin, httpprofile.SettingsHandler(o.NodeConfig))
	if o.Gatherer != nil {
		routes.Add("GET /metrics", httpaccess.CanView, promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: httpguard.MaxConcurrentScrapes}).ServeHTTP)
	}
	g.status.AddRoutes(routes)
	if o.Capture != nil {
		routes.Add("POST "+capture.Path, httpaccess.CanBackUp, g.captureHandler(o.Capture))
	}
	if o.StorageAdmin != nil {
		addStorageRoutes(routes, o.StorageAdmin)
	}
}

// getOpenAPI returns the description of the HTTP interface.
func getOpenAPI(w http.ResponseWriter, _ *http.Request) { writeBody(w, yamlType, openapi.Document) }

// livez succeeds while the process serves HTTP, and is not stuck.
func (g *Gateway) livez(w http.ResponseWriter, r *http.Request) {
	if err := g.backend.Live(); err != nil {
		withReason(notReady, g.authorizer.Session(r).MayView(), err).write(w)
		return
	}
	writeText(w, "ok\n")
}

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
