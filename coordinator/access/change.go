package access

import (
	"fmt"
	"slices"
	"strings"
)

const (
	// keepExpiredMillis is how long an expired token stays in the policy. During that time, clients are told that the
	// token has expired, rather than that it is unknown.
	keepExpiredMillis = 24 * 3600 * 1000
	// maxSuggestedRoles limits the roles that the error for an unknown role lists.
	maxSuggestedRoles = 20
	// maxSerialDigits is the length of the longest serial number in hexadecimal. RFC 5280 allows 20 bytes.
	maxSerialDigits = 40
)

// Change is a modification of a policy. Its apply method receives a shallow copy of an immutable policy, so it must
// replace the lists rather than modify them.
type Change interface{ apply(p *Policy) error }

// SetUser assigns a role to a client, replacing any earlier role.
type SetUser struct {
	User     User
	IfAbsent bool `cluster_version:"5"` // see IsIfAbsent
}

// DeleteUser removes a client's role.
type DeleteUser struct{ Name string }

// CreateToken adds a token. It is rejected if the ID is taken.
type CreateToken struct{ Token Token }

// RevokeToken removes a token.
type RevokeToken struct{ ID string }

// SetRole adds or replaces a role.
type SetRole struct {
	Role     Role
	IfAbsent bool `cluster_version:"5"` // see IsIfAbsent
}

// DeleteRole deletes a role. If the role is assigned to users or tokens, the change is rejected unless Force is set.
// Force deletes those users and tokens too, so that a later role of the same name cannot revive their permissions.
// The same applies to an issuer.
type DeleteRole struct {
	Name  string
	Force bool
}

// RevokeCertificate revokes certificates.
type RevokeCertificate struct{ Revocation Revocation }

// UnrevokeCertificate cancels a RevokeCertificate.
type UnrevokeCertificate struct{ Subject string }

// IsIfAbsent reports whether a change may only add a user, role or issuer, and is rejected if that exists. Such a change
// requires cluster version 5.
func IsIfAbsent(c Change) bool {
	switch c := c.(type) {
	case SetUser:
		return c.IfAbsent
	case SetRole:
		return c.IfAbsent
	case SetIssuer:
		return c.IfAbsent
	}
	return false
}

func existsError(what, name string) error {
	return fmt.Errorf("%w: %s %.80q exists already, and was not replaced", ErrInvalid, what, name)
}

// Apply returns the policy that results from a change. now is the time that Admit returned on the leader.
// If the change is rejected, the error explains how to correct it.
func (p *Policy) Apply(c Change, version uint64, now Time) (*Policy, error) {
	next := *p.withoutExpired(now - keepExpiredMillis)
	next.Version = version
	next.Signature = Hash{} // the old signature does not cover the change

	if err := c.apply(&next); err != nil {
		return nil, err
	}
	if err := next.Validate(); err != nil {
		return nil, err
	}
	return &next, nil
}

// withoutExpired returns a copy of the policy without the tokens that expired before a time.
func (p *Policy) withoutExpired(before Time) *Policy {
	next := *p
	next.Tokens = without(p.Tokens, func(k *Token) bool { return k.ExpiresAt != Never && k.ExpiresAt < before })
	return &next
}

// WithRevocations returns the policy with additional revocations. If any of them is new, the result is the next
// version of the policy, without a signature. It returns p unchanged if the result would be invalid, or would exceed
// limit bytes.
func (p *Policy) WithRevocations(more []Revocation, limit int) *Policy {
	next := *p
	next.Version = p.Version + 1
	next.Signature = Hash{}
	for _, r := range more {
		if !p.IsRevoked(r.Subject, "" /* serial */) {
			next.Revocations = with(next.Revocations, r, revokedSubject)
		}
	}

	if len(next.Revocations) == len(p.Revocations) {
		return p // all of them were revoked already
	}
	if next.Validate() != nil || next.CheckSize(limit) != nil {
		return p
	}
	return &next
}

func (c SetUser) apply(p *Policy) error {
	if err := p.requireRole(c.User.Role); err != nil {
		return err
	}
	if _, exists := find(p.Users, c.User.Name, userName); exists && c.IfAbsent {
		return existsError("user", c.User.Name)
	}

	p.Users = with(p.Users, c.User, userName)
	return nil
}

func (c DeleteUser) apply(p *Policy) (err error) {
	p.Users, err = remove(p.Users, c.Name, userName, "user")
	return err
}

func (c CreateToken) apply(p *Policy) error {
	if err := p.requireRole(c.Token.Role); err != nil {
		return err
	}
	if _, taken := find(p.Tokens, c.Token.ID, tokenID); taken {
		return fmt.Errorf("%w: token %.80q exists already; use another ID", ErrInvalid, c.Token.ID)
	}

	p.Tokens = with(p.Tokens, c.Token, tokenID)
	return nil
}

