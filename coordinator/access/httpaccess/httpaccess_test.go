package httpaccess

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-chi/chi/v5"
	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testServer has a route of each kind. Its RBAC policy gives the token the role reader: view, and read
// below a/.
type testServer struct {
	*Authorizer
	router *chi.Mux
	routes Routes
	policy *access.Policy
	token  string
	log    bytes.Buffer // the server logs here
}

func newTestServer(t *testing.T, settings Settings, ttl time.Duration) *testServer {
	t.Helper()
	s := &testServer{router: chi.NewRouter()}
	settings.Enabled = true
	settings.AuditLog = filepath.Join(t.TempDir(), "audit.log")
	var err error
	s.Authorizer, err = New(settings, Server{
		Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)

	s.routes = s.Routes(s.router, http.NotFound)
	ok := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") }
	for route, permission := range map[string]Permission{
		"GET /public":     Public,
		"GET /nodes/{id}": Identified,
		"GET /view":       CanView,
		"POST /operate":   CanOperate,
	} {
		s.routes.WithInput(httpguard.Input{Headers: []string{"Holdfast-Operation-Id"}}).Add(route, permission, ok)
	}
	s.routes.Add("GET /kv/*", PerKey, func(w http.ResponseWriter, r *http.Request) {
		if err := s.Session(r).CheckKey(access.Read, chi.URLParam(r, "*")); err != nil {
			ErrorResponseOf(err).Write(w)
			return
		}
		ok(w, r)
	})

	token, text := access.NewToken(access.TokenRandomness{1})
	token.Role = "reader"
	s.token = text
	s.policy = &access.Policy{}
	if ttl > 0 {
		token.CreatedAt = access.TimeOf(time.Now())
		token.ExpiresAt = access.TimeOf(time.Now().Add(ttl))
	}
	s.change(t, access.SetRole{Role: access.Role{
		Name:       "reader",
		Capability: access.View,
		Grants:     []access.Grant{{Prefix: "a/", Verbs: access.Read | access.Watch}},
	}})
	s.change(t, access.CreateToken{Token: token})
	return s
}

// logged returns what the server has logged. Timers write to the log too.
func (s *testServer) logged() string {
	s.denials.mu.Lock()
	defer s.denials.mu.Unlock()
	return s.log.String()
}

// audited returns the content of the audit log.
func (s *testServer) audited(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(s.settings.AuditLog)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (s *testServer) change(t *testing.T, c access.Change) {
	t.Helper()
	next, err := s.policy.Apply(c, s.policy.Version+1, access.TimeOf(time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	s.policy = next
	s.SetPolicy(next)
}

// do sends a request with an Authorization header, unless that is "".
func (s *testServer) do(method, path, authorization string, change ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, path, http.NoBody)
	if authorization != "" {
		r.Header.Set("Authorization", authorization)
	}
	for _, c := range change {
		c(r)
	}
	w := httptest.NewRecorder()
	s.router.ServeHTTP(w, r)
	return w
}

func TestPermissionsOfRoutes(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	bearer := "Bearer " + s.token
	for _, test := range []struct {
		method, path, authorization string
		status                      int
		text                        string
	}{
		{"GET", "/public", "", 200, ""}, {"GET", "/public", "Bearer wrong", 200, ""},
		{"GET", "/nodes/1", "", 401, `"unauthenticated","detail":"this needs a token`}, {"GET", "/nodes/1", bearer, 200, ""},
		{"GET", "/nodes/1", "bearer   " + s.token + " ", 200, ""}, {"GET", "/nodes/1", "Basic abc", 401, "Bearer TOKEN"},
		{"GET", "/nodes/1", bearer + "x", 401, "unknown or revoked"}, {"GET", "/nodes/1", "Bearer", 401, "unknown or revoked"},
		{"HEAD", "/view", bearer, 200, ""}, {"HEAD", "/view", "", 401, ""}, {"GET", "/view", bearer, 200, ""}, {"GET", "/view", "", 401, "the capability view"},
		{"POST", "/operate", bearer, 403, `"permission-denied","detail":"token/aeaaaaaa needs the capability operate; its role reader does not have it`},
		{"GET", "/kv/a/x", bearer, 200, ""}, {"GET", "/kv/b", bearer, 403, `the verb read for the key \"b\"`}, {"GET", "/kv/a/x", "", 401, ""},
		{"PUT", "/view", bearer, 405, "use one of GET, HEAD"}, {"BREW", "/none", "", 404, ""}, {"GET", "/none", "", 404, ""},
	} {
		w := s.do(test.method, test.path, test.authorization)
		if w.Code != test.status || !strings.Contains(w.Body.String(), test.text) {
			t.Errorf("%s %s with %q: got %d %s, want %d with %q", test.method, test.path, test.authorization, w.Code, w.Body, test.status, test.text)
		}
		if (w.Header().Get("WWW-Authenticate") != "") != (test.status == 401) || strings.Contains(w.Body.String(), s.token[12:]) {
			t.Errorf("%s %s: got %v and %s, want WWW-Authenticate only with 401, and no secret", test.method, test.path, w.Header(), w.Body)
		}
	}

	if log := s.logged() + s.audited(t); strings.Contains(log, s.token[12:]) {
		t.Errorf("a log has the secret: %s", log)
	}
}

func TestCertificatesAndTokens(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	as := func(name string) func(*http.Request) {
		return func(r *http.Request) { *r = *r.WithContext(WithIdentity(r.Context(), access.Identity{Name: name})) }
	}

	for _, test := range []struct {
		identity, path, authorization string
		status                        int
	}{
		{"client/admin", "/kv/b", "", 200}, {"client/ci", "/kv/b", "", 403}, {"client/ci", "/nodes/1", "", 200}, {"node/admin", "/kv/b", "", 403},
		{"client/admin", "/kv/b", "Bearer " + s.token, 403}, // the token counts
		{"client/admin", "/kv/a/x", "Bearer x", 401},
	} {
		if w := s.do("GET", test.path, test.authorization, as(test.identity)); w.Code != test.status {
			t.Errorf("%+v: got %d %s, want %d", test, w.Code, w.Body, test.status)
		}
	}

	s.Authorizer.policy.Store(nil) // the server has no policy, as after its start
	for identity, want := range map[string]int{"client/admin": 200, "client/ci": 503} {
		if w := s.do("GET", "/kv/b", "", as(identity)); w.Code != want {
			t.Errorf("%s without a policy: got %d %s, want %d", identity, w.Code, w.Body, want)
		}
	}
	if w := s.do("GET", "/kv/a/x", "Bearer "+s.token); w.Code != 503 {
		t.Errorf("a token without a policy: got %d %s, want 503", w.Code, w.Body)
	}
}

// Without authorization, handlers are not wrapped, and everything is allowed.
func TestAuthorizationOff(t *testing.T) {
	t.Parallel()
	a, err := New(Settings{}, Server{})
	if a != nil || err != nil {
		t.Fatalf("got %v, %v, want nil", a, err)
	}

	called := false
	a.Require(CanAdmin, func(_ http.ResponseWriter, r *http.Request) {
		s := a.Session(r)
		ctx, end := s.Follow(r.Context(), nil)
		defer end()
		called = true

		if err := s.CheckKey(access.Write, "k"); err != nil {
			t.Errorf("CheckKey() = %v, want nil", err)
		}
		if err := s.CheckPrefix(access.List, ""); err != nil {
			t.Errorf("CheckPrefix() = %v, want nil", err)
		}
		if !s.MayRead("k") {
			t.Error("MayRead() = false, want true")
		}
		if !s.MayView() {
			t.Error("MayView() = false, want true")
		}

		if ctx != r.Context() {
			t.Error("Follow returned another context, want that of the request")
		}
		if got := s.Role(); got != "" {
			t.Errorf("Role() = %q, want none", got)
		}
	}).ServeHTTP(nil, httptest.NewRequest("GET", "/", http.NoBody))
	if !called {
		t.Error("the handler was not called")
	}

	a.SetPolicy(nil)
	a.ConfirmPolicy(time.Now())
	a.Close()
}

// A long-running request ends when its caller loses the permission, and not before.
func TestFollow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, time.Hour)
		follow := func() context.Context {
			var ctx context.Context
			s.routes.Add("GET /watch", PerKey, func(_ http.ResponseWriter, r *http.Request) {
				var end context.CancelFunc
				ctx, end = s.Session(r).Follow(context.Background(), func(c *access.Caller) error { return c.CheckPrefix(access.Watch, "a/") })
				t.Cleanup(end)
			})
			if w := s.do("GET", "/watch", "Bearer "+s.token); w.Code != 200 {
				t.Fatalf("got %d %s", w.Code, w.Body)
			}
			return ctx
		}

		check := func(ctx context.Context, want error) {
			t.Helper()
			var denied *access.DeniedError
			if got := context.Cause(ctx); !errors.Is(got, want) && !(errors.As(got, &denied) && errors.As(want, &denied)) {
				t.Errorf("got cause %v, want %v", got, want)
			}
		}

		narrowed := follow()
		s.change(t, access.SetUser{User: access.User{Name: "x", Role: "viewer"}})
		check(narrowed, nil)

		wide := s.policy.Roles[0]
		s.change(t, access.SetRole{Role: access.Role{Name: "reader", Grants: []access.Grant{{Prefix: "a/b", Verbs: access.Watch}}}})
		check(narrowed, &access.DeniedError{})

		s.change(t, access.SetRole{Role: wide})
		expired := follow()
		check(expired, nil)
		synctest.Sleep(time.Hour)
		check(expired, access.ErrExpired)
		if w := s.do("GET", "/kv/a/x", "Bearer "+s.token); w.Code != 401 || !strings.Contains(w.Body.String(), "expired") {
			t.Errorf("got %d %s, want 401 because the token has expired", w.Code, w.Body)
		}

		if n := len(s.longRequests); n != 0 {
			t.Errorf("got %d long-running requests left, want 0", n)
		}
	})
}

