package access

import (
	"strings"
	"testing"
)

func issuerFor(role string) Issuer {
	return Issuer{Name: "https://" + role, Audience: "holdfast", Role: role, Keys: []PublicKey{{ID: "1", JWK: "{}"}}}
}

func roleWith(name string, prefixes ...string) SetRole {
	role := Role{Name: name}
	for _, prefix := range prefixes {
		role.Grants = append(role.Grants, Grant{Prefix: prefix, Verbs: AllVerbs})
	}
	return SetRole{Role: role}
}

// admitAll applies changes as the leader would.
func admitAll(p *Policy, changes ...Change) (*Policy, error) {
	for _, c := range changes {
		at, err := p.Admit(c, 1, MaxPolicySize)
		if err != nil {
			return nil, err
		}
		p, _ = p.Apply(c, p.Version+1, at)
	}
	return p, nil
}

func signIn(t *testing.T, p *Policy, role, subject string) *Caller {
	t.Helper()
	i := issuerFor(role)
	claims, err := NewClaims(&Signer{Issuer: i.Name, Audience: i.Audience, Role: role, Key: i.Keys[0]}, subject, 0, 100)
	if err != nil {
		t.Fatal(err)
	}
	caller, err := p.AuthenticateClaims(claims, 1)
	if err != nil {
		t.Fatal(err)
	}
	return &caller
}

// Whichever personal grants the leader admits, no choice of names lets one subject into the keys of another.
func TestSubjectsAreIsolated(t *testing.T) {
	t.Parallel()
	var prefixes []string
	for _, head := range []string{"", "a", "a/", "a/a/", "a:", "{", ".holdfast/db/0/a/", ".holdfast/db/1/"} {
		for _, tail := range []string{"", "-", "/", "/a/", ":", "}/"} {
			prefixes = append(prefixes, head+"$sub"+tail)
		}
	}
	subjects := []string{"a", "aa", "a-a", "A", "a/", "a/a", "a%2F", "a}", "$sub", "a a", "a+a", ".holdfast"}

	admitted := 0
	for i, first := range prefixes {
		for _, second := range prefixes[i:] {
			for _, changes := range [][]Change{
				{roleWith("x", first, second), SetIssuer{Issuer: issuerFor("x")}},
				{roleWith("x", first), roleWith("y", second), SetIssuer{Issuer: issuerFor("x")}, SetIssuer{Issuer: issuerFor("y")}},
			} {
				if p, err := admitAll(&Policy{}, changes...); err == nil {
					admitted++
					checkIsolation(t, p, subjects)
				}
			}
		}
	}
	if admitted < 500 {
		t.Errorf("only %d policies were admitted", admitted)
	}
}

func checkIsolation(t *testing.T, p *Policy, subjects []string) {
	t.Helper()
	var callers []*Caller
	for _, issuer := range p.Issuers {
		for _, subject := range subjects {
			callers = append(callers, signIn(t, p, issuer.Role, subject))
		}
	}

	for _, owner := range callers {
		for _, g := range owner.Grants() {
			key := strings.TrimPrefix(g.Prefix, ".holdfast/db/0/") + "a/a/"
			for _, c := range callers {
				if got, want := c.verbsFor(key) != 0, c == owner; got != want {
					t.Fatalf("%+v: access of %s to %q of %s: got %t, want %t", p.Roles, c, key, owner, got, want)
				}
			}
		}
	}
}

func TestPersonalGrantIsVoidWithoutSubject(t *testing.T) {
	t.Parallel()
	p, err := admitAll(&Policy{}, roleWith("web", "u/$sub/", "$subtotal/"), SetUser{User: User{Name: "ci", Role: "web"}})
	if err != nil {
		t.Fatal(err)
	}
	c, _ := p.Authenticate(Identity{Name: "client/ci"}, 1)
	for key, want := range map[string]bool{"u/$sub/a": false, "u//a": false, "u/ci/a": false, "$subtotal/a": true} {
		if got := c.CheckKey(Read, key) == nil; got != want {
			t.Errorf("%s: got %t, want %t", key, got, want)
		}
	}
}

func TestChangesThatConcernSubjects(t *testing.T) {
	t.Parallel()
	web := issuerFor("web")
	changed := func(change func(*Issuer)) Issuer {
		i := web
		change(&i)
		return i
	}
	revoke := func(name string) Change { return RevokeCertificate{Revocation{Subject: name}} }

	newKey := PublicKey{ID: "1", JWK: "new"}
	p, _ := admitAll(&Policy{}, roleWith("web", "u/$sub/"), roleWith("other"), SetIssuer{Issuer: web})
	ada := signIn(t, p, "web", "ada@x")

	for _, test := range []struct {
		change    Change
		rejection string
		signsOut  bool
	}{
		{change: RefreshKeys{web, []PublicKey{newKey, web.Keys[0]}}},
		{change: revoke("subject/other/ada%40x")},
		{change: revoke("subject/web/ada%40x"), signsOut: true},
		{change: revoke("subject/ada%40x"), signsOut: true},
		{change: RefreshKeys{web, []PublicKey{newKey}}, signsOut: true},
		{change: SetIssuer{Issuer: changed(func(i *Issuer) { i.Audience = "x" })}, signsOut: true},
		{change: SetIssuer{Issuer: changed(func(i *Issuer) { i.Role = "other" })}, signsOut: true},
		{change: DeleteIssuer{web.Name}, signsOut: true},
		{change: DeleteRole{Name: "web", Force: true}, signsOut: true},
		{change: DeleteRole{Name: "web"}, rejection: "through an issuer"},
		{change: revoke("subject/ada@x"), rejection: "want"},
		{change: SetRole{Role: Role{Name: "web", Capability: View}}, rejection: "cannot have the capability"},
		{change: SetIssuer{Issuer: issuerFor("admin")}, rejection: "cannot have the capability"},
		{change: SetIssuer{Issuer: changed(func(i *Issuer) { i.Name = "x" })}, rejection: "cannot share"},
		{change: SetIssuer{Issuer: changed(func(i *Issuer) { i.Audience = "" })}, rejection: "audience"},
		{change: SetIssuer{Issuer: changed(func(i *Issuer) { i.KeysURL = "http://x" })}, rejection: "https://"},
		{change: RefreshKeys{changed(func(i *Issuer) { i.Audience = "x" }), web.Keys}, rejection: "was changed"},
		{change: RefreshKeys{web, nil}, rejection: "0 keys"},
		{change: roleWith("web", "u/$subject/"), rejection: "separator"},
		{change: roleWith("web", "u/${sub}/"), rejection: "single quotes"},
		{change: roleWith("web", "u/{}/"), rejection: "single quotes"},
		{change: roleWith("other", "u/$sub"), rejection: "separator"},
		{change: roleWith("web", "u/$sub/", "u/eu/$sub/"), rejection: "overlaps"},
	} {
		next, err := admitAll(p, test.change)
		if (err == nil) != (test.rejection == "") || (err != nil && !strings.Contains(err.Error(), test.rejection)) {
			t.Errorf("%+v: got %v, want %q", test.change, err, test.rejection)
		}
		if err != nil {
			continue
		}

		if _, err := next.Renew(ada, 1); (err != nil) != test.signsOut {
			t.Errorf("after %+v: got %v, want signed out: %t", test.change, err, test.signsOut)
		}
	}
}

