package httpaccess

import (
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// CallerPermissions is the response to GET /v1/caller.
type CallerPermissions struct {
	Authorization bool              `json:"authorization"` // if false, every caller may do everything
	Credential    string            `json:"credential"`    // "token", "certificate" or "none"
	Subject       string            `json:"subject"`       // "token/ID", "client/NAME", "subject/ROLE/NAME" or ""
	Role          string            `json:"role"`          // "" if the caller has no role
	Capability    access.Capability `json:"capability"`
	Grants        []access.Grant    `json:"grants"`
}

// ServeCaller tells callers who they are and what they may do. Add its route with the permission AnyCaller.
func (a *Authorizer) ServeCaller(w http.ResponseWriter, r *http.Request) {
	// Without authorization there is no session, and everything is allowed.
	out := CallerPermissions{
		Credential: "none",
		Capability: access.Admin,
		Grants:     []access.Grant{{Verbs: access.AllVerbs}},
	}
	if s := a.Session(r); s != nil {
		role := s.caller.Permissions()
		out = CallerPermissions{
			Authorization: true,
			Credential:    "certificate",
			Subject:       s.caller.String(),
			Role:          role.Name,
			Capability:    role.Capability,
			Grants:        s.caller.Grants(),
		}
		if s.hasToken {
			out.Credential = "token"
		}
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(httpguard.MarshalJSON(out)) // if the write fails, the client has disconnected
}
