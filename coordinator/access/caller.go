package access

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/partition/database"
)

// A subject, which is the name of a caller, begins with one of these prefixes.
const (
	clientPrefix       = "client/"
	nodePrefix         = "node/"
	coordinatorPrefix  = "coordinator/"
	tokenSubjectPrefix = "token/"
)

// adminUser is the client that always has the admin role, even when there is no policy or all coordinators are down.
const adminUser = "admin"

// These errors explain why authentication failed. They reveal nothing about the secrets of other callers.
var (
	ErrBadToken = errors.New("the token is unknown or revoked")
	ErrExpired  = errors.New("has expired")
	ErrRevoked  = errors.New("the certificate is revoked")
	// ErrNoPolicy means that this server has never received the RBAC policy.
	ErrNoPolicy = errors.New("this server has not received users and tokens from the coordinators yet")
)

// Identity describes the owner of a certificate.
type Identity struct {
	Name      string // a subject such as "client/ci" or "node/n1"
	Serial    string // the certificate's serial number, in lower-case hexadecimal
	ValidFrom Time   // the start of the certificate's validity, or 0 if it is unknown
	ExpiresAt Time   // the end of the certificate's validity, or Never
}

// IsServer reports whether the certificate belongs to a node or a coordinator.
func (i Identity) IsServer() bool {
	return strings.HasPrefix(i.Name, nodePrefix) || strings.HasPrefix(i.Name, coordinatorPrefix)
}

// Caller is the sender of a request, with its permissions in one version of the policy. Only DropPermissions
// modifies it.
type Caller struct {
	kind      string // tokenSubjectPrefix for a stored token, otherwise ""
	name      string // the ID of a stored token, or the subject of any other credential
	role      *Role  // nil if the caller has no permissions
	expiresAt Time

	identity Identity // set only for a certificate
	secret   Hash     // set only for a stored token
	claims   *Claims  // set only for a signed token
}

// String returns the caller's name for logs: "client/ci", "token/k3j9x2" or "subject/web/ada". It is not a secret.
func (c *Caller) String() string { return c.kind + c.name }

// Role returns the name of the caller's role, or "".
func (c *Caller) Role() string { return c.Permissions().Name }

// Permissions returns the caller's role, or the zero Role. Its grants must not be modified.
func (c *Caller) Permissions() Role {
	if c.role == nil {
		return Role{}
	}
	return *c.role
}

// Limits returns the rate limits of the caller's role.
func (c *Caller) Limits() Limits { return c.grantingRole().Limits }

// IsSubject reports whether the caller presented a signed token.
func (c *Caller) IsSubject() bool { return c.claims != nil }

// CheckNotSubject returns a *DeniedError if the caller presented a signed token, which gives access only to keys.
func (c *Caller) CheckNotSubject() error {
	if c.IsSubject() {
		return c.denied("access beyond the keys at a data node, which signed tokens never give")
	}
	return nil
}

// DropPermissions removes the caller's role. The caller keeps its credential, so Policy.Renew may give the role back.
func (c *Caller) DropPermissions() { c.role = nil }

// IsServer reports whether the caller presented the certificate of a node or a coordinator.
func (c *Caller) IsServer() bool { return c.identity.IsServer() }

// ExpiresAt returns when the caller's credential expires, or Never.
func (c *Caller) ExpiresAt() Time { return c.expiresAt }

func (c *Caller) presentedCertificate() bool { return c.kind == "" && !c.IsSubject() }

// TokenID returns the ID of the caller's stored token, or "" if the caller presented another credential.
func (c *Caller) TokenID() string {
	if c.kind != tokenSubjectPrefix {
		return ""
	}
	return c.name
}

// Identity returns the identity in the caller's certificate. It is zero if the caller presented a token.
func (c *Caller) Identity() Identity { return c.identity }

// AuthenticateToken returns the caller that a bearer token identifies. p may be nil. The error wraps ErrBadToken,
// ErrExpired or ErrNoPolicy.
func (p *Policy) AuthenticateToken(text string, now Time) (Caller, error) {
	if p == nil {
		return Caller{}, ErrNoPolicy
	}

	id, secret, ok := parseToken(text)
	if !ok {
		return Caller{}, fmt.Errorf("%w: a token begins with %s, or is a signed JWT", ErrBadToken, tokenPrefix)
	}
	return p.tokenCaller(id, sha256.Sum256([]byte(secret)), now)
}

// tokenCaller returns the caller that a token's ID and the hash of its secret identify.
func (p *Policy) tokenCaller(id string, secret Hash, now Time) (Caller, error) {
	token, found := p.Token(id)
	if !found || subtle.ConstantTimeCompare(token.Secret[:], secret[:]) != 1 {
		return Caller{}, ErrBadToken
	}
	if token.ExpiresAt != Never && now >= token.ExpiresAt {
		return Caller{}, fmt.Errorf("the token %w", ErrExpired)
	}

	role, _ := p.Role(token.Role) // Validate ensures that the role exists
	return Caller{kind: tokenSubjectPrefix, name: id, role: role, expiresAt: token.ExpiresAt, secret: secret}, nil
}

