package admin

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport/access"
)

// maxTokenTTL is the longest lifetime of a token that expires.
const maxTokenTTL = 10 * 365 * 24 * time.Hour

// addAccessRoutes adds the routes for users, tokens, roles and revoked certificates.
func (s *Server) addAccessRoutes(r chi.Router) {
	r.Get("/v1/users", s.getAccess(func(t *access.Table) any { return map[string]any{"users": append([]access.User{}, t.Users...)} }))
	r.Get("/v1/tokens", s.getAccess(func(t *access.Table) any { return map[string]any{"tokens": tokensJSON(t.Tokens)} }))
	r.Get("/v1/roles", s.getAccess(func(t *access.Table) any {
		return map[string]any{"roles": slices.Concat(access.BuiltInRoles(), t.Roles)}
	}))
	r.Get("/v1/certificates", s.getAccess(func(t *access.Table) any {
		return map[string]any{"revoked": revocationsOf(t)}
	}))
	r.Post("/v1/users/{id}", postAccess(s, func(id string, body struct {
		Role string `json:"role"`
	}) access.Change {
		return access.SetUser{User: access.User{Name: id, Role: body.Role}}
	}))
	r.Post("/v1/users/{id}/delete", postAccess(s, func(id string, _ struct{}) access.Change { return access.DeleteUser{Name: id} }))
	r.Post("/v1/tokens", s.postToken)
	r.Post("/v1/tokens/{id}/revoke", postAccess(s, func(id string, _ struct{}) access.Change { return access.RevokeToken{ID: access.TokenID(id)} }))
	r.Post("/v1/roles/{id}", postAccess(s, func(id string, body struct {
		Capability access.Capability `json:"capability"`
		Grants     []access.Grant    `json:"grants"`
	}) access.Change {
		return access.SetRole{Role: access.Role{Name: id, Capability: body.Capability, Grants: body.Grants}}
	}))
	r.Post("/v1/roles/{id}/delete", postAccess(s, func(id string, body struct {
		Force bool `json:"force"`
	}) access.Change {
		return access.DeleteRole{Name: id, Force: body.Force}
	}))
	type certificate struct {
		Subject access.CertificateSubject `json:"subject"`
	}
	r.Post("/v1/certificates/revoke", postAccess(s, func(_ string, body certificate) access.Change {
		return access.RevokeCertificate{Revocation: access.Revocation{Subject: string(body.Subject)}}
	}))
	r.Post("/v1/certificates/accept", postAccess(s, func(_ string, body certificate) access.Change {
		return access.AcceptCertificate{Subject: string(body.Subject)}
	}))
}

// Revocation is a revocation in the response to GET /v1/certificates.
type Revocation struct {
	Subject   access.CertificateSubject `json:"subject"`
	RevokedAt access.Time               `json:"revoked_at,omitzero"`
}

func revocationsOf(t *access.Table) []Revocation {
	out := make([]Revocation, len(t.Revocations))
	for i, r := range t.Revocations {
		out[i] = Revocation{Subject: access.CertificateSubject(r.Subject), RevokedAt: r.RevokedAt}
	}
	return out
}

// tokenJSON is a token in the response to GET /v1/tokens.
type tokenJSON struct {
	ID        string      `json:"id"`
	Role      string      `json:"role"`
	CreatedAt access.Time `json:"created_at,omitzero"`
	ExpiresAt access.Time `json:"expires_at,omitzero"`
}

func tokensJSON(tokens []access.Token) []tokenJSON {
	out := make([]tokenJSON, len(tokens))
	for i, t := range tokens {
		out[i] = tokenJSON{ID: t.ID, Role: t.Role, CreatedAt: t.CreatedAt, ExpiresAt: t.ExpiresAt}
	}
	return out
}

// getAccess responds with a part of the access table.
func (s *Server) getAccess(part func(*access.Table) any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		t := s.fsm.Access()
		if t == nil {
			problem(w, http.StatusServiceUnavailable, "unavailable", "the cluster is not created yet")
			return
		}
		writeJSON(w, part(t))
	}
}

// postAccess runs a change of the access table. The path may name its subject.
func postAccess[Body any](s *Server, change func(id string, body Body) access.Change) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var body Body
		if r.ContentLength != 0 {
			if err := decodeBody(w, r, &body); err != nil {
				problem(w, http.StatusBadRequest, "bad-request", err.Error())
				return
			}
		}
		s.serveAccessChange(w, r, protocol.ChangeAccessRequest{Change: change(chi.URLParam(r, "id"), body)})
	}
}

// serveAccessChange refuses changes while authorization is off. The leader checks that too, but this
// coordinator may have another setting.
func (s *Server) serveAccessChange(w http.ResponseWriter, r *http.Request, m protocol.ChangeAccessRequest) {
	if s.authorizer == nil {
		w.Header()[OperationHeader] = r.Header[OperationHeader] // the header tells the client that this refusal is the result
		problem(w, http.StatusConflict, "refused", errAuthorizationOff.Error())
		return
	}
	s.serveAdminCommand(w, r, func(operation string) protocol.Message {
		m.Operation = operation
		return m
	})
}

// postToken adds a token. The caller has made its secret, and sends only the hash.
func (s *Server) postToken(w http.ResponseWriter, r *http.Request) {
	var body struct {
		ID     string      `json:"id"`
		Secret access.Hash `json:"secret_sha256"`
		Role   string      `json:"role"`
		TTL    string      `json:"ttl"`
	}
	err := decodeBody(w, r, &body)
	if err == nil && body.Secret == (access.Hash{}) {
		err = errors.New("secret_sha256 is missing: want the SHA-256 of a random secret, in hexadecimal")
	}
	ttl := time.Duration(0)
	if err == nil && body.TTL != "" {
		if ttl, err = time.ParseDuration(body.TTL); err != nil || ttl < time.Second || ttl > maxTokenTTL {
			err = fmt.Errorf("ttl %q: want a duration from 1s to %v, for example 720h", body.TTL, maxTokenTTL)
		}
	}
	if err != nil {
		problem(w, http.StatusBadRequest, "bad-request", err.Error())
		return
	}
	s.serveAccessChange(w, r, protocol.ChangeAccessRequest{
		Change: access.CreateToken{Token: access.Token{ID: body.ID, Role: body.Role, Secret: body.Secret}}, TTL: ttl,
	})
}
