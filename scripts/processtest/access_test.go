package processtest

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	processes "github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// accessCluster is a cluster with certificates, and the commands of its admin.
type accessCluster struct {
	*processes.Cluster
	t *testing.T
}

func (c *accessCluster) run(args ...string) string {
	c.t.Helper()
	return mustRun(c.t, c.Nodes, append(args, "--certs-dir", c.ClientCerts)...)
}

var tokenText = regexp.MustCompile(`hf_[a-z2-7]+_[a-z2-7]+`)

// newToken creates a token with the role app.
func (c *accessCluster) newToken(flags ...string) string {
	c.t.Helper()
	return tokenText.FindString(c.run(append([]string{"token", "create", "--role", "app"}, flags...)...))
}

// idOf returns the ID of a token.
func idOf(token string) string { return strings.Split(token, "_")[1] }

// clientWith returns the certificate of a client, and an HTTP client that presents it.
func (c *accessCluster) clientWith(name string) (*certs.Store, *http.Client) {
	c.t.Helper()
	dir := c.t.TempDir()
	must(c.t, processes.WriteCertificate(c.CA, dir, certs.Client, name))
	s, err := certs.Open(certs.Config{Dir: dir, Role: certs.Client})
	must(c.t, err)
	c.t.Cleanup(s.Close)
	return s, &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialTLSContext: s.DialHTTP}}
}

// statusOf returns the status of a GET of a key with a token.
func statusOf(t *testing.T, m *processes.Member, token, key string) int {
	t.Helper()
	r, err := m.Do(t.Context(), http.MethodGet, "/v1/kv/"+key+"?timeout=2s", "", "Authorization", "Bearer "+token)
	must(t, err)
	return r.Status
}

// longRequest is a request whose response ends later.
type longRequest struct {
	name  string
	ended chan longResponse
}

type longResponse struct {
	status int
	last   string // the last line
	at     time.Time
}

// follow begins a watch and a GET that waits, and returns when the watch continues.
func follow(t *testing.T, m *processes.Member, client *http.Client, authorization string) []longRequest {
	t.Helper()
	var all []longRequest
	for _, path := range []string{"/v1/watch?prefix=app/", "/v1/kv/app/absent?wait=50s"} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.URL()+path, http.NoBody)
		must(t, err)
		request.Header.Set("Accept", "application/x-ndjson")
		if authorization != "" {
			request.Header.Set("Authorization", "Bearer "+authorization)
		}

		l := longRequest{name: path, ended: make(chan longResponse, 1)}
		begun := make(chan struct{}, 100)
		go func() {
			response, err := client.Do(request)
			if err != nil {
				l.ended <- longResponse{last: err.Error(), at: time.Now()}
				return
			}
			defer response.Body.Close()
			end := longResponse{status: response.StatusCode}
			for lines := bufio.NewScanner(response.Body); lines.Scan(); {
				end.last = lines.Text()
				select {
				case begun <- struct{}{}:
				default:
				}
			}
			end.at = time.Now()
			l.ended <- end
		}()

		if strings.HasPrefix(path, "/v1/watch") {
			select {
			case <-begun:
			case <-time.After(10 * time.Second):
				t.Fatal("the watch does not begin")
			}
		}
		all = append(all, l)
	}
	return all
}

// wantEnd checks that long requests end within 2 s after a time, and say why.
func wantEnd(t *testing.T, what string, after time.Time, code string, all []longRequest) {
	t.Helper()
	for _, l := range all {
		select {
		case end := <-l.ended:
			t.Logf("%s: %s ended %v later: %d %s", what, l.name, end.at.Sub(after).Round(time.Millisecond), end.status, end.last)
			if runningBetween(after, end.at) > 2*time.Second || !strings.Contains(end.last, code) {
				t.Errorf("%s: %s: got %+v, want the end within 2s with %s", what, l.name, end, code)
			}
		case <-time.After(20 * time.Second):
			t.Errorf("%s: %s continues", what, l.name)
		}
	}
}

