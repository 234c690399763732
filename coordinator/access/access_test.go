package access

import (
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const now Time = 1_700_000_000_000

// testPolicy has the roles reader (read and list below "a/") and writer (write everywhere), the user ci
// with the role writer, and two tokens with the role reader: one that expires in a second, and one that
// does not.
func testPolicy(t testing.TB) (policy *Policy, token, expiring string) {
	t.Helper()
	first, token := NewToken(TokenRandomness{1, 24: 1})
	second, expiring := NewToken(TokenRandomness{2, 24: 2})
	first.Role = "reader"
	second.Role = "reader"
	second.ExpiresAt = now + 1000
	policy = &Policy{Version: 1}
	for _, c := range []Change{
		SetRole{Role: Role{Name: "reader", Capability: View, Grants: []Grant{{"a/", Read | List}, {"a/b/", Watch}}}},
		SetRole{Role: Role{Name: "writer", Grants: []Grant{{"", Write}}}},
		SetUser{User: User{"ci", "writer"}}, CreateToken{first}, CreateToken{second},
	} {
		policy = mustApply(t, policy, c)
	}
	return policy, token, expiring
}

func mustApply(t testing.TB, policy *Policy, c Change) *Policy {
	t.Helper()
	next, err := policy.Apply(c, policy.Version+1, now)
	if err != nil {
		t.Fatalf("%+v: %v", c, err)
	}
	return next
}

func TestTokenHasPermissionsOfItsRole(t *testing.T) {
	t.Parallel()
	policy, token, _ := testPolicy(t)
	c, err := policy.AuthenticateToken(token, now)
	if err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct {
		check   func() error
		missing string // "" if allowed
	}{
		{func() error { return c.CheckKey(Read, "a/x") }, ""},
		{func() error { return c.CheckKey(Read, "a/") }, ""},
		{func() error { return c.CheckKey(Read, "a") }, `verb read for the key "a"`},
		{func() error { return c.CheckKey(Read, "b/a/") }, "verb read"},
		{func() error { return c.CheckKey(Read|Write, "a/x") }, "verb write"},
		{func() error { return c.CheckPrefix(List, "a/") }, ""},
		{func() error { return c.CheckPrefix(List, "a/x") }, ""},
		{func() error { return c.CheckPrefix(List, "a") }, `all keys with the prefix "a"`},
		{func() error { return c.CheckPrefix(List, "") }, "verb list"},
		{func() error { return c.CheckPrefix(List|Watch, "a/b/c") }, ""}, // from two grants
		{func() error { return c.CheckPrefix(List|Watch, "a/") }, "verb watch"},
		{func() error { return c.CheckCapability(View) }, ""},
		{func() error { return c.CheckCapability(Operate) }, "capability operate"},
	} {
		err := test.check()
		denied := new(DeniedError)
		if (test.missing == "" && err != nil) || (test.missing != "" && (!errors.As(err, &denied) || !strings.Contains(err.Error(), test.missing))) {
			t.Errorf("got %v, want %q missing", err, test.missing)
		}
	}
}

func TestCredentials(t *testing.T) {
	t.Parallel()
	policy, token, expiring := testPolicy(t)
	policy = mustApply(t, policy, RevokeCertificate{Revocation{Subject: "ab12"}})
	policy = mustApply(t, policy, RevokeCertificate{Revocation{Subject: "client/old"}})

	for _, test := range []struct {
		text string
		at   Time
		want error
	}{
		{token, now, nil}, {expiring, now, nil}, {expiring, now + 1000, ErrExpired},
		{token + "x", now, ErrBadToken}, {strings.ToUpper(token), now, ErrBadToken}, {"", now, ErrBadToken}, {"hf_", now, ErrBadToken},
		{strings.Replace(token, "hf_a", "hf_b", 1), now, ErrBadToken}, {token[:11] + "_" + expiring[12:], now, ErrBadToken},
	} {
		if _, err := policy.AuthenticateToken(test.text, test.at); !errors.Is(err, test.want) {
			t.Errorf("%q: got %v, want %v", test.text, err, test.want)
		}
	}

	for _, test := range []struct {
		policy   *Policy
		identity Identity
		role     string
		want     error
	}{
		{policy, Identity{Name: "client/ci"}, "writer", nil},
		{policy, Identity{Name: "client/other"}, "", nil},
		{policy, Identity{Name: "node/ci"}, "viewer", nil},
		{policy, Identity{Name: "node/admin"}, "viewer", nil},
		{policy, Identity{Name: "client/admin", Serial: "1"}, "admin", nil},
		{policy, Identity{Name: "client/admin", Serial: "ab12"}, "", ErrRevoked},
		{policy, Identity{Name: "client/old", Serial: "2"}, "", ErrRevoked},
		{policy, Identity{Name: "client/ci", ExpiresAt: now}, "", ErrExpired},
		{nil, Identity{Name: "client/admin"}, "admin", nil},
		{nil, Identity{Name: "client/ci"}, "", ErrNoPolicy},
	} {
		c, err := test.policy.Authenticate(test.identity, now)
		if !errors.Is(err, test.want) || c.Role() != test.role {
			t.Errorf("%+v: got role %q, %v, want %q, %v", test.identity, c.Role(), err, test.role, test.want)
		}
	}

	if _, err := (*Policy)(nil).AuthenticateToken(token, now); !errors.Is(err, ErrNoPolicy) {
		t.Errorf("a token without a policy: got %v, want %v", err, ErrNoPolicy)
	}

	c, err := policy.Authenticate(Identity{Name: "client/other"}, now)
	if err != nil {
		t.Fatalf("a client without a role: %v", err)
	}
	if c.CheckKey(Read, "a") == nil {
		t.Error("a client without a role may read a key, want a denial")
	}
	if c.CheckPrefix(List, "") == nil {
		t.Error("a client without a role may list keys, want a denial")
	}
	if c.CheckCapability(View) == nil {
		t.Error("a client without a role has the capability view, want a denial")
	}
	if err := c.CheckCapability(NoCapability); err != nil {
		t.Errorf("a client without a role: got %v where no capability is required, want nil", err)
	}
}

// A caller that is known gets the permissions of a later policy, and loses them with its credential.
func TestRenew(t *testing.T) {
	t.Parallel()
	policy, token, expiring := testPolicy(t)
	caller, err := policy.AuthenticateToken(token, now)
	if err != nil {
		t.Fatal(err)
	}

	narrowed := mustApply(t, policy, SetRole{Role: Role{Name: "reader", Grants: []Grant{{"a/b/", Read}}}})
	renewed, err := narrowed.Renew(&caller, now)
	if err != nil {
		t.Fatalf("narrowed role: %v", err)
	}
	if renewed.CheckKey(Read, "a/x") == nil {
		t.Error("narrowed role: the caller may still read a/x, want a denial")
	}
	if err := renewed.CheckKey(Read, "a/b/x"); err != nil {
		t.Errorf("narrowed role: got %v, want the permission to read a/b/x", err)
	}
	if caller.CheckKey(Read, "a/x") != nil {
		t.Error("the change affected a caller of the old policy")
	}

	revoked := mustApply(t, policy, RevokeToken{caller.name})
	if _, err := revoked.Renew(&caller, now); !errors.Is(err, ErrBadToken) {
		t.Errorf("revoked token: got %v, want %v", err, ErrBadToken)
	}

	short, err := policy.AuthenticateToken(expiring, now)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := policy.Renew(&short, short.ExpiresAt()); !errors.Is(err, ErrExpired) {
		t.Errorf("expired token: got %v, want %v", err, ErrExpired)
	}

	user, err := policy.Authenticate(Identity{Name: "client/ci"}, now)
	if err != nil {
		t.Fatal(err)
	}
	if renewed, err := mustApply(t, policy, DeleteUser{"ci"}).Renew(&user, now); err != nil || renewed.Role() != "" {
		t.Errorf("deleted user: got role %q, %v, want none", renewed.Role(), err)
	}
}

func TestRejectedChanges(t *testing.T) {
	t.Parallel()
	policy, _, _ := testPolicy(t)
	taken := policy.Tokens[0]
	for _, test := range []struct {
		change Change
		want   error
		text   string
	}{
		{SetUser{User: User{"x", "typo"}}, ErrUnknownRole, "admin, backup, operator, viewer, reader, writer"},
		{CreateToken{Token{ID: "x", Role: "typo"}}, ErrUnknownRole, "typo"},
		{CreateToken{taken}, ErrInvalid, "exists already"},
		{CreateToken{Token{ID: "X", Role: "reader"}}, ErrInvalid, "lower-case"},
		{SetUser{User: User{"admin", "reader"}}, ErrInvalid, "admin"},
		{SetUser{User: User{"a/b", "reader"}}, ErrInvalid, "letters"},
		{SetRole{Role: Role{Name: "admin"}}, ErrInvalid, "built in"},
		{SetRole{Role: Role{Name: "x", Grants: []Grant{{"a", 0}}}}, ErrInvalid, "verbs"},
		{SetRole{Role: Role{Name: "x", Grants: []Grant{{strings.Repeat("k", MaxPrefixSize+1), Read}}}}, ErrInvalid, "1024"},
		{DeleteRole{Name: "reader"}, ErrRoleInUse, "2"},
		{DeleteRole{Name: "viewer"}, ErrNotFound, "viewer"},
		{DeleteRole{Name: "typo"}, ErrNotFound, "typo"},
		{RevokeToken{"nothing"}, ErrNotFound, "nothing"}, {DeleteUser{"x"}, ErrNotFound, "x"},
		{RevokeCertificate{Revocation{Subject: "client/admin"}}, ErrInvalid, "serial number"},
		{RevokeCertificate{Revocation{Subject: "AB"}}, ErrInvalid, "hexadecimal"},
		{RevokeCertificate{Revocation{Subject: "0ab"}}, ErrInvalid, "zeros"},
		{UnrevokeCertificate{"ab"}, ErrNotFound, "ab"},
	} {
		next, err := policy.Apply(test.change, 99, now)
		if !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.text) {
			t.Errorf("%+v: got %q, want an error that wraps %q and contains %q", test.change, err, test.want, test.text)
		}
		if next != nil {
			t.Errorf("%+v: got the policy %+v, want nil", test.change, next)
		}
	}
}

