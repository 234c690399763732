package admin

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// maxTokenTTL is the longest lifetime of a token that expires.
const maxTokenTTL = 10 * 366 * 24 * time.Hour

// addRBACRoutes adds the routes for users, tokens, issuers, roles and revoked certificates.
func (s *Server) addRBACRoutes(r httpaccess.Routes) {
	r.Add("GET /v1/users", httpaccess.CanAdmin, s.getPolicy(listUsers))
	r.Add("GET /v1/tokens", httpaccess.CanAdmin, s.getPolicy(s.listTokens))
	r.Add("GET /v1/roles", httpaccess.CanAdmin, s.getPolicy(listRoles))
	r.Add("GET /v1/issuers", httpaccess.CanAdmin, s.getPolicy(listIssuers))
	r.Add("GET /v1/certificates", httpaccess.CanAdmin, s.getPolicy(listRevocations))

	commands := r.WithInput(commandInput)
	commands.Add("POST /v1/users/{id}", httpaccess.CanAdmin, postPolicy(s, setUser))
	commands.Add("POST /v1/users/{id}/delete", httpaccess.CanAdmin, postPolicy(s, deleteUser))
	commands.Add("POST /v1/tokens", httpaccess.CanAdmin, post(s, tokenCommand))
	commands.Add("POST /v1/tokens/{id}/revoke", httpaccess.CanAdmin, postPolicy(s, revokeToken))
	commands.Add("POST /v1/roles/{id}", httpaccess.CanAdmin, post(s, s.roleCommand))
	commands.Add("POST /v1/roles/{id}/delete", httpaccess.CanAdmin, postPolicy(s, deleteRole))
	commands.Add("POST /v1/issuers", httpaccess.CanAdmin, post(s, s.issuerCommand))
	commands.Add("POST /v1/issuers/delete", httpaccess.CanAdmin, postPolicy(s, deleteIssuer))
	commands.Add("POST /v1/certificates/revoke", httpaccess.CanAdmin, postPolicy(s, revokeCertificate))
	commands.Add("POST /v1/certificates/unrevoke", httpaccess.CanAdmin, postPolicy(s, unrevokeCertificate))
}

// getPolicy returns a handler that responds with a part of the RBAC policy.
func (s *Server) getPolicy(part func(*access.Policy) any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		p := s.FSM.RBACPolicy()
		if p == nil {
			problem(w, http.StatusServiceUnavailable, problemcode.Unavailable, "the cluster is not created yet")
			return
		}
		writeJSON(w, part(p))
	}
}

func listUsers(p *access.Policy) any {
	return adminjson.Users{Users: append([]access.User{}, p.Users...)} // an empty list must not appear as null
}

func listIssuers(p *access.Policy) any {
	return adminjson.Issuers{Issuers: append([]access.Issuer{}, p.Issuers...)}
}

func listRoles(p *access.Policy) any {
	return adminjson.Roles{Roles: slices.Concat(access.BuiltInRoles(), p.Roles)}
}

func (s *Server) listTokens(p *access.Policy) any {
	now := access.TimeOf(s.Commands.Clock.Now())
	tokens := make([]adminjson.Token, len(p.Tokens))
	for i, t := range p.Tokens {
		tokens[i] = adminjson.Token{
			ID:        t.ID,
			Role:      t.Role,
			CreatedAt: t.CreatedAt,
			ExpiresAt: t.ExpiresAt,
			Expired:   t.ExpiresAt != access.Never && now >= t.ExpiresAt,
		}
	}
	return adminjson.Tokens{Tokens: tokens}
}

func listRevocations(p *access.Policy) any {
	revoked := make([]adminjson.Revocation, len(p.Revocations))
	for i, r := range p.Revocations {
		revoked[i] = adminjson.Revocation{Subject: access.CertificateSubject(r.Subject), RevokedAt: r.RevokedAt}
	}
	return adminjson.Revocations{Revoked: revoked}
}

// postPolicy is like post, for a change of the RBAC policy. The path may name the subject of the change.
func postPolicy[Body any](s *Server, change func(id string, body Body) access.Change) http.HandlerFunc {
	return post(s, func(operation, id string, body Body) (protocol.Message, error) {
		return protocol.ChangeRBACPolicyRequest{Operation: operation, Change: change(id, body)}, nil
	})
}