func TestNewRoleOfIssuerKeepsSubjectsRevoked(t *testing.T) {
	t.Parallel()
	revoke := func(name string) Change { return RevokeCertificate{Revocation{Subject: name}} }
	web := issuerFor("web")
	p, err := admitAll(&Policy{}, roleWith("web"), roleWith("next"), SetIssuer{Issuer: web},
		revoke("subject/web/eve"), revoke("subject/web2/bob"), revoke("subject/web"), SetIssuer{Issuer: web})
	if err != nil {
		t.Fatal(err)
	}

	web.Role = "next"
	if _, err := admitAll(p, SetIssuer{Issuer: web}); err == nil || !strings.Contains(err.Error(), "revoke subject/next/eve") {
		t.Errorf("got %v, want the advice to revoke eve for the new role", err)
	}
	for _, remedy := range []Change{revoke("subject/next/eve"), revoke("subject/eve"), UnrevokeCertificate{"subject/web/eve"}} {
		if _, err := admitAll(p, remedy, SetIssuer{Issuer: web}); err != nil {
			t.Errorf("after %+v: %v", remedy, err)
		}
	}
}

func TestRecreatedIssuerKeepsSubjectsRevoked(t *testing.T) {
	t.Parallel()
	revoke := func(name string) Change { return RevokeCertificate{Revocation{Subject: name}} }
	web := issuerFor("web")
	other := issuerFor("other")
	other.Name = "other"
	p, err := admitAll(&Policy{}, roleWith("web"), roleWith("next"), roleWith("other"), SetIssuer{Issuer: web},
		revoke("subject/web/eve"), revoke("subject/bob"), revoke("client/web"), SetIssuer{Issuer: other}, revoke("subject/other/ada"))
	if err != nil {
		t.Fatal(err)
	}

	moved := web
	moved.Role = "next"
	for _, deletion := range []Change{DeleteIssuer{web.Name}, DeleteRole{Name: "web", Force: true}} {
		_, err := admitAll(p, deletion, SetIssuer{Issuer: moved})
		if err == nil || !strings.Contains(err.Error(), "revoke subject/next/eve") {
			t.Errorf("after %+v: got %v, want the advice to revoke eve for the new role", deletion, err)
		}
		if _, err := admitAll(p, deletion, roleWith("web"), SetIssuer{Issuer: web}); err != nil {
			t.Errorf("after %+v, with the same role: %v", deletion, err)
		}
		for _, remedy := range []Change{revoke("subject/next/eve"), revoke("subject/eve"), UnrevokeCertificate{"subject/web/eve"}} {
			if _, err := admitAll(p, deletion, remedy, SetIssuer{Issuer: moved}); err != nil {
				t.Errorf("after %+v and %+v: %v", deletion, remedy, err)
			}
		}
	}
}

func TestRevokedSubjectIsFoundAmongOtherRevocations(t *testing.T) {
	t.Parallel()
	p := &Policy{}
	for _, name := range []string{"0f", "client/zoe", "ff", "node/n1", "subject/0", "subject/ada", "subject/web/bob", "subject/x"} {
		p.Revocations = append(p.Revocations, Revocation{Subject: name})
	}
	for subject, want := range map[string]bool{"0": true, "ada": true, "x": true, "ad": false, "web": false, "bob": false, "ff": false} {
		if got := p.isRevokedAtAllIssuers(subject); got != want {
			t.Errorf("%s: got %t, want %t", subject, got, want)
		}
	}
}

func TestRefreshedKeysFitFullPolicy(t *testing.T) {
	t.Parallel()
	web := issuerFor("web")
	p, _ := admitAll(&Policy{}, roleWith("web"), SetIssuer{Issuer: web})
	p.Issuers[0].KeysCA = strings.Repeat("x", ordinaryLimit-p.size())

	for size, want := range map[int]bool{1 << 10: true, revocationReserve: false} {
		refresh := RefreshKeys{p.Issuers[0], []PublicKey{{JWK: strings.Repeat("x", size)}}}
		if _, err := admitAll(p, refresh); (err == nil) != want {
			t.Errorf("a key of %d bytes: got %v, want success: %t", size, err, want)
		}
	}
}