// A role that is deleted and made again must not give its earlier users and tokens any permissions.
func TestDeletingRoleDeletesItsUsers(t *testing.T) {
	t.Parallel()
	policy, token, _ := testPolicy(t)
	policy = mustApply(t, policy, DeleteRole{Name: "reader", Force: true})
	policy = mustApply(t, policy, SetRole{Role: Role{Name: "reader", Grants: []Grant{{"", AllVerbs}}}})
	if _, err := policy.AuthenticateToken(token, now); !errors.Is(err, ErrBadToken) {
		t.Errorf("got %v, want %v", err, ErrBadToken)
	}
	if len(policy.Users) != 1 {
		t.Errorf("got users %+v, want only the one of another role", policy.Users)
	}
}

func TestExpiredTokensAreDropped(t *testing.T) {
	t.Parallel()
	policy, _, _ := testPolicy(t)
	for at, want := range map[Time]int{now + 2000: 2, now + 1001 + keepExpiredMillis: 1} {
		next, err := policy.Apply(SetUser{User: User{"x", "reader"}}, 99, at)
		if err != nil || len(next.Tokens) != want {
			t.Errorf("%d ms later: got %+v, %v, want %d tokens", at-now, next, err, want)
		}
	}
}

func TestPolicySizeIsLimited(t *testing.T) {
	t.Parallel()
	policy := &Policy{}
	for i := range 8000 {
		k, _ := NewToken(TokenRandomness{byte(i), byte(i >> 8)})
		k.Role = "viewer"
		policy.Tokens = append(policy.Tokens, k)
	}
	slices.SortFunc(policy.Tokens, func(a, b Token) int { return strings.Compare(a.ID, b.ID) })
	if err := policy.Validate(); err != nil {
		t.Errorf("8,000 tokens: got %v", err)
	}

	policy.Tokens = append(policy.Tokens, policy.Tokens...)
	if err := policy.Validate(); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "delete some") {
		t.Errorf("16,000 tokens: got %v, want %v", err, ErrInvalid)
	}
}