func setUser(name string, body adminjson.SetUser) access.Change {
	return access.SetUser{User: access.User{Name: name, Role: body.Role}, IfAbsent: body.IfAbsent}
}

func deleteUser(name string, _ struct{}) access.Change {
	return access.DeleteUser{Name: name}
}

func deleteRole(name string, body adminjson.DeleteRole) access.Change {
	return access.DeleteRole{Name: name, Force: body.Force}
}

func revokeCertificate(_ string, body adminjson.Certificate) access.Change {
	return access.RevokeCertificate{Revocation: access.Revocation{Subject: string(body.Subject)}}
}

func unrevokeCertificate(_ string, body adminjson.Certificate) access.Change {
	return access.UnrevokeCertificate{Subject: string(body.Subject)}
}

func revokeToken(id string, _ struct{}) access.Change {
	return access.RevokeToken{ID: access.TokenID(id)}
}

func deleteIssuer(_ string, body adminjson.DeleteIssuer) access.Change {
	return access.DeleteIssuer{Name: body.Name}
}

// roleCommand sets a role.
func (s *Server) roleCommand(operation, name string, body adminjson.SetRole) (protocol.Message, error) {
	role := access.Role{Name: name, Capability: body.Capability, Grants: body.Grants, Limits: body.Limits}
	change := access.SetRole{Role: role, IfAbsent: body.IfAbsent}
	return protocol.ChangeRBACPolicyRequest{Operation: operation, Change: change}, s.checkShares(change, body.Shared)
}

// checkShares rejects a change that would let the subjects of an issuer share a new prefix that the request does not
// declare. Below cluster version 5 a client cannot declare one, because another coordinator may reject that field.
func (s *Server) checkShares(change access.Change, declared []string) error {
	p := s.FSM.RBACPolicy()
	if p == nil || s.FSM.Map().ClusterVersion < partition.ClusterVersion5 {
		return nil
	}
	return p.CheckShares(change, declared)
}

// issuerCommand sets an issuer. If the body contains no keys, the leader fetches them.
func (s *Server) issuerCommand(operation, _ string, body adminjson.SetIssuer) (protocol.Message, error) {
	issuer := access.Issuer{
		Name:     body.Name,
		Audience: body.Audience,
		Role:     body.Role,
		KeysURL:  body.KeysURL,
		KeysCA:   body.KeysCA,
	}
	if body.Keys != "" || body.KeysURL == "" {
		set, err := signedtoken.ParseKeys([]byte(body.Keys))
		if err != nil {
			return nil, fmt.Errorf("keys: %w", err)
		}
		issuer.Keys = set.Keys
		s.Commands.logSkippedKeys(issuer.Name, set.Skipped)
	}
	change := access.SetIssuer{Issuer: issuer, IfAbsent: body.IfAbsent}
	return protocol.ChangeRBACPolicyRequest{Operation: operation, Change: change}, s.checkShares(change, body.Shared)
}

// tokenCommand adds a token. The caller generates the secret and sends only its hash.
func tokenCommand(operation, _ string, body adminjson.AddToken) (protocol.Message, error) {
	if body.SecretHash == (access.Hash{}) {
		return nil, errors.New("secret_sha256 is missing: want the SHA-256 of a random secret, in hexadecimal")
	}
	token := access.Token{ID: body.ID, Role: body.Role, Secret: body.SecretHash}
	m := protocol.ChangeRBACPolicyRequest{Operation: operation, Change: access.CreateToken{Token: token}}
	if body.TTL == "" {
		return m, nil // the token never expires
	}

	ttl, err := httpguard.ParseDuration(body.TTL)
	if err != nil || ttl < time.Second || ttl > maxTokenTTL {
		return nil, fmt.Errorf("ttl %q: want a duration from 1s to %dd, for example 720h or 30d; days must be whole",
			body.TTL, maxTokenTTL/(24*time.Hour))
	}
	m.TTL = ttl
	return m, nil
}
