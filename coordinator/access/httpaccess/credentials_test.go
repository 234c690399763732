package httpaccess

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

const day = 24 * time.Hour

// wantUrgency checks the stage of the most urgent credential. "" means that none is in use.
func (s *testServer) wantUrgency(t *testing.T, want string) {
	t.Helper()
	got := ""
	if all := s.Credentials(); len(all) > 0 {
		got = all[0].Urgency(time.Now()).String()
	}
	if got != want {
		t.Errorf("got the stage %q, want %q", got, want)
	}
}

func TestUrgencyOfTokenFollowsItsUse(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name                   string
		lifetime, usedAt, idle time.Duration
		want                   string
	}{
		{"young", 90 * day, 71 * day, 0, "valid"},
		{"last fifth", 90 * day, 73 * day, 0, "soon"},
		{"last twentieth", 90 * day, 86 * day, 0, "imminent"},
		{"denied", 90 * day, 90 * day, 0, "expired"},
		{"daily job", 90 * day, 86 * day, day, "soon"},
		{"abandoned", 90 * day, 86 * day, 2 * day, ""},
		{"long, 31 days left", 1000 * day, 969 * day, 0, "valid"},
		{"long, 8 days left", 1000 * day, 992 * day, 0, "soon"},
		{"short, renewed in time", 30 * time.Second, 20 * time.Second, 9 * time.Second, "valid"},
		{"short, renewed at the last moment", 30 * time.Second, 29 * time.Second, time.Second, "valid"},
		{"without a TTL", 0, day, 0, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				overHTTP := newTestServer(t, Settings{}, test.lifetime)
				overRedis := newTestServer(t, Settings{}, test.lifetime)
				connection, _ := overRedis.Open(t.Context(), Client{Token: overRedis.token, HasToken: true})
				connection.Renew()

				<-time.After(test.usedAt)
				overHTTP.do("GET", "/view", "Bearer "+overHTTP.token)
				connection.Renew()
				<-time.After(test.idle)
				overHTTP.wantUrgency(t, test.want)
				overRedis.wantUrgency(t, test.want)
			})
		})
	}
}

func TestWatchUsesTokenButWrongSecretDoesNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, time.Hour)
		session, _ := s.Open(t.Context(), Client{Token: s.token, HasToken: true})
		_, end := session.Follow(t.Context(), func(*access.Caller) error { return nil })
		<-time.After(59 * time.Minute)
		s.wantUrgency(t, "imminent")
		end()

		<-time.After(time.Hour)
		s.do("GET", "/view", "Bearer "+s.token+"x")
		s.wantUrgency(t, "")

		s.do("GET", "/view", "Bearer "+s.token)
		s.wantUrgency(t, "expired")
		s.change(t, access.RevokeToken{ID: access.TokenID(s.token)})
		s.wantUrgency(t, "")
	})
}

func TestClientCertificatesInUse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		connect := func(subject, serial string, left time.Duration) {
			end := time.Now().Add(left)
			peer := &certs.Peer{Subject: subject, Serial: serial, ValidFrom: end.Add(-3 * day), ExpiresAt: end}
			s.Open(t.Context(), Client{Certificate: peer})
		}
		connect("node/n1", "1", time.Minute)
		s.wantUrgency(t, "")
		connect("client/ci", "2", 3*day)
		s.wantUrgency(t, "valid")
		connect("client/ci", "3", time.Minute)
		s.wantUrgency(t, "imminent")
		if got := s.Credentials(); len(got) != 1 {
			t.Errorf("got %v, want one credential for the subject", got)
		}

		<-time.After(time.Minute)
		s.uses.noteRejection("3", time.Now())
		s.wantUrgency(t, "expired")
		s.change(t, access.RevokeCertificate{Revocation: access.Revocation{Subject: "3"}})
		s.wantUrgency(t, "valid")
	})
}

func TestTokensExpireByClusterTime(t *testing.T) {
	t.Parallel()
	for _, skew := range []time.Duration{-3 * day, 3 * day} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t, Settings{}, 5*time.Second)
			s.server.Clock = clusterclock.New(clusterclock.Server{ID: "n1"})
			for _, other := range []string{"n2", "n3"} {
				s.server.Clock.Observe(clusterclock.Server{ID: other}, time.Now().Add(skew), time.Now())
			}
			token, text := access.NewToken(access.TokenRandomness{2})
			token.Role = "reader"
			token.ExpiresAt = access.TimeOf(time.Now().Add(skew + 5*time.Second))
			s.change(t, access.CreateToken{Token: token})

			session, err := s.Open(t.Context(), Client{Token: text, HasToken: true})
			if err != nil {
				t.Fatalf("skew %v: %v", skew, err)
			}
			watch, end := session.Follow(t.Context(), func(*access.Caller) error { return nil })
			defer end()
			<-time.After(7 * time.Second) // a watch ends within 2 s
			if !errors.Is(session.Renew(), access.ErrExpired) || watch.Err() == nil {
				t.Errorf("skew %v: the token outlasts its TTL", skew)
			}
		})
	}
}
