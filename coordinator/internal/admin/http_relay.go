package admin

import (
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/console"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// otherPaths returns the handler for paths that match no route. It serves the console, and relays requests that are
// meant for a data node.
func (s *Server) otherPaths(hasConsole bool) http.HandlerFunc {
	serveLocally := func(w http.ResponseWriter, r *http.Request) {
		detail := "a coordinator has no route " + r.URL.Path + "; /v1/openapi.yaml lists all routes"
		problem(w, http.StatusNotFound, problemcode.NoSuchRoute, detail)
	}
	if hasConsole {
		serveLocally = console.Handler(serveLocally)
	}

	relay := &httprelay.Relay{
		Client:     s.HTTPClient,
		Authorizer: s.Authorizer,
		Paths:      httprelay.NodePaths,
		Receivers:  s.dataNodes,
		Logger:     s.log,
	}
	relaying := relay.Handler(serveLocally)

	return func(w http.ResponseWriter, r *http.Request) {
		application := s.FSM.Map().Application // empty until the cluster is created
		switch {
		case application == "" || application == state.DataNodeApplication:
			relaying(w, r)
		case relay.Covers(r): // relaying would reveal the caller's token to another application's servers
			detail := fmt.Sprintf("only data nodes serve this request, and this cluster belongs to the application %q; "+
				"ask one of the application's own servers", application)
			problem(w, http.StatusNotFound, problemcode.NoSuchRoute, detail)
		default:
			serveLocally(w, r)
		}
	}
}

// dataNodes returns the live nodes in random order, then the others.
func (s *Server) dataNodes() []httprelay.Server {
	m := s.FSM.Map()
	health := s.Detector.Health(m)

	var live, others []httprelay.Server
	for _, i := range rand.Perm(len(m.Nodes)) {
		n := &m.Nodes[i]
		server := httprelay.Server{Role: certs.Node, ID: string(n.ID), Addr: n.HTTPAddr}
		if health[n.ID].State == liveness.Live {
			live = append(live, server)
		} else {
			others = append(others, server)
		}
	}
	return append(live, others...)
}
