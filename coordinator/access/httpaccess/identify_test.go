package httpaccess

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// withToken returns a client at the address of testServer.do.
func withToken(token string) Client {
	return Client{Addr: "192.0.2.1:5", Protocol: "redis", Token: token, HasToken: true}
}

func TestOpen(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	admin := &certs.Peer{Subject: "client/admin", Serial: "3f9a", ExpiresAt: time.Now().Add(time.Hour)}
	for _, test := range []struct {
		client Client
		name   string
		err    error
	}{
		{Client{}, "", ErrNoCredential},
		{withToken(""), "", access.ErrBadToken},
		{withToken(s.token), "token/aeaaaaaa", nil},
		{Client{Certificate: admin}, "client/admin", nil},
		{Client{Certificate: admin, Token: s.token, HasToken: true}, "token/aeaaaaaa", nil},
		{Client{Certificate: admin, Token: s.token + "x", HasToken: true}, "", access.ErrBadToken},
	} {
		if got, err := s.Open(t.Context(), test.client); !errors.Is(err, test.err) || got.Name() != test.name {
			t.Errorf("%+v: got %q, %v, want %q, %v", test.client, got.Name(), err, test.name, test.err)
		}
	}

	session, _ := s.Open(t.Context(), withToken(s.token))
	session.SetCommand("get")
	if session.CheckKey(access.Read, "a/1") != nil || session.CheckKey(access.Read, "b") == nil {
		t.Error("the session lacks the permissions of its role, or has others")
	}

	const want = `"caller":"token/aeaaaaaa","addr":"192.0.2.1","protocol":"redis","command":"get"`
	log := s.audited(t)
	if n := strings.Count(log, "\n"); n != 4 {
		t.Errorf("got %d lines in the audit log, want 4 denials: %s", n, log)
	}
	if !strings.Contains(log, want) {
		t.Errorf("got the audit log %s, want %s in it", log, want)
	}
	if strings.Contains(log, s.token[12:]) {
		t.Errorf("the audit log has the secret: %s", log)
	}

	if got, err := (*Authorizer)(nil).Open(t.Context(), Client{}); got != nil || err != nil {
		t.Errorf("without authorization: got %v, %v, want nil, nil", got, err)
	}
}

// An address gains no further guesses by a change of the protocol.
func TestWrongTokensOfAllProtocolsCountTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		began := time.Now()
		for range freeFailures / 2 {
			s.do("GET", "/view", "Bearer wrong")
			_, _ = s.Open(t.Context(), withToken("wrong"))
		}
		for _, c := range []Client{withToken("wrong"), withToken(s.token), {Addr: "192.0.2.1:5"}} {
			_, _ = s.Open(t.Context(), c)
		}
		if got := time.Since(began); got != failureDelay {
			t.Errorf("got a delay of %v, want %v for the last wrong token alone", got, failureDelay)
		}
	})
}

func TestSessionHasNoPermissionsAfterFailedRenew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{PolicyTimeout: time.Minute}, 0)
		s.ConfirmPolicy(time.Now())
		session, err := s.Open(t.Context(), withToken(s.token))
		if err != nil {
			t.Fatal(err)
		}
		check := func(when string, want bool) {
			t.Helper()
			if err := session.Renew(); (err == nil) != want {
				t.Errorf("%s: Renew() = %v, want success: %v", when, err, want)
			}
			if got := session.MayRead("a/1"); got != want {
				t.Errorf("%s: MayRead(a/1) = %v, want %v", when, got, want)
			}
			if got := session.MayView(); got != want {
				t.Errorf("%s: MayView() = %v, want %v", when, got, want)
			}
		}

		<-time.After(2 * time.Minute)
		check("with an old policy", false)

		s.ConfirmPolicy(time.Now())
		check("with a confirmed policy", true)

		s.change(t, access.RevokeToken{ID: "aeaaaaaa"})
		check("after the revocation", false)
		check("at the next command", false)
	})
}
