package httprelay

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testCluster has a CA, and an RBAC policy with a token of the role admin.
type testCluster struct {
	t       *testing.T
	ca      *ca.CA
	policy  *access.Policy
	token   string
	servers []*testServer
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	a, err := ca.New("shop", time.Hour)
	must(t, err)
	token, text := access.NewToken(access.TokenRandomness{1})
	token.Role = "admin"
	c := &testCluster{t: t, ca: a, policy: &access.Policy{}, token: text}
	c.change(access.CreateToken{Token: token})
	return c
}

// change changes the RBAC policy of all servers.
func (c *testCluster) change(change access.Change) {
	c.t.Helper()
	var err error
	c.policy, err = c.policy.Apply(change, c.policy.Version+1, access.TimeOf(time.Now()))
	must(c.t, err)
	for _, s := range c.servers {
		s.authorizer.SetPolicy(c.policy)
	}
}

func (c *testCluster) certificates(role certs.Role, name string) *certs.Store {
	c.t.Helper()
	dir := c.t.TempDir()
	_, err := c.ca.Write(dir, certs.Identity{Cluster: "shop", Role: role, Name: name}, nil, time.Hour, false)
	must(c.t, err)
	store, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: role})
	must(c.t, err)
	c.t.Cleanup(store.Close)
	return store
}

// testServer is a server with TLS and authorization. A test adds its routes to mux.
type testServer struct {
	Server
	mux        *http.ServeMux
	http       *http.Server
	authorizer *httpaccess.Authorizer
	client     *Client
	auditLog   string
}

func (c *testCluster) start(role certs.Role, id string) *testServer {
	t := c.t
	store := c.certificates(role, id)
	log := slog.New(slog.DiscardHandler)
	t.Helper()

	raw, err := memnet.ListenHTTP("")
	must(t, err)
	s := &testServer{
		Server:   Server{role, id, raw.Addr().String()},
		mux:      http.NewServeMux(),
		client:   NewClient(store, memnet.DialHTTP),
		auditLog: filepath.Join(t.TempDir(), "audit"),
	}

	s.authorizer, err = httpaccess.New(httpaccess.Settings{Enabled: true, AuditLog: s.auditLog}, httpaccess.Server{Certificates: store})
	must(t, err)
	s.authorizer.SetPolicy(c.policy)

	s.http = &http.Server{ReadTimeout: 10 * time.Second, WriteTimeout: 65 * time.Second,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(s.idHeader(), id)
			w.Header().Set("Content-Security-Policy", "sandbox")
			if rejection := httpguard.CheckOrigin(r); rejection != nil {
				rejection.Write(w)
				return
			}
			s.mux.ServeHTTP(w, r)
		})}

	began := time.Now()
	l := httpguard.NewListener(raw, httpguard.ConnLimits{MaxConns: 1000}, func() time.Duration { return time.Since(began) }, log)
	o := httpguard.SecureOptions{Certificates: store, Timeout: time.Minute, Logger: log}
	ended := make(chan error)
	go func() { ended <- httpguard.Serve(s.http, l, o) }()
	t.Cleanup(func() { s.http.Close(); <-ended; s.client.Close(); s.authorizer.Close() })

	c.servers = append(c.servers, s)
	return s
}

func (s *testServer) handle(pattern string, permission httpaccess.Permission, handler http.HandlerFunc) {
	s.mux.Handle(pattern, s.authorizer.Require(permission, handler))
}

func (s *testServer) audited(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(s.auditLog)
	must(t, err)
	return string(text)
}