func (c RevokeToken) apply(p *Policy) (err error) {
	p.Tokens, err = remove(p.Tokens, c.ID, tokenID, "token")
	return err
}

func (c SetRole) apply(p *Policy) error {
	if _, exists := p.Role(c.Role.Name); exists && c.IfAbsent {
		return existsError("role", c.Role.Name)
	}

	c.Role.Grants = slices.Clone(c.Role.Grants)
	p.Roles = with(p.Roles, c.Role, roleName)
	return nil
}

func (c DeleteRole) apply(p *Policy) (err error) {
	users := without(p.Users, func(u *User) bool { return u.Role == c.Name })
	tokens := without(p.Tokens, func(k *Token) bool { return k.Role == c.Name })
	holders := (len(p.Users) - len(users)) + (len(p.Tokens) - len(tokens))
	if holders > 0 && !c.Force {
		return fmt.Errorf("role %.80q: %w: %d; --force deletes these too", c.Name, ErrRoleInUse, holders)
	}

	issuers := without(p.Issuers, func(i *Issuer) bool { return i.Role == c.Name })
	if len(issuers) < len(p.Issuers) && !c.Force {
		return fmt.Errorf("role %.80q: %w, through an issuer; --force deletes the issuer too", c.Name, ErrRoleInUse)
	}

	p.Issuers = issuers
	p.Users = users
	p.Tokens = tokens
	p.Roles, err = remove(p.Roles, c.Name, roleName, "role")
	return err
}

func (c RevokeCertificate) apply(p *Policy) error {
	if c.Revocation.Subject == clientPrefix+adminUser {
		return fmt.Errorf("%w: %s cannot be revoked, because it is the last way in; "+
			"revoke the serial number of its certificate", ErrInvalid, c.Revocation.Subject)
	}
	if strings.HasPrefix(c.Revocation.Subject, "0") { // such a subject would match no certificate
		return fmt.Errorf("%w: serial number %.80s: leave out its leading zeros", ErrInvalid, c.Revocation.Subject)
	}

	p.Revocations = with(p.Revocations, c.Revocation, revokedSubject)
	return nil
}

func (c UnrevokeCertificate) apply(p *Policy) (err error) {
	p.Revocations, err = remove(p.Revocations, c.Subject, revokedSubject, "revoked certificate")
	return err
}

// requireRole returns an error that lists the existing roles if there is no role of this name.
func (p *Policy) requireRole(name string) error {
	if _, known := p.Role(name); known {
		return nil
	}

	var names []string
	for _, r := range slices.Concat(builtInRoles, p.Roles) {
		names = append(names, r.Name)
	}
	if len(names) > maxSuggestedRoles {
		names = append(names[:maxSuggestedRoles], "...")
	}
	return fmt.Errorf("role %.80q: %w; want one of %s", name, ErrUnknownRole, strings.Join(names, ", "))
}

// with returns a copy of a sorted list with an element added or replaced.
func with[E any](list []E, e E, nameOf func(*E) string) []E {
	i, found := find(list, nameOf(&e), nameOf)
	list = slices.Clone(list)
	if !found {
		return slices.Insert(list, i, e)
	}
	list[i] = e
	return list
}

// without returns the elements for which drop is false, or nil if none is left. It does not modify the list.
func without[E any](list []E, drop func(*E) bool) []E {
	if !slices.ContainsFunc(list, func(e E) bool { return drop(&e) }) {
		return list
	}

	var out []E
	for i := range list {
		if !drop(&list[i]) {
			out = append(out, list[i])
		}
	}
	return out
}

// remove returns the list without the element of that name. If there is no such element, it returns an error in
// which what names the kind of element.
func remove[E any](list []E, name string, nameOf func(*E) string, what string) ([]E, error) {
	if _, found := find(list, name, nameOf); !found {
		return nil, fmt.Errorf("%s %.80q: %w", what, name, ErrNotFound)
	}
	return without(list, func(e *E) bool { return nameOf(e) == name }), nil
}

// isValidSubject reports whether the text can name a certificate, or the subject of signed tokens.
func isValidSubject(subject string) bool {
	if IsSubjectName(subject) {
		return isValidSubjectName(subject)
	}

	kind, name, isIdentity := strings.Cut(subject, "/")
	if !isIdentity {
		return subject != "" && len(subject) <= maxSerialDigits && consistsOf(subject, isLowerHexDigit)
	}
	return slices.Contains([]string{"client", "node", "coordinator", "follower"}, kind) && IsValidName(name)
}