// Policies may arrive in another order, from different coordinators.
func TestEarlierPolicyIsIgnored(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	earlier := s.policy
	s.change(t, access.RevokeToken{ID: earlier.Tokens[0].ID})
	s.SetPolicy(earlier)
	if w := s.do("GET", "/kv/a/x", "Bearer "+s.token); w.Code != http.StatusUnauthorized {
		t.Errorf("got %d %s, want 401 because the token is revoked", w.Code, w.Body)
	}
}

func TestRevokedTokenEndsLongRequests(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	var ctx context.Context
	s.routes.Add("GET /watch", PerKey, func(_ http.ResponseWriter, r *http.Request) {
		ctx, _ = s.Session(r).Follow(r.Context(), func(*access.Caller) error { return nil }) //nolint:govet // the revocation cancels it
	})
	s.do("GET", "/watch", "Bearer "+s.token)
	s.change(t, access.RevokeToken{ID: s.policy.Tokens[0].ID})
	if err := context.Cause(ctx); !errors.Is(err, access.ErrBadToken) {
		t.Errorf("got cause %v, want %v", err, access.ErrBadToken)
	}
}

// An address that sends many wrong tokens waits. A valid token from there never does.
func TestWrongTokensAreDelayed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		elapsed := func(authorization string) time.Duration {
			begin := time.Now()
			s.do("GET", "/nodes/1", authorization)
			return time.Since(begin)
		}

		for i := range freeFailures + 2 {
			if got, want := elapsed("Bearer wrong"), failureDelay*time.Duration(min(1, max(0, i-freeFailures+1))); got != want {
				t.Errorf("wrong token %d: got a delay of %v, want %v", i+1, got, want)
			}
			if got := elapsed("Bearer " + s.token); got != 0 {
				t.Errorf("valid token after %d wrong ones: got a delay of %v", i+1, got)
			}
		}

		if got := elapsed(""); got != 0 {
			t.Errorf("without a token: got a delay of %v", got)
		}
		if n := strings.Count(s.logged(), "\n"); n != 1 {
			t.Errorf("got %d log lines, want one for the first wrong token: %s", n, s.logged())
		}

		synctest.Sleep(denialWindow)
		if got := s.logged(); !strings.Contains(got, "requests=12") {
			t.Errorf("got %s, want a summary of 12 requests", got)
		}
		if got := elapsed("Bearer wrong"); got != 0 {
			t.Errorf("after a minute: got a delay of %v", got)
		}
	})
}

