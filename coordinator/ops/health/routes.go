package health

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// EventParameters are the query parameters that mapjson.ParseEventFilter reads.
var EventParameters = []string{"after", "limit", "node", "partition", "kind"}

// AddRoutes adds the routes that describe the whole cluster.
func (g *Gatherer) AddRoutes(r httpaccess.Routes) {
	r.WithParameters("fresh").Add("GET /v1/status", httpaccess.CanView, g.getStatus)
	r.Add("GET /v1/traffic", httpaccess.CanView, g.mergingHandler("traffic", g.trafficResponse))
	r.Add("GET /v1/load", httpaccess.CanView, g.mergingHandler("load", loadResponse))
	r.Add("GET /v1/hot-keys", httpaccess.CanView, g.mergingHandler("hot-keys", g.hotKeysResponse))

	if !g.config.isCoordinator() {
		// Only nodes need this route, because a coordinator serves the events from its own state.
		r.WithParameters(EventParameters...).Add("GET /v1/events", httpaccess.CanView, g.getEvents)
	} else {
		r.WithParameters("after").Add("GET /v1/coordinator-report", httpaccess.CanView, g.getCoordinatorReport)
	}
}

func (g *Gatherer) getStatus(w http.ResponseWriter, r *http.Request) {
	maxAge := maxStatusAge
	timeout := pageTimeout
	switch r.URL.Query().Get("fresh") {
	case "", "false":
		// The caller accepts a recent status.
	case "true":
		maxAge = 0
		timeout = fullTimeout
		g.endCooldowns()
	default:
		writeBadQuery(w, "fresh: want true or false")
		return
	}

	body, err := g.status(r.Context(), maxAge, timeout, g.config.Authorizer.Session(r).MayList)
	if err != nil {
		writeUnavailable(w, err)
		return
	}
	writeBody(w, r, body)
}

// mergingHandler returns a handler that gathers a part of the nodes' reports, and responds with the result of merge.
func (g *Gatherer) mergingHandler(part string, merge func(*gatheredParts, *http.Request) any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		parts, err := g.parts(r.Context(), part)
		if err != nil {
			writeUnavailable(w, err)
			return
		}
		writeJSON(w, r, merge(parts, r))
	}
}

func (g *Gatherer) trafficResponse(parts *gatheredParts, r *http.Request) any {
	_ = g.updateEvents(r.Context()) // the older copy is used then
	now := time.Now()
	traffic := g.traffic.merge(parts, now, now.Sub(g.createdAt))
	traffic.RemovedNodes = removedNodes(parts.Map, g.events.all(), now.Add(-g.config.Clock.Offset()))
	return traffic
}

func loadResponse(parts *gatheredParts, _ *http.Request) any { return mergeLoad(parts) }

func (g *Gatherer) hotKeysResponse(parts *gatheredParts, r *http.Request) any {
	keys := mergeHotKeys(parts)
	keys.HideNames(g.config.Authorizer.Session(r).MayList)
	return keys
}

// getEvents responds from the local copy of the events, which remains available while all coordinators are down.
func (g *Gatherer) getEvents(w http.ResponseWriter, r *http.Request) {
	filter, err := mapjson.ParseEventFilter(r.URL.Query())
	if err != nil {
		writeBadQuery(w, err.Error())
		return
	}

	if err := g.updateEvents(r.Context()); err != nil {
		writeUnavailable(w, err)
		return
	}
	events := g.events.all().Filter(filter)
	writeJSON(w, r, events.HidePrefixes(g.config.Authorizer.Session(r).MayList))
}

// updateEvents adds the coordinators' new events to g.events.
func (g *Gatherer) updateEvents(ctx context.Context) error {
	local, current, err := g.pollCoordinators()
	if err != nil {
		return err
	}
	current.wait(ctx, fullTimeout)
	g.mergeCoordinatorReports(local)
	return nil
}

func (g *Gatherer) getCoordinatorReport(w http.ResponseWriter, r *http.Request) {
	filter, err := mapjson.ParseEventFilter(r.URL.Query())
	if err != nil {
		writeBadQuery(w, err.Error())
		return
	}

	report := g.config.OwnReport(filter.After)
	report.Events = report.Events.HidePrefixes(g.config.Authorizer.Session(r).MayList)
	report.PlannedMoves = g.config.PlannedMoves()
	writeJSON(w, r, report)
}

func writeBadQuery(w http.ResponseWriter, detail string) {
	httpguard.ErrorResponse{Status: http.StatusBadRequest, Code: "bad-request", Detail: detail}.Write(w)
}

// writeUnavailable responds with the reason why the server cannot describe the cluster.
func writeUnavailable(w http.ResponseWriter, err error) {
	httpguard.ErrorResponse{Status: http.StatusServiceUnavailable, Code: problemcode.Unavailable, Detail: err.Error()}.Write(w)
}

// writeJSON responds with a value and its ETag, or with 304 if the caller's copy is current.
func writeJSON(w http.ResponseWriter, r *http.Request, value any) {
	writeBody(w, r, httpguard.MarshalJSON(value))
}

// writeBody is like writeJSON for a value that is already encoded.
func writeBody(w http.ResponseWriter, r *http.Request, body []byte) {
	h := w.Header()
	etag := `"` + strconv.FormatUint(xxhash.Sum64(body), 16) + `"`
	h.Set("Cache-Control", "no-store")
	h.Set("ETag", etag)

	// A substring match also finds the ETag in a list, or after a proxy has made it weak.
	if strings.Contains(r.Header.Get("If-None-Match"), etag) {
		w.WriteHeader(http.StatusNotModified)
		return
	}

	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	// The write fails only if the client has disconnected.
	_, _ = w.Write(body) //nolint:gosec // the body is JSON, and is declared as such
}
