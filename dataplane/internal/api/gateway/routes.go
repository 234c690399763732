package gateway

import (
	"net/http"
	"slices"
	"strings"

	"github.com/go-chi/chi/v5"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/httpprofile"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// addRoutes adds the routes that openapi.yaml describes, each with the permission that it requires.
func (g *Gateway) addRoutes(o Options) {
	g.router = chi.NewRouter()
	routes := g.authorizer.Routes(g.router, g.otherPaths(o.HTTPClient))
	routes = routes.WithMemory(g.limits.ResponseMemory/2, g.requests.ConnLimiter.IsCongested)

	g.addKeyRoutes(routes)

	// These routes describe the cluster. Those that clients need to find nodes are open to every identified caller.
	routes.Add("GET /v1/partitions", httpaccess.Identified, g.getPartitions)
	routes.Add("GET /v1/partitions/{id}", httpaccess.Identified, g.getPartition)
	routes.Add("GET /v1/nodes", httpaccess.Identified, g.getNodes)
	routes.Add("GET /v1/cluster", httpaccess.Identified, g.getCluster)
	routes.Add("GET /v1/locate/*", httpaccess.Identified, g.getLocation)
	routes.Add("GET /v1/caller", httpaccess.AnyCaller, g.authorizer.ServeCaller)
	routes.WithParameters("with", "from").Add("GET /v1/report", httpaccess.CanView, g.getReport)
	routes.Add("GET /v1/rbac-policy", httpaccess.CanBackUp, g.getRBACPolicy)

	// Health checks are public, but only callers with the view capability learn why one fails.
	routes.Add("GET /livez", httpaccess.Public, g.livez)
	routes.Add("GET /startupz", httpaccess.Public, g.startupz)
	routes.WithParameters("serving").Add("GET /readyz", httpaccess.Public, g.readyz)
	routes.Add("GET /syncz", httpaccess.Public, g.syncz)

	routes.Add("GET /v1/openapi.yaml", httpaccess.Public, getOpenAPI)
	routes.WithParameters(httpprofile.Parameters...).
		Add("GET "+httpprofile.Route, httpaccess.CanAdmin, httpprofile.Handler(!g.requiresAuthorization()))
	routes.Add("GET "+httpprofile.SettingsRoute, httpaccess.CanAdmin, httpprofile.SettingsHandler(o.NodeConfig))
	if o.Gatherer != nil {
		scrape := budget.Buffered(promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{}))
		routes.WithParameters("name[]").Add("GET /metrics", httpaccess.CanView, scrape)
	}
	g.status.AddRoutes(routes)

	if o.Capture != nil {
		routes.WithInput(httpguard.Input{HasBody: true}).
			Add("POST "+capture.Path, httpaccess.CanBackUp, g.captureHandler(o.Capture))
	}
	if o.StorageAdmin != nil {
		addStorageRoutes(routes, o.StorageAdmin)
	}
}

// addKeyRoutes adds the routes for keys, each with the header fields that it honours. Keep isForKeys in step with it.
func (g *Gateway) addKeyRoutes(routes httpaccess.Routes) {
	add := func(route string, method request.Method, handler http.HandlerFunc, headers ...string) http.HandlerFunc {
		input := httpguard.Input{
			ParsesQuery: true,
			Headers:     headers,
			Reject:      g.rejectInput(method),
			HasBody:     strings.HasPrefix(route, http.MethodPut) || strings.HasPrefix(route, http.MethodPost),
		}
		return routes.WithInput(input).Add(route, httpaccess.PerKey, handler)
	}
	addWrite := func(route string, method request.Method, action replica.Action, headers ...string) http.HandlerFunc {
		headers = append(headers, headerIfMatch, headerIfNoneMatch, headerIdempotencyKey)
		return add(route, method, g.write(method, action), headers...)
	}

	// Requests for a single key bypass the router, so Gateway.route needs their handlers too.
	get := add("GET /v1/kv/*", request.MethodGet, g.get, headerIfMatch, headerIfNoneMatch)
	g.keyRoutes = map[string]http.HandlerFunc{
		http.MethodGet:    get,
		http.MethodHead:   get,
		http.MethodPut:    addWrite("PUT /v1/kv/*", request.MethodPut, replica.Put, headerContentEncoding),
		http.MethodPatch:  addWrite("PATCH /v1/kv/*", request.MethodPatch, replica.Touch),
		http.MethodDelete: addWrite("DELETE /v1/kv/*", request.MethodDelete, replica.Delete),
	}

	add("GET /v1/kv", request.MethodList, g.list)
	add("DELETE /v1/kv", request.MethodDeletePrefix, g.deletePrefix)
	add("POST /v1/batch", request.MethodBatch, g.batch)
	add("POST /v1/txn", request.MethodTransaction, g.transact, headerIdempotencyKey)
	add("GET /v1/watch", request.MethodWatch, g.watch, headerLastEventID)
	add("POST /v1/watch", request.MethodWatch, g.watch, headerIdempotencyKey) // a watch is always safe to retry
}

// rejectInput returns a function that sends a rejection, and counts it like any other invalid request.
func (g *Gateway) rejectInput(m request.Method) func(http.ResponseWriter, *http.Request, *httpguard.ErrorResponse) {
	return func(w http.ResponseWriter, r *http.Request, rejection *httpguard.ErrorResponse) {
		e := g.newExchange(w, r, m)
		defer e.finish()
		e.fail(newProblem(rejection.Status, rejection.Code, rejection.Detail))
	}
}

func (g *Gateway) getRBACPolicy(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, g.requests.RBACPolicy())
}

// getOpenAPI serves the description of the HTTP interface.
func getOpenAPI(w http.ResponseWriter, _ *http.Request) { writeBody(w, yamlType, openapi.Document) }

// livez succeeds while the process serves HTTP, and is not stuck.
func (g *Gateway) livez(w http.ResponseWriter, r *http.Request) {
	if err := g.backend.Live(); err != nil {
		withReason(notReady, g.authorizer.Session(r).MayView(), err).write(w)
		return
	}
	writeText(w, "ok\n")
}

// startupz tells an orchestrator that it may start the next process, so it must not depend on other processes. It
// always succeeds, because the node listens only after it has opened its data directory.
func (g *Gateway) startupz(w http.ResponseWriter, _ *http.Request) { writeText(w, "started\n") }

// readyz succeeds while this node should receive requests. Its text also names unreachable coordinators.
//
// With serving=true, it also fails while the whole cluster rejects its clients, so that a load balancer can fail over
// to another one. That is not the default, because Kubernetes neither restarts a cluster whose pods are not ready, nor
// passes it the admin commands that would open it.
func (g *Gateway) readyz(w http.ResponseWriter, r *http.Request) {
	serving := r.URL.Query().Get("serving")
	if !slices.Contains([]string{"", "true", "false"}, serving) {
		badParameter.with("serving: want true or false").write(w)
		return
	}

	mayView := g.authorizer.Session(r).MayView()
	if err := g.backend.Ready(); err != nil {
		withReason(notReady, mayView, err).write(w)
		return
	}
	if m := g.backend.Map(); serving == "true" && m != nil && m.BlocksClients() {
		withReason(notReady, mayView, request.BlockedError(m)).write(w)
		return
	}

	text := "ready\n"
	if !mayView {
		writeText(w, text)
		return
	}

	_, all := g.backend.Coordinators()
	for _, c := range all {
		if c.State == mapjson.CoordinatorUnreachable {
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