func TestAuditLog(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	admin := func(r *http.Request) {
		*r = *r.WithContext(WithIdentity(r.Context(), access.Identity{Name: "client/admin", Serial: "3f9a"}))
		r.Header.Set("Holdfast-Operation-Id", "op-1")
	}

	s.do("POST", "/operate", "", admin)
	s.do("GET", "/view", "", admin)
	if got := s.audited(t); strings.Count(got, "\n") != 1 ||
		!strings.Contains(got, `"msg":"command","caller":"client/admin","addr":"192.0.2.1",`+
			`"method":"POST","path":"/operate","serial":"3f9a","operation":"op-1","status":200`) {
		t.Errorf("got %s, want one line for the command", got)
	}

	before := len(s.audited(t))
	for range auditedDenials + 5 {
		s.do("GET", "/kv/secret", "Bearer "+s.token)
	}
	s.Close()

	lines := strings.Split(strings.TrimSpace(s.audited(t)[before:]), "\n")
	if len(lines) != auditedDenials+1 {
		t.Fatalf("got %d lines, want %d denials and a summary: %q", len(lines), auditedDenials, lines)
	}
	if want := `"caller":"token/aeaaaaaa"`; !strings.Contains(lines[0], want) {
		t.Errorf("got the first denial %s, want %s in it", lines[0], want)
	}
	if want := `"requests":5`; !strings.Contains(lines[auditedDenials], want) {
		t.Errorf("got the summary %s, want %s in it", lines[auditedDenials], want)
	}
}

func TestBackupIsAuditedOnceAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{}, 0)
		served := 0
		handler := s.Require(CanBackUp, func(http.ResponseWriter, *http.Request) { served++ })
		admin := WithIdentity(t.Context(), access.Identity{Name: "client/admin"})
		for range 4 {
			handler(httptest.NewRecorder(), httptest.NewRequestWithContext(admin, "POST", "/v1/capture", http.NoBody))
			<-time.After(denialWindow / 2)
		}
		if got := s.audited(t); served != 4 || strings.Count(got, "\n") != 2 {
			t.Errorf("got %d requests and %s, want 4 requests in 2 lines", served, got)
		}
	})
}

// The audit log names what a caller claims to be, and never the secret of a token.
func TestAuditedDenials(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	id := s.policy.Tokens[0].ID
	s.change(t, access.RevokeToken{ID: id})
	denial := &httpguard.ErrorResponse{Code: "wrong-host", Detail: "no such host"}
	r := httptest.NewRequest("POST", "/v1/tokens/"+s.token+"/revoke", http.NoBody)

	for _, test := range []struct {
		do   func()
		want string
	}{
		{func() { s.do("GET", "/kv/a/x", "Bearer "+s.token) }, `"claims":"token/` + id + `"`},
		{func() { s.NoteDenial(r, denial) }, `"path":"/v1/tokens/hf_` + id + `_.../revoke","err":"wrong-host: no such host"`},
		{func() {
			s.denials.noteCertificate(&certs.Rejection{Addr: "192.0.2.7:99", Identity: "holdfast://shop/node/n1", Serial: "ab", Err: ErrNoCredential})
		}, `"msg":"certificate rejected","claims":"holdfast://shop/node/n1","serial":"ab","addr":"192.0.2.7:99"`},
	} {
		before := len(s.audited(t))
		test.do()
		if !strings.Contains(s.audited(t)[before:], test.want) {
			t.Errorf("got %s, want %s", s.audited(t)[before:], test.want)
		}
	}

	if secret := s.token[strings.LastIndexByte(s.token, '_')+1:]; strings.Contains(s.audited(t)+s.logged(), secret) {
		t.Errorf("a log has the secret of a token: %s%s", s.audited(t), s.logged())
	}
}