// Authenticate returns the caller that a certificate identifies, which the TLS layer must already have verified.
// p may be nil. The error wraps ErrRevoked, ErrExpired or ErrNoPolicy.
//
// Nodes and coordinators are given the viewer role, because they gather the state of the cluster from each other.
func (p *Policy) Authenticate(i Identity, now Time) (Caller, error) {
	c := Caller{name: i.Name, expiresAt: i.ExpiresAt, identity: i}
	user, isClient := strings.CutPrefix(i.Name, clientPrefix)
	isAdmin := isClient && user == adminUser

	// The order of the cases matters: the admin user needs no policy, but its certificate can expire or be revoked.
	switch {
	case i.ExpiresAt != Never && now >= i.ExpiresAt:
		return Caller{}, fmt.Errorf("the certificate %w", ErrExpired)
	case p != nil && p.IsRevoked(i.Name, i.Serial):
		return Caller{}, ErrRevoked
	case isAdmin:
		c.role = adminRole
	case p == nil:
		return Caller{}, ErrNoPolicy
	case i.IsServer():
		c.role = viewerRole
	case isClient:
		if at, found := find(p.Users, user, userName); found {
			c.role, _ = p.Role(p.Users[at].Role)
		}
	default:
		// A follower of the map is authenticated, but is given no role.
	}
	return c, nil
}

// Renew authenticates a caller of an earlier policy again, and returns it with its permissions in this policy.
// It fails with the errors of Authenticate, AuthenticateToken and AuthenticateClaims.
func (p *Policy) Renew(c *Caller, now Time) (Caller, error) {
	if c.presentedCertificate() {
		return p.Authenticate(c.identity, now)
	}
	if p == nil {
		return Caller{}, ErrNoPolicy
	}
	if c.IsSubject() {
		return p.AuthenticateClaims(c.claims, now)
	}
	return p.tokenCaller(c.name, c.secret, now)
}

// NodeSubject returns the subject by which a revocation names all certificates of a node.
func NodeSubject(id string) string { return nodePrefix + id }

// IsRevoked reports whether a certificate is revoked, by its identity or its serial number in
// lower-case hexadecimal. Either may be "".
func (p *Policy) IsRevoked(identity, serial string) bool {
	for _, subject := range [2]string{identity, serial} {
		if _, revoked := find(p.Revocations, subject, revokedSubject); revoked && subject != "" {
			return true
		}
	}
	return false
}

// DeniedError means that a caller lacks a permission. Its text names the permission.
type DeniedError struct {
	Caller  string // the result of Caller.String
	Role    string // the caller's role, or "" if there is none
	Missing string // the permission, such as `the verb write for "a/b"`
}

// Error implements error.
func (e *DeniedError) Error() string {
	if e.Role == "" {
		return fmt.Sprintf("%s has no role, but needs %s", e.Caller, e.Missing)
	}
	return fmt.Sprintf("%s needs %s; its role %s does not have it", e.Caller, e.Missing, e.Role)
}

// CheckKey returns nil if the caller is granted all the verbs for a key, and a *DeniedError otherwise. The key
// must be fully decoded, as storage sees it.
func (c *Caller) CheckKey(v Verbs, key string) error {
	if missing := v &^ c.verbsFor(key); missing != 0 {
		return c.denied(fmt.Sprintf("the verb %v for the key %.200q", missing, key))
	}
	return nil
}

// CheckPrefix returns nil if the caller is granted all the verbs for every key with a prefix, and a
// *DeniedError otherwise. The prefix applies to stored keys. Because the keys of all databases but the first are stored
// under database.Reserved, a prefix of that text, such as "" or ".", requires a grant for all databases.
func (c *Caller) CheckPrefix(v Verbs, prefix string) error {
	granted := c.verbsFor(prefix)
	scope := ""
	if strings.HasPrefix(database.Reserved, prefix) {
		granted = c.grantingRole().verbsEverywhere()
		scope = ", which includes all databases"
	}

	if missing := v &^ granted; missing != 0 {
		return c.denied(fmt.Sprintf("the verb %v for all keys with the prefix %.200q%s", missing, prefix, scope))
	}
	return nil
}

// CheckDatabase is like CheckPrefix, but the prefix applies to the names of the keys in one database.
func (c *Caller) CheckDatabase(v Verbs, db database.Number, prefix string) error {
	if missing := v &^ c.grantingRole().verbsIn(db, prefix, c.claims.subject()); missing != 0 {
		const permission = "the verb %v for all keys of database %d with the prefix %.200q"
		return c.denied(fmt.Sprintf(permission, missing, db, prefix))
	}
	return nil
}

// CheckAnyKey returns nil if the caller is granted a verb for at least one key, and a *DeniedError otherwise.
func (c *Caller) CheckAnyKey() error {
	if c.role != nil && len(c.role.Grants) > 0 {
		return nil
	}
	return c.denied("a verb for some key")
}

// verbsFor returns the verbs that the caller is granted for a stored key.
func (c *Caller) verbsFor(key string) Verbs {
	if db, name, ok := database.Split(key); ok {
		return c.grantingRole().verbsIn(db, name, c.claims.subject())
	}
	return c.grantingRole().verbsEverywhere()
}

// noRole grants nothing.
var noRole Role

// grantingRole returns the caller's role, or an empty one. It never returns nil.
func (c *Caller) grantingRole() *Role { return cmp.Or(c.role, &noRole) }

// CheckCapability returns nil if the caller's role includes the capability, and a *DeniedError otherwise.
func (c *Caller) CheckCapability(needed Capability) error {
	if needed == NoCapability || (c.role != nil && c.role.Capability.includes(needed)) {
		return nil
	}
	return c.denied("the capability " + needed.String())
}

func (c *Caller) denied(missing string) error {
	return &DeniedError{Caller: c.String(), Role: c.Role(), Missing: missing}
}
