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

// These types are the bodies of the requests that postAccess serves.
type (
	userBody struct {
		Role string `json:"role"`
	}
	roleBody struct {
		Capability access.Capability `json:"capability"`
		Grants     []access.Grant    `json:"grants"`
	}
	forceBody struct {
		Force bool `json:"force"`
	}
	certificateBody struct {
		Subject access.CertificateSubject `json:"subject"`
	}
)

func setUser(id string, body userBody) access.Change {
	return access.SetUser{User: access.User{Name: id, Role: body.Role}}
}

func deleteUser(id string, _ struct{}) access.Change { return access.DeleteUser{Name: id} }

func revokeToken(id string, _ struct{}) access.Change {
	return access.RevokeToken{ID: access.TokenID(id)}
}

func setRole(id string, body roleBody) access.Change {
	return access.SetRole{Role: access.Role{Name: id, Capability: body.Capability, Grants: body.Grants}}
}

func deleteRole(id string, body forceBody) access.Change {
	return access.DeleteRole{Name: id, Force: body.Force}
}

func revokeCertificate(_ string, body certificateBody) access.Change {
	return access.RevokeCertificate{Revocation: access.Revocation{Subject: string(body.Subject)}}
}

func acceptCertificate(_ string, body certificateBody) access.Change {
	return access.AcceptCertificate{Subject: string(body.Subject)}
}

func usersOf(t *access.Table) []access.User { return append([]access.User{}, t.Users...) }

func rolesOf(t *access.Table) []access.Role { return slices.Concat(access.BuiltInRoles(), t.Roles) }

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

func tokensOf(table *access.Table) []tokenJSON {
	out := make([]tokenJSON, len(table.Tokens))
	for i, t := range table.Tokens {
		out[i] = tokenJSON{ID: t.ID, Role: t.Role, CreatedAt: t.CreatedAt, ExpiresAt: t.ExpiresAt}
	}
	return out
}

// getAccess responds with a list of the access table, under a name.
func getAccess[T any](name string, list func(*access.Table) []T) handler {
	return func(s *Server, w http.ResponseWriter, _ *http.Request) {
		t := s.FSM.Access()
		if t == nil {
			problem(w, http.StatusServiceUnavailable, "unavailable", "the cluster is not created yet")
			return
		}
		writeJSON(w, map[string]any{name: list(t)})
	}
}

// postAccess runs a change of the access table. The path may name its subject.
func postAccess[Body any](change func(id string, body Body) access.Change) handler {
	return func(s *Server, w http.ResponseWriter, r *http.Request) {
		var body Body
		if r.ContentLength != 0 && !readBody(w, r, &body) {
			return
		}
		s.serveAccessChange(w, r, protocol.ChangeAccessRequest{Change: change(chi.URLParam(r, "id"), body)})
	}
}

// serveAccessChange refuses changes while authorization is off. The leader checks that too, but this
// coordinator may have another setting.
func (s *Server) serveAccessChange(w http.ResponseWriter, r *http.Request, m protocol.ChangeAccessRequest) {
	if s.Authorizer == nil {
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