// Rejected certificates fill the log no faster than wrong tokens.
func TestRejectedCertificatesAreSummarized(t *testing.T) {
	t.Parallel()
	s := newTestServer(t, Settings{}, 0)
	logged := 0
	for range loggedCertificates + 5 {
		if s.denials.noteCertificate(&certs.Rejection{Addr: "192.0.2.7:99", Err: ErrNoCredential}) {
			logged++
		}
	}
	s.Close()
	if logged != loggedCertificates || !strings.Contains(s.logged(), "addr=192.0.2.7 handshakes=15") {
		t.Errorf("%d may be logged, want %d and a summary; the log has %s", logged, loggedCertificates, s.logged())
	}
}

func TestForwardedAddresses(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ remote, forwarded, want string }{
		{"10.0.0.1:5", "", "10.0.0.1"}, {"10.0.0.1:5", "1.2.3.4", "1.2.3.4"}, {"10.0.0.1:5", "9.9.9.9, 1.2.3.4, 10.0.0.2", "1.2.3.4"},
		{"8.8.8.8:5", "1.2.3.4", "8.8.8.8"}, {"10.0.0.1:5", "1.2.3.4, nonsense", "10.0.0.1"}, {"[2001:db8::1]:5", "1.2.3.4", "2001:db8::/64"},
		{"10.0.0.1:5", "2001:db8::2", "2001:db8::/64"},
	} {
		a := &Authorizer{settings: Settings{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}}
		r := httptest.NewRequest("GET", "/", http.NoBody)
		r.RemoteAddr = test.remote
		if test.forwarded != "" {
			r.Header.Set("X-Forwarded-For", test.forwarded)
		}
		if got := a.Session(r).address(); got != test.want {
			t.Errorf("%s for %q: got %s, want %s", test.remote, test.forwarded, got, test.want)
		}
	}
}

func TestPolicyTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, Settings{PolicyTimeout: time.Minute}, 0)
		check := func(when string, want int) {
			t.Helper()
			if w := s.do("GET", "/kv/a/x", "Bearer "+s.token); w.Code != want {
				t.Errorf("%s: got %d %s, want %d", when, w.Code, w.Body, want)
			}
		}

		var requests []context.Context // long-running requests: one with the token, and one with a certificate
		s.routes.Add("GET /watch", PerKey, func(_ http.ResponseWriter, r *http.Request) {
			ctx, end := s.Session(r).Follow(context.Background(), func(*access.Caller) error { return nil })
			t.Cleanup(end)
			requests = append(requests, ctx)
		})

		check("never confirmed", 503)

		s.ConfirmPolicy(time.Now())
		s.do("GET", "/watch", "Bearer "+s.token)
		s.do("GET", "/watch", "", func(r *http.Request) {
			*r = *r.WithContext(WithIdentity(r.Context(), access.Identity{Name: "client/admin"}))
		})

		<-time.After(time.Minute)
		check("confirmed a minute ago", 200)
		if err := errors.Join(LostPermission(requests[0]), LostPermission(requests[1])); err != nil {
			t.Errorf("confirmed a minute ago: a long-running request ended: %v", err)
		}

		<-time.After(time.Millisecond)
		check("confirmed earlier", 503)
		<-time.After(2 * time.Second)
		if got := LostPermission(requests[0]); !errors.Is(got, errPolicyTimeout) || requests[1].Err() != nil {
			t.Errorf("long-running requests with an old policy: got %v with a token and %v with a certificate, want only the first to end",
				got, requests[1].Err())
		}
	})
}