// JSON has no times after the year 9999. A node with a stolen key could send them, and the signature is made of JSON.
func TestTimesAreLimited(t *testing.T) {
	t.Parallel()
	for at, want := range map[Time]error{maxTime: nil, maxTime + 1: ErrInvalid, math.MaxInt64: ErrInvalid, -1: ErrInvalid} {
		for _, policy := range []*Policy{
			{Tokens: []Token{{ID: "a", Role: "admin", CreatedAt: at}}}, {Tokens: []Token{{ID: "a", Role: "admin", ExpiresAt: at}}},
			{Revocations: []Revocation{{Subject: "node/n1", RevokedAt: at}}},
		} {
			err := policy.Validate()
			if !errors.Is(err, want) {
				t.Errorf("%+v: got %v, want %v", policy, err, want)
			}
			if err == nil && !policy.Signed(SigningKey{1}).HasSignature(SigningKey{1}) {
				t.Errorf("%+v: the signature is not valid", policy)
			}
		}
	}
}

func TestEncodeAndSignature(t *testing.T) {
	t.Parallel()
	policy, _, _ := testPolicy(t)
	policy = mustApply(t, policy, SetRole{Role: Role{Name: "binary", Grants: []Grant{{"\xff\xfe", Read}, {"", List}}}})
	key := SigningKey{7}
	policy = policy.Signed(key)

	text, err := policy.Encode()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(text)
	if err != nil || !reflect.DeepEqual(got, policy) {
		t.Fatalf("got %+v, %v\nwant %+v", got, err, policy)
	}

	if !got.HasSignature(key) || got.HasSignature(SigningKey{8}) {
		t.Error("the signature does not depend on the key alone")
	}
	got.Users[0].Role = "reader"
	if got.HasSignature(key) {
		t.Error("a changed policy still has the signature")
	}

	for _, bad := range []string{
		"", "{}{}", `{"version":1,"other":2}`,
		`{"roles":[{"name":"x","grants":[{"verbs":["read"]}]}]}`,
		`{"roles":[{"name":"x","grants":[{"prefix":"","verbs":[]}]}]}`,
		`{"users":[{"name":"x","role":"typo"}]}`, `{"tokens":[{"id":"x","role":"viewer","secret_sha256":"00"}]}`,
	} {
		if got, err := Decode([]byte(bad)); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %+v, %v, want %v", bad, got, err, ErrInvalid)
		}
	}
}

