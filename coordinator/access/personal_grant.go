package access

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/partition/database"
)

// subjectVariable stands for the encoded subject of a signed token. A grant that contains it is a personal grant.
const subjectVariable = "$sub"

// cutVariable splits a prefix around $sub. A longer word, such as "$subtotal", is ordinary text.
func cutVariable(prefix string) (head, tail string, isPersonal bool) {
	head, tail, found := strings.Cut(prefix, subjectVariable)
	isLongerWord := tail != "" && (isLowerOrDigit(rune(tail[0])) || isUpper(rune(tail[0])))
	return head, tail, found && !isLongerWord
}

// IsPersonal reports whether the prefix contains $sub, and thus covers different keys for each subject.
func (g Grant) IsPersonal() bool {
	_, _, isPersonal := cutVariable(g.Prefix)
	return isPersonal
}

// covers reports whether a granted prefix covers a name. subject is "" for a caller without a signed token, to whom
// personal grants give nothing.
func covers(granted, name, subject string) bool {
	if subject == "" && !strings.HasPrefix(name, granted) {
		return false
	}

	head, tail, isPersonal := cutVariable(granted)
	if !isPersonal {
		return strings.HasPrefix(name, granted)
	}
	owner, rest := cutOwner(name, head)
	isOwn := subject != "" && owner == subject
	return isOwn && rest != "" && strings.HasPrefix(rest, tail)
}

// cutOwner returns the encoded subject that follows head in a name, and the remainder. owner is "" if there is none.
func cutOwner(name, head string) (owner, rest string) {
	name, found := strings.CutPrefix(name, head)
	if !found {
		return "", ""
	}
	rest = strings.TrimLeftFunc(name, isSubjectRune)
	return name[:len(name)-len(rest)], rest
}

// checkVariable returns an error unless the prefix contains $sub exactly once, followed by a separator. Without the
// separator, the keys of the subject "a-b" would lie inside the prefix "$sub-" of the subject "a".
func (g Grant) checkVariable() error {
	_, tail, _ := cutVariable(g.Prefix)
	if tail == "" || isSubjectRune(rune(tail[0])) || strings.Contains(tail, subjectVariable) {
		return fmt.Errorf("%w: prefix %.80q: $sub must occur once, followed by a separator such as '/', ':' or '}'",
			ErrInvalid, g.Prefix)
	}
	return nil
}

// hasMisspelledVariable reports whether the prefix contains another notation for $sub, or the empty braces that a shell
// makes of "{$sub}".
func (g Grant) hasMisspelledVariable() bool {
	return strings.Contains(g.Prefix, "{sub}") || strings.Contains(g.Prefix, "{}")
}

// UndeclaredShares returns the grants that would give all subjects of an issuer the same keys, except for those with
// a declared prefix.
func (r *Role) UndeclaredShares(declared []string) []Grant {
	return without(r.Grants, func(g *Grant) bool {
		inJSON := string([]rune(g.Prefix)) // a request can declare a byte that is not UTF-8 only as U+FFFD
		return g.IsPersonal() || g.IsVoid() || slices.Contains(declared, g.Prefix) || slices.Contains(declared, inJSON)
	})
}

// NewShare returns the first of the UndeclaredShares that allows more than held, which is the role that the subjects
// have now. Such a grant may be what a shell has left of one with $sub.
func (r *Role) NewShare(held *Role, declared []string) (_ Grant, found bool) {
	for _, g := range r.UndeclaredShares(declared) {
		if g.Verbs&^held.VerbsFor(g) != 0 {
			return g, true
		}
	}
	return Grant{}, false
}

