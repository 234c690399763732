package gateway

import (
	"net/http"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/ops/console"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// otherPaths returns the handler for paths without a route, which belong to the console or to the coordinators.
func (g *Gateway) otherPaths(client *httprelay.Client) http.HandlerFunc {
	handler := console.Handler(func(w http.ResponseWriter, _ *http.Request) { routeNotFound.write(w) })
	if client == nil {
		return handler
	}

	relay := &httprelay.Relay{
		Client:      client,
		Authorizer:  g.authorizer,
		Paths:       httprelay.CoordinatorPaths,
		Receivers:   g.coordinators,
		Logger:      g.log,
		MaxRequests: httprelay.MaxCommands,
	}
	return relay.Handler(handler)
}

// coordinators returns the leader, then the other connected coordinators, then the rest.
func (g *Gateway) coordinators() []httprelay.Server {
	_, all := g.backend.Coordinators()
	byState := map[mapjson.CoordinatorState][]httprelay.Server{}
	for _, c := range all {
		server := httprelay.Server{Role: certs.Coordinator, ID: c.ID, Addr: c.HTTPAddr}
		byState[c.State] = append(byState[c.State], server)
	}
	return slices.Concat(
		byState[mapjson.CoordinatorLeader],
		byState[mapjson.CoordinatorFollower],
		byState[mapjson.CoordinatorUnreachable],
	)
}