// A short hexadecimal word may be the name of a process, so it needs 0x as a serial number.
func TestCertificateSubjects(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]struct{ subject, text string }{
		"coordinator/c1": {"coordinator/c1", "coordinator/c1"}, "0xc1": {"c1", "0xc1"}, "0X00C1": {"c1", "0xc1"}, "0A:1B": {"a1b", "0xa1b"},
		"0123456789ABCDEF0": {"123456789abcdef0", "123456789abcdef0"},
	} {
		var got CertificateSubject
		if err := got.UnmarshalText([]byte(text)); err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if string(got) != want.subject {
			t.Errorf("%s: got the subject %q, want %q", text, string(got), want.subject)
		}
		if got.String() != want.text {
			t.Errorf("%s: got the text %q, want %q", text, got.String(), want.text)
		}
	}

	for text, want := range map[string]string{
		"c1": "coordinator/c1 or node/c1 for a process, or 0xc1", "123456789abcdef": "0x123456789abcdef",
		"n3": "node/n3", "0x": "ROLE/NAME", "ab/c1": "ROLE/NAME", "": "ROLE/NAME",
	} {
		var got CertificateSubject
		if err := got.UnmarshalText([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, %v, want an error with %q", text, string(got), err, want)
		}
	}
}

func TestOpenEndedPrefixes(t *testing.T) {
	t.Parallel()
	for prefix, want := range map[string]bool{
		"team1":   true,
		"Team":    true,
		"team1/":  false,
		"":        false,
		"a:":      false,
		"équipé":  true,
		"équipé:": false,
		"\xe9":    false,
	} {
		if got := (Grant{Prefix: prefix}).IsOpenEnded(); got != want {
			t.Errorf("%q: got %v, want %v", prefix, got, want)
		}
	}
}