// CheckShares returns an error if a change gives the subjects of an issuer a NewShare.
func (p *Policy) CheckShares(c Change, declared []string) error {
	var role *Role
	var heldName string
	switch c := c.(type) {
	case SetRole:
		if slices.ContainsFunc(p.Issuers, func(i Issuer) bool { return i.Role == c.Role.Name }) {
			role = &c.Role
			heldName = c.Role.Name
		}
	case SetIssuer:
		role, _ = p.Role(c.Issuer.Role)
		if old, exists := p.Issuer(c.Issuer.Name); exists {
			heldName = old.Role
		}
	}
	if role == nil || role.Capability != NoCapability { // Apply rejects such a role for an issuer, with a better reason
		return nil
	}

	held, _ := p.Role(heldName)
	if g, found := role.NewShare(cmp.Or(held, &Role{}), declared); found {
		return fmt.Errorf(`role %s would let every subject of its issuer %v all keys with the prefix %.80q; `+
			`add $sub to the grant, or list the prefix in "shared" if they are meant to share these keys`,
			role.Name, g.Verbs, g.Prefix)
	}
	return nil
}

// personalGrant is a parsed grant that has passed checkVariable.
type personalGrant struct {
	role, prefix string
	database     database.Number
	head, tail   string // the text before and after $sub, without the label of the database
}

// reaches reports whether a subject could choose its name so that g covers keys which another subject holds through
// the other grant. For example, "users/$sub/" reaches "users/eu/$sub/" for the subject "eu".
func (g *personalGrant) reaches(other *personalGrant) bool {
	haveSameOwners := g.role == other.role && g.head == other.head
	if haveSameOwners || g.database != other.database || !strings.HasPrefix(other.head, g.head) {
		return false
	}

	const anySubject = "x"
	owner, rest := cutOwner(other.head+anySubject+other.tail, g.head)
	return owner != "" && rest[0] == g.tail[0]
}

// checkPersonalGrants returns an error if a change, which resulted in p, lets one subject reach the keys of another.
func (p *Policy) checkPersonalGrants(c Change) error {
	switch c := c.(type) {
	case SetRole:
		for _, g := range c.Role.Grants {
			if !g.IsPersonal() {
				continue
			}
			if err := g.checkVariable(); err != nil {
				return err
			}
		}
		return p.checkOverlaps()
	case SetIssuer:
		return p.checkOverlaps()
	}
	return nil
}

// checkOverlaps compares the personal grants of all issuers with each other.
func (p *Policy) checkOverlaps() error {
	grants, err := p.personalGrants()
	if err != nil {
		return err
	}

	for i := range grants {
		for j := range grants {
			if a, b := &grants[i], &grants[j]; a.reaches(b) {
				return fmt.Errorf("%w: the prefix %.80q of role %s overlaps %.80q of role %s, "+
					"so one subject could reach the keys of another; begin them differently",
					ErrInvalid, a.prefix, a.role, b.prefix, b.role)
			}
		}
	}
	return nil
}

// personalGrants parses the grants of the issuers' roles. In these roles, even a longer word that begins with $sub is
// an error, because the typing mistake would make all subjects share one prefix.
func (p *Policy) personalGrants() (grants []personalGrant, _ error) {
	for i := range p.Issuers {
		role, _ := p.Role(p.Issuers[i].Role)
		for _, g := range role.Grants {
			if g.hasMisspelledVariable() {
				return nil, fmt.Errorf("%w: all subjects would share the prefix %.80q of role %s; "+
					"write $sub, and protect it from the shell with single quotes", ErrInvalid, g.Prefix, role.Name)
			}
			if !strings.Contains(g.Prefix, subjectVariable) {
				continue
			}
			if err := g.checkVariable(); err != nil {
				return nil, err
			}

			db, prefix, _ := database.CutLabel(g.Prefix)
			head, tail, _ := cutVariable(prefix)
			parsed := personalGrant{role: role.Name, prefix: g.Prefix, database: db, head: head, tail: tail}
			grants = append(grants, parsed)
		}
	}
	return grants, nil
}

// Grants returns the caller's grants with $sub replaced, omitting those that do not apply to it. It never returns nil.
func (c *Caller) Grants() []Grant {
	grants := []Grant{}
	for _, g := range c.grantingRole().Grants {
		if head, tail, isPersonal := cutVariable(g.Prefix); isPersonal {
			if !c.IsSubject() {
				continue
			}
			g.Prefix = head + c.claims.subject() + tail
		}
		grants = append(grants, g)
	}
	return grants
}
