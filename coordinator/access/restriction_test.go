package access

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// A restricted role allows a key exactly if both roles do, for stored tokens and for subjects.
func TestRestrictedRoleIsIntersection(t *testing.T) {
	t.Parallel()
	granted := []string{"", "a", "a/", "a/b", "b/", ".", ".holdfast/db/0/", ".holdfast/db/1/", ".holdfast/db/1/a/", "a/$sub/"}
	keys := []string{"a", "a/", "a/b", "a/b/c", "a/ada/c", "b/c", ".x", ".holdfast/db/1/a/b", ".holdfast/db/1/c", ".holdfast/db/x"}
	drawRole := func(t *rapid.T) *Role {
		r := &Role{Capability: Capability(rapid.IntRange(0, int(Backup)).Draw(t, "capability"))}
		for range rapid.IntRange(0, 3).Draw(t, "grants") {
			verbs := Verbs(rapid.IntRange(1, int(AllVerbs)).Draw(t, "verbs"))
			r.Grants = append(r.Grants, Grant{rapid.SampledFrom(granted).Draw(t, "prefix"), verbs})
		}
		return r
	}
	ada, err := NewClaims(&Signer{Role: "web"}, "ada", 0, 100)
	if err != nil {
		t.Fatal(err)
	}

	rapid.Check(t, func(t *rapid.T) {
		own := drawRole(t)
		other := drawRole(t)
		restricted := own.restrictedBy(other)

		for _, claims := range []*Claims{nil, ada} {
			for _, key := range keys {
				verbsOf := func(r *Role) Verbs { return (&Caller{role: r, claims: claims}).verbsFor(key) }
				if got, want := verbsOf(&restricted), verbsOf(own)&verbsOf(other); got != want {
					t.Fatalf("key %q, subject %q: got %q, want %q", key, claims.subject(), got, want)
				}
			}
		}
		for c := View; c <= Backup; c++ {
			if got, want := restricted.Capability.includes(c), own.Capability.includes(c) && other.Capability.includes(c); got != want {
				t.Fatalf("includes %v: got %t, want %t", c, got, want)
			}
		}
	})
}

func TestRestrictedPolicyAllowsOnlyWhatBothAllow(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		change := func(p *Policy) *Policy {
			for range rapid.IntRange(0, 30).Draw(t, "changes") {
				if next, err := p.Apply(drawChange(t), p.Version+1, now); err == nil {
					p = next
				}
			}
			return p
		}
		own := change(&Policy{})
		other := change(own)

		restricted := own.RestrictedBy(other)
		if err := restricted.Validate(); err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			for _, key := range prefixes {
				if allows(restricted, name, Write, key) && !(allows(own, name, Write, key) && allows(other, name, Write, key)) {
					t.Fatalf("%s may write %q, although one of the policies denies that", name, key)
				}
			}
		}
		for _, token := range restricted.Tokens {
			if !slices.Contains(own.Tokens, token) || !slices.Contains(other.Tokens, token) {
				t.Fatalf("got token %s, which one of the policies lacks", token.ID)
			}
		}
		for _, r := range slices.Concat(own.Revocations, other.Revocations) {
			if !restricted.IsRevoked(r.Subject, "") {
				t.Fatalf("%s is no longer revoked", r.Subject)
			}
		}
	})
}

func TestRestrictedPolicyKeepsOnlyCommonKeysOfIssuers(t *testing.T) {
	t.Parallel()
	policyWith := func(keys ...PublicKey) *Policy {
		return &Policy{Roles: []Role{{Name: "web"}}, Issuers: []Issuer{{Name: "login", Audience: "hf", Role: "web", Keys: keys}}}
	}
	removed := PublicKey{ID: "1"}
	kept := PublicKey{ID: "2"}
	added := PublicKey{ID: "3"}

	if got := policyWith(removed, kept).RestrictedBy(policyWith(kept, added)).Issuers; len(got) != 1 || !slices.Equal(got[0].Keys, []PublicKey{kept}) {
		t.Errorf("got the issuers %v, want one with the key %v", got, kept)
	}
	if got := policyWith(removed).RestrictedBy(policyWith(added)).Issuers; len(got) > 0 {
		t.Errorf("got the issuers %v without a common key, want none", got)
	}
}