func BenchmarkAuthenticateAndCheckKey(b *testing.B) {
	policy, token, _ := testPolicy(b)
	for b.Loop() {
		c, err := policy.AuthenticateToken(token, now)
		if err != nil || c.CheckKey(Read, "a/key") != nil {
			b.Fatal(err)
		}
	}
}

func TestKeepsPermissions(t *testing.T) {
	t.Parallel()
	start := &Policy{Version: 1}
	for _, c := range []Change{
		SetRole{Role: Role{Name: "ci", Grants: []Grant{{Prefix: "a/", Verbs: Read | Write}}}},
		SetUser{User: User{Name: "eve", Role: "ci"}},
		CreateToken{Token: Token{ID: "t1", Role: "ci", ExpiresAt: 1000}},
		RevokeCertificate{Revocation: Revocation{Subject: "client/bob"}},
	} {
		next, err := start.Apply(c, start.Version+1, 1)
		if err != nil {
			t.Fatal(err)
		}
		start = next
	}

	for _, c := range []struct {
		change Change
		now    Time
		want   bool
	}{
		{SetUser{User: User{Name: "eve", Role: "ci"}}, 1, true},
		{SetUser{User: User{Name: "dan", Role: "ci"}}, 1, true},
		{CreateToken{Token: Token{ID: "t0", Role: "admin"}}, 1, true},
		{SetRole{Role: Role{Name: "a"}}, 1, true},
		{UnrevokeCertificate{Subject: "client/bob"}, 1, true},
		{SetUser{User: User{Name: "eve", Role: "viewer"}}, 1, false},
		{DeleteUser{Name: "eve"}, 1, false},
		{RevokeToken{ID: "t1"}, 1, false},
		{SetRole{Role: Role{Name: "ci", Grants: []Grant{{Prefix: "a/", Verbs: Read}}}}, 1, false},
		{SetRole{Role: Role{Name: "ci", Capability: View, Grants: start.Roles[0].Grants}}, 1, false},
		{DeleteRole{Name: "ci", Force: true}, 1, false},
		{RevokeCertificate{Revocation: Revocation{Subject: "client/amy"}}, 1, false},
		{SetUser{User: User{Name: "dan", Role: "ci"}}, 1 << 40, false}, // an expired token is deleted
	} {
		next, err := start.Apply(c.change, start.Version+1, c.now)
		if err != nil {
			t.Fatal(err)
		}
		if got := next.KeepsPermissions(start); got != c.want {
			t.Errorf("%T %+v: got %v, want %v", c.change, c.change, got, c.want)
		}
	}
}

func TestBackupCapabilityAllowsNothingElse(t *testing.T) {
	t.Parallel()
	for other := View; other <= Admin; other++ {
		if job := (Caller{role: &Role{Capability: Backup}}); job.CheckCapability(other) == nil || job.CheckCapability(Backup) != nil {
			t.Errorf("backup includes %v, or not itself", other)
		}
		if c := (Caller{role: &Role{Capability: other}}); (c.CheckCapability(Backup) == nil) != (other == Admin) {
			t.Errorf("%v: got %v for a backup", other, c.CheckCapability(Backup))
		}
	}
}
