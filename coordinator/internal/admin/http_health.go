package admin

import (
	"errors"
	"net/http"

	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// healthJSON is the response to a health check that passes.
type healthJSON struct {
	Status string `json:"status"`
}

// alwaysHealthy returns the handler of a health check that passes whenever the server can respond.
func alwaysHealthy(status string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, healthJSON{Status: status})
	}
}

// getReady serves the readiness check. The route is public, so it reveals the reason for a failure only to callers
// that may view the cluster. As on a node, serving=true also fails it while the cluster rejects its clients.
func (s *Server) getReady(w http.ResponseWriter, r *http.Request) {
	err := s.Member.Ready()
	switch r.URL.Query().Get("serving") {
	case "", "false":
	case "true":
		if err == nil && s.FSM.Map().BlocksClients() {
			err = errors.New("the cluster rejects its clients; see holdfast status")
		}
	default:
		problem(w, http.StatusBadRequest, "bad-parameter", "serving: want true or false")
		return
	}

	if err != nil {
		reason := "the coordinator is not ready"
		if s.Authorizer.Session(r).MayView() {
			reason = err.Error()
		}
		problem(w, http.StatusServiceUnavailable, problemcode.NotReady, reason)
		return
	}
	writeJSON(w, healthJSON{Status: "ready"})
}