// Clients have the permissions of their role, by token or certificate. Long requests end within 2 s after their caller
// has lost the permission. Without coordinators, and after restarts, nodes authorize requests as before.
func TestPermissionsOfClients(t *testing.T) {
	t.Parallel()
	c := &accessCluster{start(t, processes.Options{Nodes: 4, Replicas: 3, Partitions: 16, Secure: true}), t}
	c.run("role", "set", "app", "--grant", "read,write,list,watch:app/")
	token := c.newToken()

	for _, m := range c.Nodes { // at once, also at nodes that the command has not asked
		for range 3 {
			if got := statusOf(t, m, token, "app/k"); got != http.StatusNotFound {
				t.Errorf("new token at %s: got %d, want 404", m.Name, got)
			}
		}
		if got := statusOf(t, m, token, "other"); got != http.StatusForbidden {
			t.Errorf("other key at %s: got %d, want 403", m.Name, got)
		}
		r, err := m.Do(t.Context(), http.MethodGet, "/v1/kv/app/k", "", "Authorization", "Bearer hf_a_b")
		if err != nil || r.Status != http.StatusUnauthorized {
			t.Errorf("wrong token at %s: got %v, %v, want 401", m.Name, r, err)
		}
	}

	ci, asCI := c.clientWith("ci")
	user := newClient(t, client.Config{Certificates: ci, RoundRobin: true}, c.Nodes...)
	var denial *client.Error
	if _, err := user.Put(t.Context(), "app/k", []byte("v")); !errors.As(err, &denial) || denial.Code != "permission-denied" {
		t.Errorf("certificate without a role: got %v, want permission-denied", err)
	}

	c.run("user", "set", "ci", "--role", "app")
	if _, err := user.Put(t.Context(), "app/k", []byte("v")); err != nil {
		t.Errorf("certificate with a role: %v", err)
	}
	checkNodeIsNoClient(t, c.Nodes[0])

	n := c.Nodes[1]
	expiring := c.newToken("--ttl", "4s")
	expired := time.Now().Add(4 * time.Second)
	requests := follow(t, n, n.HTTPClient(), expiring)
	wantEnd(t, "token expired", expired, "unauthenticated", requests)

	revoked := c.newToken()
	requests = follow(t, n, n.HTTPClient(), revoked)
	c.run("token", "revoke", idOf(revoked))
	wantEnd(t, "token revoked", time.Now(), "unauthenticated", requests)

	requests = follow(t, n, asCI, "")
	c.run("cert", "revoke", "client/ci")
	wantEnd(t, "certificate revoked", time.Now(), "", requests)
	if _, err := user.Get(t.Context(), "app/k"); err == nil {
		t.Error("a revoked certificate still reads")
	}

	c.removeAndRevoke()

	// Without coordinators.
	killAll(t, c.Coordinators...)
	for _, m := range c.Nodes {
		known := statusOf(t, m, token, "app/k")
		ended := statusOf(t, m, revoked, "app/k")
		if known != http.StatusOK || ended != http.StatusUnauthorized {
			t.Errorf("%s without coordinators: got %d for a valid token and %d for a revoked one, want 200 and 401", m.Name, known, ended)
		}
	}

	// The nodes restart while the coordinators are still down.
	killAll(t, c.Nodes...)
	for _, m := range c.Nodes {
		must(t, m.Start())
	}
	for _, m := range c.Nodes { // they cannot serve keys yet, but they authorize requests
		waitUntil(t, 30*time.Second, m.Name+" responds", func() error { return m.Get(t.Context(), "/livez", nil) })
		known := statusOf(t, m, token, "app/k")
		ended := statusOf(t, m, revoked, "app/k")
		if known != http.StatusServiceUnavailable || ended != http.StatusUnauthorized {
			t.Errorf("%s restarted without coordinators: got %d for a valid token and %d for a revoked one, want 503 and 401", m.Name, known, ended)
		}
	}

	must(t, c.Start())
	waitForReplicas(t, c.Cluster)
	known := statusOf(t, n, token, "app/k")
	ended := statusOf(t, n, revoked, "app/k")
	if known != http.StatusOK || ended != http.StatusUnauthorized {
		t.Errorf("after the restart: got %d for a valid token and %d for a revoked one, want 200 and 401", known, ended)
	}
}

// checkNodeIsNoClient uses a node's certificate, which has only the capability view.
func checkNodeIsNoClient(t *testing.T, m *processes.Member) {
	t.Helper()
	own, err := tls.LoadX509KeyPair(filepath.Join(m.Certs, certs.NodeFile), filepath.Join(m.Certs, certs.NodeKeyFile))
	must(t, err)
	asNode := &http.Client{
		Transport: &http.Transport{
			DisableKeepAlives: true,
			TLSClientConfig:   &tls.Config{Certificates: []tls.Certificate{own}, InsecureSkipVerify: true},
		},
	}

	for path, want := range map[string]int{
		"/v1/kv/app/k":       http.StatusForbidden,
		"/v1/debug/settings": http.StatusForbidden,
		"/metrics":           http.StatusOK,
		"/v1/partitions":     http.StatusOK,
	} {
		response, err := asNode.Get(m.URL() + path)
		must(t, err)
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s with a node's certificate: got %d, want %d", path, response.StatusCode, want)
		}
	}
}

// removeAndRevoke removes the last node. Its key then opens no connection.
func (c *accessCluster) removeAndRevoke() {
	t := c.t
	t.Helper()
	n4 := c.Nodes[3]
	own, err := certs.Open(certs.Config{Dir: n4.Certs, Cluster: processes.ClusterName, Role: certs.Node, Name: n4.Name})
	must(t, err)
	defer own.Close()
	toNode := nodeHandshake(t, c.Cluster, "n4", "n1")
	toCoordinator := handshakeToCoordinator("n4")()
	connect := func() []error {
		return []error{dialPeer(t, c.Nodes[0].Peer, own, toNode), dialPeer(t, c.Coordinators[0].Peer, own, toCoordinator)}
	}
	must(t, connect()...)

	mustRun(t, c.Nodes[3:], "remove", n4.Name, "--revoke", "--certs-dir", c.ClientCerts) // n4 exits before the revocation
	c.Remove(n4)
	for i, err := range connect() {
		if err == nil {
			t.Errorf("connection %d: the key of a removed node still opens one", i+1)
		}
	}

	select {
	case <-n4.Exited():
	case <-time.After(30 * time.Second):
		must(t, fmt.Errorf("n4 keeps running: %s", n4.LogTail(5)), n4.Kill())
	}
}
