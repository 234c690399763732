package access

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

var (
	names    = []string{"a", "b", "c"}
	prefixes = []string{"", "a", "a/", "a/b", "b", "\xff"}
)

func drawChange(t *rapid.T) Change {
	name := func(label string) string { return rapid.SampledFrom(names).Draw(t, label) }
	role := func() string { return rapid.SampledFrom(append(names, "viewer")).Draw(t, "role") }

	switch rapid.IntRange(0, 8).Draw(t, "change") {
	case 0:
		return SetUser{User: User{name("user"), role()}}
	case 1:
		return DeleteUser{name("user")}
	case 2:
		return CreateToken{Token{ID: name("token"), Role: role(), ExpiresAt: now * Time(rapid.IntRange(0, 1).Draw(t, "expires"))}}
	case 3:
		return RevokeToken{name("token")}
	case 4:
		return DeleteRole{Name: role(), Force: rapid.Bool().Draw(t, "force")}
	case 5:
		return RevokeCertificate{Revocation{Subject: rapid.SampledFrom([]string{"client/a", "ab", "client/admin"}).Draw(t, "certificate")}}
	case 6:
		return UnrevokeCertificate{"ab"}
	default:
		r := Role{Name: name("role"), Capability: Capability(rapid.IntRange(0, int(Backup)).Draw(t, "capability"))}
		for range rapid.IntRange(0, 3).Draw(t, "grants") {
			r.Grants = append(r.Grants, Grant{rapid.SampledFrom(prefixes).Draw(t, "prefix"), Verbs(rapid.IntRange(1, int(AllVerbs)).Draw(t, "verbs"))})
		}
		return SetRole{Role: r}
	}
}

// allows decides from the definition alone whether a client may do one thing.
func allows(policy *Policy, user string, verb Verbs, key string) bool {
	for _, u := range policy.Users {
		for _, r := range policy.Roles {
			for _, g := range r.Grants {
				if u.Name == user && u.Role == r.Name && strings.HasPrefix(key, g.Prefix) && g.Verbs&verb != 0 {
					return true
				}
			}
		}
	}
	return false
}

func TestRandomChanges(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		policy := &Policy{}
		for range rapid.IntRange(1, 30).Draw(t, "number") {
			before, err := policy.Encode()
			if err != nil {
				t.Fatal(err)
			}
			next, rejection := policy.Apply(drawChange(t), policy.Version+1, now)
			if after, err := policy.Encode(); err != nil || string(after) != string(before) {
				t.Fatalf("the old policy changed from %s to %s, %v", before, after, err)
			}
			if rejection != nil {
				continue
			}

			policy = next // Apply has validated it
			text, err := policy.Encode()
			if err != nil {
				t.Fatal(err)
			}
			if got, err := Decode(text); err != nil || !reflect.DeepEqual(got, policy) {
				t.Fatalf("got %+v, %v, want %+v", got, err, policy)
			}
		}

		user := rapid.SampledFrom(names).Draw(t, "client")
		key := rapid.SampledFrom(prefixes).Draw(t, "key") + rapid.SampledFrom([]string{"", "/", "z"}).Draw(t, "rest")
		c, err := policy.Authenticate(Identity{Name: "client/" + user}, now)
		if err != nil && !errors.Is(err, ErrRevoked) {
			t.Fatal(err)
		}

		for verb := Read; err == nil && verb <= Watch; verb <<= 1 {
			want := allows(policy, user, verb, key)
			if c.CheckKey(verb, key) == nil != want || c.CheckPrefix(verb, key) == nil != want {
				t.Fatalf("%s %v %q: got allowed=%v, want %v, with %+v", user, verb, key, !want, want, policy)
			}
		}
	})
}

func FuzzAuthenticateToken(f *testing.F) {
	policy, token, expiring := testPolicy(f)
	f.Add(token)
	f.Add(expiring)
	f.Add("hf__")
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := policy.AuthenticateToken(text, now); (err == nil) != (text == token || text == expiring) {
			t.Errorf("%q: got %v", text, err)
		}
	})
}

func FuzzDecode(f *testing.F) {
	policy, _, _ := testPolicy(f)
	text, err := policy.Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Add([]byte(`{"version":1}`))

	f.Fuzz(func(t *testing.T, text []byte) {
		policy, err := Decode(text)
		if err != nil {
			return
		}

		again, err := policy.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Decode(again); err != nil || got.Validate() != nil {
			t.Errorf("%s was decoded as %+v, %v", again, got, err)
		}
	})
}
