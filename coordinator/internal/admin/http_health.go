package admin

import (
	"net/http"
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
// that may view the cluster.
func (s *Server) getReady(w http.ResponseWriter, r *http.Request) {
	if err := s.Member.Ready(); err != nil {
		reason := "the coordinator is not ready"
		if s.Authorizer.Session(r).MayView() {
			reason = err.Error()
		}
		problem(w, http.StatusServiceUnavailable, "not-ready", reason)
		return
	}
	writeJSON(w, healthJSON{Status: "ready"})
}
