package httpaccess

import (
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// addIssuer sets the issuer with a new key, and returns a function that signs tokens for a minute.
func (s *testServer) addIssuer(t *testing.T, limits access.Limits) (sign func(subject string) string) {
	t.Helper()
	key, err := signedtoken.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	grants := []access.Grant{{Prefix: "u/$sub/", Verbs: access.AllVerbs}}
	s.change(t, access.SetRole{Role: access.Role{Name: "web", Grants: grants, Limits: limits}})
	issuer := access.Issuer{Name: "shop", Audience: "hf", Role: "web", Keys: []access.PublicKey{key.Public}}
	s.change(t, access.SetIssuer{Issuer: issuer})

	return func(subject string) string {
		token, _ := key.Sign("shop", "hf", subject, time.Now().Add(time.Minute))
		return token
	}
}

func (s *testServer) wantStatus(t *testing.T, path, token string, want int, change ...func(*http.Request)) {
	t.Helper()
	if w := s.do("GET", path, "Bearer "+token, change...); w.Code != want {
		t.Errorf("%s: got %d %s, want %d", path, w.Code, w.Body, want)
	}
}

func TestCachedTokenAndWatchEndTogether(t *testing.T) {
	t.Parallel()
	for _, invalidate := range []func(*testing.T, *testServer){
		func(t *testing.T, _ *testServer) { wait.Sleep(t.Context(), time.Minute) },
		func(t *testing.T, s *testServer) { s.addIssuer(t, access.Limits{}) },
		func(t *testing.T, s *testServer) {
			s.change(t, access.RevokeCertificate{Revocation: access.Revocation{Subject: "subject/ada"}})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t, Settings{}, 0)
			ada := s.addIssuer(t, access.Limits{})("ada")
			s.wantStatus(t, "/kv/u/ada/a", ada, 200)
			s.wantStatus(t, "/kv/u/bob/a", ada, 403)
			s.wantStatus(t, "/nodes/1", ada, 403)
			session, _ := s.Open(t.Context(), Client{Token: ada, HasToken: true})
			watch, end := session.Follow(t.Context(), (*access.Caller).CheckAnyKey)
			defer end()

			invalidate(t, s)
			synctest.Wait()
			s.wantStatus(t, "/kv/u/ada/a", ada, 401)
			if LostPermission(watch) == nil || session.Renew() == nil {
				t.Error("the watch or the connection is still authorized")
			}
			if got := s.Credentials(); len(got) > 0 {
				t.Errorf("got the expiring credentials %v, want none", got)
			}
		})
	}
}

func TestForgedTokensDelayNobodyElse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		forged := s.addIssuer(t, access.Limits{})("ada")
		sign := s.addIssuer(t, access.Limits{})
		ada := sign("ada")
		s.wantStatus(t, "/kv/u/ada/a", ada, 200)
		for range freeFailures + 1 {
			s.wantStatus(t, "/kv/u/ada/a", forged, 401)
		}

		s.signed.suspects.TryAcquire(1) // the flood arrives faster than it can be verified
		var flood sync.WaitGroup
		defer flood.Wait()
		for range defaultMaxConns / suspectShare {
			flood.Go(func() { s.wantStatus(t, "/kv/u/ada/a", forged, 401) })
			flood.Go(func() { s.wantStatus(t, "/public", forged, 200) })
		}
		synctest.Wait()

		began := time.Now()
		s.wantStatus(t, "/kv/u/ada/a", forged, 429) // the queue is full
		s.wantStatus(t, "/kv/u/ada/a", ada, 200)
		s.wantStatus(t, "/kv/u/bob/a", sign("bob"), 200, func(r *http.Request) { r.RemoteAddr = "198.51.100.1:1" })
		if waited := time.Since(began); waited > 0 {
			t.Errorf("genuine users waited %v", waited)
		}
		if got, want := s.UnknownKeys()["shop"], int64(freeFailures+1); got != want {
			t.Errorf("%d forged tokens were examined so far, want %d", got, want)
		}
		s.signed.suspects.Release(1)
		synctest.Wait()
		s.wantStatus(t, "/kv/u/eve/a", sign("eve"), 200) // a new user at the forger's address is served too
	})
}

func TestDelayedResponsesLeaveConnectionsFree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		var flood sync.WaitGroup
		var inProgress atomic.Int64
		for range defaultMaxConns {
			flood.Go(func() {
				inProgress.Add(1)
				defer inProgress.Add(-1)
				s.wantStatus(t, "/kv/a/x", "hf_wrong_token", 401)
			})
		}

		synctest.Wait()
		if got, want := inProgress.Load(), int64(defaultMaxConns/suspectShare); got != want {
			t.Errorf("got %d delayed responses, want %d", got, want)
		}
		flood.Wait()
	})
}

