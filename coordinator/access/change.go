package access

import (
	"fmt"
	"slices"
	"strings"
)

// keepExpired is how long an expired token stays in the table, in milliseconds. Until then its users
// learn that the token has expired.
const keepExpired = 24 * 3600 * 1000

// Change is a change of a table: one of the types of this file.
type Change interface{ apply(t *Table) error }

// SetUser gives a client a role, or another one.
type SetUser struct{ User User }

// DeleteUser takes a client's role away.
type DeleteUser struct{ Name string }

// CreateToken adds a token. It is refused if the ID is taken.
type CreateToken struct{ Token Token }

// RevokeToken removes a token.
type RevokeToken struct{ ID string }

// SetRole adds or replaces a role.
type SetRole struct{ Role Role }

// DeleteRole deletes a role. If users or tokens have the role, the change is refused unless Force is set.
// Force deletes these users and tokens too: a later role of that name must not give them rights again.
type DeleteRole struct {
	Name  string
	Force bool
}

// RevokeCertificate ends the validity of certificates.
type RevokeCertificate struct{ Revocation Revocation }

// AcceptCertificate cancels a RevokeCertificate.
type AcceptCertificate struct{ Subject string }

// Apply returns the table after a change. now is the time of the change by the leader's clock. A
// refused change returns an error that says what would be right.
func (t *Table) Apply(c Change, version uint64, now Time) (*Table, error) {
	next := *t
	next.Version = version
	next.Signature = Hash{}
	next.Tokens = without(t.Tokens, func(k *Token) bool { return k.ExpiresAt != Never && k.ExpiresAt+keepExpired < now })
	if err := c.apply(&next); err != nil {
		return nil, err
	}
	if err := next.Validate(); err != nil {
		return nil, err
	}
	return &next, nil
}

// WithRevocations returns the table with the revocations of another one too. If this table lacks any, the
// result is the next version, without a signature. A table that would be too large stays as it is.
func (t *Table) WithRevocations(more []Revocation) *Table {
	next := *t
	next.Version = t.Version + 1
	next.Signature = Hash{}
	for _, r := range more {
		if !t.IsRevoked(r.Subject, "") {
			next.Revocations = with(next.Revocations, r, revokedSubject)
		}
	}
	if len(next.Revocations) == len(t.Revocations) || next.Validate() != nil {
		return t
	}
	return &next
}

func (c SetUser) apply(t *Table) error {
	if err := t.requireRole(c.User.Role); err != nil {
		return err
	}
	t.Users = with(t.Users, c.User, userName)
	return nil
}

func (c DeleteUser) apply(t *Table) (err error) {
	t.Users, err = remove(t.Users, c.Name, userName, "user")
	return err
}

func (c CreateToken) apply(t *Table) error {
	if err := t.requireRole(c.Token.Role); err != nil {
		return err
	}
	if _, taken := find(t.Tokens, c.Token.ID, tokenID); taken {
		return fmt.Errorf("%w: token %.80q exists already; use another ID", ErrInvalid, c.Token.ID)
	}
	t.Tokens = with(t.Tokens, c.Token, tokenID)
	return nil
}

func (c RevokeToken) apply(t *Table) (err error) {
	t.Tokens, err = remove(t.Tokens, c.ID, tokenID, "token")
	return err
}

func (c SetRole) apply(t *Table) error {
	c.Role.Grants = slices.Clone(c.Role.Grants)
	t.Roles = with(t.Roles, c.Role, roleName)
	return nil
}

func (c DeleteRole) apply(t *Table) (err error) {
	users := without(t.Users, func(u *User) bool { return u.Role == c.Name })
	tokens := without(t.Tokens, func(k *Token) bool { return k.Role == c.Name })
	if used := len(t.Users) - len(users) + len(t.Tokens) - len(tokens); used > 0 && !c.Force {
		return fmt.Errorf("role %.80q: %w: %d; force deletes these too", c.Name, ErrRoleInUse, used)
	}
	t.Users = users
	t.Tokens = tokens
	t.Roles, err = remove(t.Roles, c.Name, roleName, "role")
	return err
}

func (c RevokeCertificate) apply(t *Table) error {
	if c.Revocation.Subject == clientPrefix+adminUser {
		return fmt.Errorf("%w: %s cannot be revoked, because it is the last way in; revoke the serial number of its certificate", ErrInvalid, c.Revocation.Subject)
	}
	if strings.HasPrefix(c.Revocation.Subject, "0") { // such a subject would match no certificate
		return fmt.Errorf("%w: serial number %.80s: leave out the zeros at its beginning", ErrInvalid, c.Revocation.Subject)
	}
	t.Revocations = with(t.Revocations, c.Revocation, revokedSubject)
	return nil
}

func (c AcceptCertificate) apply(t *Table) (err error) {
	t.Revocations, err = remove(t.Revocations, c.Subject, revokedSubject, "revoked certificate")
	return err
}

func (t *Table) requireRole(name string) error {
	if _, known := t.Role(name); known {
		return nil
	}
	var names []string
	for _, r := range slices.Concat(builtInRoles, t.Roles) {
		names = append(names, r.Name)
	}
	if len(names) > 20 {
		names = append(names[:20], "...")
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

// without returns the list without some elements, and nil if none is left. The given list stays unchanged.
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

// remove returns the list without the element of that name. It returns an error if there is none.
func remove[E any](list []E, name string, nameOf func(*E) string, what string) ([]E, error) {
	if _, found := find(list, name, nameOf); !found {
		return nil, fmt.Errorf("%s %.80q: %w", what, name, ErrNotFound)
	}
	return without(list, func(e *E) bool { return nameOf(e) == name }), nil
}

// isValidSubject reports whether the text can name a certificate.
func isValidSubject(subject string) bool {
	kind, name, isIdentity := strings.Cut(subject, "/")
	if !isIdentity {
		return subject != "" && len(subject) <= 40 && !strings.ContainsFunc(subject, func(r rune) bool { return (r < '0' || r > '9') && (r < 'a' || r > 'f') })
	}
	return slices.Contains([]string{"client", "node", "coordinator", "follower"}, kind) && IsValidName(name)
}
