package admin

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// maxTokenTTL is the longest lifetime of a token that expires.
const maxTokenTTL = 10 * 366 * 24 * time.Hour

// addRBACRoutes adds the routes for users, tokens, roles and revoked certificates.
func (s *Server) addRBACRoutes(r httpaccess.Routes) {
	r.Add("GET /v1/users", httpaccess.CanAdmin, s.getPolicy(func(p *access.Policy) any { return map[string]any{"users": append([]access.User{}, p.Users...)} }))
	r.Add("GET /v1/tokens", httpaccess.CanAdmin, s.getPolicy(func(p *access.Policy) any { return map[string]any{"tokens": tokensJSON(p.Tokens)} }))
	r.Add("GET /v1/roles", httpaccess.CanAdmin, s.getPolicy(func(p *access.Policy) any {
		return map[string]any{"roles": slices.Concat(access.BuiltInRoles(), p.Roles)}
	}))
	r.Add("GET /v1/certificates", httpaccess.CanAdmin, s.getPolicy(func(p *access.Policy) any {
		return map[string]any{"revoked": revocationsOf(p)}
	}))
	commands := r.WithInput(commandInput)
	commands.Add("POST /v1/users/{id}", httpaccess.CanAdmin, postPolicy(s, func(id string, body struct {
		Role string `json:"role"`
	}) access.Change {
		return access.SetUser{User: access.User{Name: id, Role: body.Role}}
	}))
	commands.Add("POST /v1/users/{id}/delete", httpaccess.CanAdmin, postPolicy(s, func(id string, _ struct{}) access.Change { return access.DeleteUser{Name: id} }))
	commands.Add("POST /v1/tokens", httpaccess.CanAdmin, post(s, tokenCommand))
	commands.Add("POST /v1/tokens/{id}/revoke", httpaccess.CanAdmin, postPolicy(s, func(id string, _ struct{}) access.Change { return access.RevokeToken{ID: access.TokenID(id)} }))
	commands.Add("POST /v1/roles/{id}", httpaccess.CanAdmin, postPolicy(s, func(id string, body struct {
		Capability access.Capability `json:"capability"`
		Grants     []access.Grant    `json:"grants"`
	}) access.Change {
		return access.SetRole{Role: access.Role{Name: id, Capability: body.Capability, Grants: body.Grants}}
	}))
	commands.Add("POST /v1/roles/{id}/delete", httpaccess.CanAdmin, postPolicy(s, func(id string, body struct {
		Force bool `json:"force"`
	}) access.Change {
		return access.DeleteRole{Name: id, Force: body.Force}
	}))
	type certificate struct {
		Subject access.CertificateSubject `json:"subject"`
	}
	commands.Add("POST /v1/certificates/revoke", httpaccess.CanAdmin, postPolicy(s, func(_ string, body certificate) access.Change {
		return access.RevokeCertificate{Revocation: access.Revocation{Subject: string(body.Subject)}}
	}))
	commands.Add("POST /v1/certificates/unrevoke", httpaccess.CanAdmin, postPolicy(s, func(_ string, body certificate) access.Change {
		return access.UnrevokeCertificate{Subject: string(body.Subject)}
	}))
}

// Revocation is a revocation in the response to GET /v1/certificates.
type Revocation struct {
	Subject   access.CertificateSubject `json:"subject"`
	RevokedAt access.Time               `json:"revoked_at,omitzero"`
}

func revocationsOf(p *access.Policy) []Revocation {
	out := make([]Revocation, len(p.Revocations))
	for i, r := range p.Revocations {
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

// getPolicy responds with a part of the RBAC policy.
func (s *Server) getPolicy(part func(*access.Policy) any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		p := s.FSM.RBACPolicy()
		if p == nil {
			problem(w, http.StatusServiceUnavailable, "unavailable", "the cluster is not created yet")
			return
		}
		writeJSON(w, part(p))
	}
}

// postPolicy is like post, for a change of the RBAC policy. The path may name the subject of the change.
func postPolicy[Body any](s *Server, change func(id string, body Body) access.Change) http.HandlerFunc {
	return post(s, func(operation, id string, body Body) (protocol.Message, error) {
		return protocol.ChangeRBACPolicyRequest{Operation: operation, Change: change(id, body)}, nil
	})
}

// tokenCommand adds a token. The caller has generated its secret, and sends only the hash.
func tokenCommand(operation, _ string, body struct {
	ID     string      `json:"id"`
	Secret access.Hash `json:"secret_sha256"`
	Role   string      `json:"role"`
	TTL    string      `json:"ttl"`
}) (_ protocol.Message, err error) {
	if body.Secret == (access.Hash{}) {
		return nil, errors.New("secret_sha256 is missing: want the SHA-256 of a random secret, in hexadecimal")
	}
	m := protocol.ChangeRBACPolicyRequest{Operation: operation, Change: access.CreateToken{Token: access.Token{ID: body.ID, Role: body.Role, Secret: body.Secret}}}
	if body.TTL != "" {
		if m.TTL, err = httpguard.ParseDuration(body.TTL); err != nil || m.TTL < time.Second || m.TTL > maxTokenTTL {
			return nil, fmt.Errorf("ttl %q: want a duration from 1s to %dd, for example 720h or 30d; days must be whole",
				body.TTL, maxTokenTTL/(24*time.Hour))
		}
	}
	return m, nil
}