// A rejected user would return at once, so a token keeps its place in the queue however long the crowd takes.
func TestQueuedTokenIsVerified(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		sign := s.addIssuer(t, access.Limits{})
		ada := sign("ada")
		s.wantStatus(t, "/kv/u/ada/a", ada, 200)
		synctest.Wait()

		s.signed.workers = make(chan struct{}, 1)
		s.signed.workers <- struct{}{} // a crowd keeps the verifier busy
		var queued sync.WaitGroup
		defer queued.Wait()
		queued.Go(func() { s.wantStatus(t, "/kv/u/bob/a", sign("bob"), 200) })
		wait.Sleep(t.Context(), 45*time.Second)

		s.wantStatus(t, "/kv/u/ada/a", ada, 200) // a cached token does not queue
		<-s.signed.workers
	})
}

// A forger becomes a suspect only after its first tokens are verified, so it can queue many while the verifier is busy.
func TestQueuedForgeriesAreNotVerified(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		forged := s.addIssuer(t, access.Limits{})("ada")
		bob := s.addIssuer(t, access.Limits{})("bob")
		s.signed.workers = make(chan struct{}, 1)
		s.signed.workers <- struct{}{}

		var queued sync.WaitGroup
		defer queued.Wait()
		for range 100 {
			queued.Go(func() { s.wantStatus(t, "/kv/u/ada/a", forged, 429) })
		}
		synctest.Wait()
		queued.Go(func() {
			s.wantStatus(t, "/kv/u/bob/a", bob, 200, func(r *http.Request) { r.RemoteAddr = "198.51.100.1:1" })
		})

		for range freeFailures + 1 {
			s.wantStatus(t, "/kv/a/x", "hf_wrong_token", 401)
		}
		<-s.signed.workers
	})
}

func TestRateLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		sign := s.addIssuer(t, access.Limits{Requests: 3, WrittenBytes: 100})
		for _, want := range []int{200, 200, 200, 429, 429} { // a new token brings no new allowance
			s.wantStatus(t, "/kv/u/ada/a", sign("ada"), want)
		}
		if got := s.do("GET", "/kv/u/ada/a", "Bearer "+sign("ada")).Header().Get("Retry-After"); got != "1" {
			t.Errorf("got Retry-After %q, want 1", got)
		}
		s.wantStatus(t, "/kv/u/bob/a", sign("bob"), 200)
		wait.Sleep(t.Context(), time.Second/3)
		s.wantStatus(t, "/kv/u/ada/a", sign("ada"), 200)
		s.wantStatus(t, "/kv/u/ada/a", sign("ada"), 429)

		// A large value is admitted, and then delays writes but not reads.
		session, _ := s.Open(t.Context(), Client{Token: sign("eve"), HasToken: true})
		meter := session.Meter()
		if err := errors.Join(meter.Admit(1, 1000), meter.Admit(1, 0)); err != nil {
			t.Fatal(err)
		}
		for other := range uint64(3 * maxMeteredCallers) { // other callers do not displace the debt
			Meter{authorizer: meter.authorizer, caller: other, limits: meter.limits}.Charge(1)
		}
		limited, ok := errors.AsType[*RateError](meter.Admit(1, 50))
		if !ok || limited.RetryAfter() != "10" {
			t.Fatalf("got %v, want a wait of 10 s", limited)
		}
		wait.Sleep(t.Context(), limited.Wait)
		if err := meter.Admit(1, 50); err != nil {
			t.Errorf("after the wait: %v", err)
		}
	})
}

func TestTokenAsBasicPassword(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	basic := func(password string) func(*http.Request) {
		return func(r *http.Request) { r.SetBasicAuth("anyone", password) }
	}
	s.wantStatus(t, "/kv/a/x", "", 200, basic(s.token))
	s.wantStatus(t, "/kv/u/ada/a", "", 200, basic(s.addIssuer(t, access.Limits{})("ada")))
	s.wantStatus(t, "/kv/a/x", "", 401, basic(s.token), func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") })

	w := s.do("GET", "/kv/a/x", "", basic("wrong"))
	if offered := strings.Join(w.Header().Values("WWW-Authenticate"), ","); w.Code != 401 || strings.Contains(offered, "Basic") {
		t.Errorf("got %d with the challenge %q, want 401 without Basic", w.Code, offered)
	}
}
