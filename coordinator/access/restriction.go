package access

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/partition/database"
)

// RestrictedBy returns the policy without the permissions that another policy lacks, and with that policy's
// revocations. The result keeps p's version and allows nothing that p denies, so other need not be trustworthy.
func (p *Policy) RestrictedBy(other *Policy) *Policy {
	restricted := &Policy{Version: p.Version}
	for i := range p.Roles {
		if theirs, found := other.Role(p.Roles[i].Name); found {
			restricted.Roles = append(restricted.Roles, p.Roles[i].restrictedBy(theirs))
		}
	}

	// A caller that is equal in both policies has a role that exists in both.
	restricted.Users = without(p.Users, func(u *User) bool {
		i, found := find(other.Users, u.Name, userName)
		return !found || other.Users[i] != *u
	})
	restricted.Tokens = without(p.Tokens, func(t *Token) bool {
		theirs, found := other.Token(t.ID)
		return !found || *theirs != *t
	})
	for _, issuer := range p.Issuers {
		issuer.Keys = without(issuer.Keys, func(key *PublicKey) bool {
			return !other.trusts(&Signer{Issuer: issuer.Name, Audience: issuer.Audience, Role: issuer.Role, Key: *key})
		})
		if len(issuer.Keys) > 0 {
			restricted.Issuers = append(restricted.Issuers, issuer)
		}
	}

	added := without(other.Revocations, func(r *Revocation) bool { return p.IsRevoked(r.Subject, "" /* serial */) })
	restricted.Revocations = slices.Concat(p.Revocations, added)
	slices.SortFunc(restricted.Revocations, func(a, b Revocation) int { return cmp.Compare(a.Subject, b.Subject) })
	return restricted
}

// restrictedBy returns the role with only the permissions that another role has too. It keeps r's rate limits.
func (r *Role) restrictedBy(other *Role) Role {
	restricted := *r
	switch {
	case other.Capability.includes(r.Capability):
	case r.Capability.includes(other.Capability):
		restricted.Capability = other.Capability
	default:
		restricted.Capability = NoCapability
	}
	if slices.Equal(r.Grants, other.Grants) {
		return restricted
	}

	// Where two prefixes overlap, the longer one remains, whichever role it comes from.
	restricted.Grants = nil
	for _, g := range slices.Concat(r.Grants, other.Grants) {
		g.Verbs &= r.VerbsFor(g) & other.VerbsFor(g)
		if g.Verbs != 0 && !slices.Contains(restricted.Grants, g) {
			restricted.Grants = append(restricted.Grants, g)
		}
	}
	return restricted
}

// VerbsFor returns the verbs that the role certainly gives each caller for all keys that g covers.
func (r *Role) VerbsFor(g Grant) Verbs {
	if g.coversAllDatabases() {
		return r.verbsEverywhere()
	}

	db, prefix, _ := database.CutLabel(g.Prefix)
	if head, _, isPersonal := cutVariable(prefix); isPersonal {
		prefix = head
	}
	verbs := r.verbsIn(db, prefix, "" /* subject */)
	for _, own := range r.Grants {
		if own.Prefix == g.Prefix {
			verbs |= own.Verbs
		}
	}
	return verbs
}
