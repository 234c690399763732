package access

import (
	"errors"
	"fmt"
	"testing"
)

func TestAdmissionToFullPolicy(t *testing.T) {
	t.Parallel()
	const now = 10 * keepExpiredMillis
	token := func(i int) Token { return Token{ID: fmt.Sprintf("%05d", i), Role: "viewer", ExpiresAt: now + 1} }
	tokenSize := (&Policy{Tokens: []Token{token(0)}}).size()
	create := CreateToken{token(99999)}
	revoke := RevokeCertificate{Revocation{Subject: "coordinator/c3"}}

	for name, test := range map[string]struct {
		size, expired int
		change        Change
		wantErr       error
		wantAdded     int // the change in the number of tokens
	}{
		"expired tokens stay while there is room":   {ordinaryLimit / 2, 5, create, nil, 1},
		"a token does not get the reserve":          {ordinaryLimit, 0, create, errPolicyFull, 0},
		"a revocation gets the reserve":             {ordinaryLimit, 0, revoke, nil, 0},
		"expired tokens make room for a token":      {ordinaryLimit, 5, create, nil, -4},
		"expired tokens make room for a revocation": {LegacyMaxPolicySize, 5, revoke, nil, -5},
		"expired tokens refill the reserve first":   {LegacyMaxPolicySize, 5, create, errPolicyFull, 0},
		"a policy without a reserve can shrink":     {LegacyMaxPolicySize, 5, RevokeToken{token(0).ID}, nil, -1},
	} {
		p := &Policy{}
		for i := range test.size / tokenSize {
			p.Tokens = append(p.Tokens, token(i))
		}
		for i := range test.expired {
			p.Tokens[i].ExpiresAt = now - 1
		}

		at, err := p.Admit(test.change, now, LegacyMaxPolicySize)
		if !errors.Is(err, test.wantErr) {
			t.Errorf("%s: got %v, want %v", name, err, test.wantErr)
		}
		if err != nil {
			continue
		}

		next, err := p.Apply(test.change, 1, at)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := len(next.Tokens) - len(p.Tokens); got != test.wantAdded {
			t.Errorf("%s: got %+d tokens, want %+d", name, got, test.wantAdded)
		}
	}
}
