package processtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
)

// nginxMain stands in for /etc/nginx/nginx.conf. It enables compression, as many sites do.
const nginxMain = `daemon off; master_process off; pid pid; events {}
http { access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
gzip on; gzip_types *;
%s}`

// tlsSettings matches what docs/operate/load-balancers.md tells users without certificates to delete.
var tlsSettings = regexp.MustCompile(`(?m)^ *(ssl_|proxy_ssl_|default-server check-ssl).*| ssl\b[^;\n]*`)

// startProxy starts a proxy with its file of scripts/deploy/proxy. Only the addresses and the directory of the
// certificates differ. If the nodes have no certificates, the proxy does not use TLS either. Edits are pairs of old
// and new text.
func startProxy(t *testing.T, file string, nodes []*cluster.Member, edits ...string) *cluster.Member {
	t.Helper()
	name, _, _ := strings.Cut(file, ".")
	if _, err := exec.LookPath(name); err != nil {
		t.Skip("needs " + name)
	}

	shipped, err := os.ReadFile("../deploy/proxy/" + file)
	must(t, err)
	free, err := cluster.FreeAddresses(2)
	must(t, err)
	addresses := []string{":7000", free[0], "listen 7000", "listen " + free[0], ":6000", free[1]}
	for i, n := range nodes {
		host := fmt.Sprintf("10.0.0.%d", i+1)
		_, port, _ := net.SplitHostPort(n.HTTP)
		addresses = append(addresses, host+":7070", n.HTTP, host+":6379 check port 7070", n.RedisAddr+" check port "+port)
	}

	config := strings.NewReplacer(slices.Concat(edits, addresses)...).Replace(string(shipped))
	if nodes[0].Certs == "" {
		config = strings.ReplaceAll(tlsSettings.ReplaceAllString(config, ""), "https://", "http://")
	} else {
		config = strings.ReplaceAll(config, "/etc/holdfast-proxy", writeProxyCertificates(t, nodes[0]))
	}

	dir := t.TempDir()
	path := filepath.Join(dir, file)
	args := []string{name, "-db", "-f", path}
	if name == "nginx" {
		config = fmt.Sprintf(nginxMain, config)
		args = []string{name, "-e", "stderr", "-p", dir, "-c", path}
	}
	m := &cluster.Member{HTTP: free[0], RedisAddr: free[1], Process: &cluster.Process{Name: name, Args: args, Log: filepath.Join(dir, "log")}}
	must(t, os.WriteFile(path, []byte(config), 0o600))
	startListener(t, m.Process, m.HTTP)
	return m
}

// startListener starts a process that stops with the test, and waits until it accepts connections.
func startListener(t *testing.T, p *cluster.Process, addr string) {
	t.Helper()
	must(t, p.Start())
	t.Cleanup(func() {
		p.Stop(5 * time.Second)
		if t.Failed() {
			t.Log(p.LogTail(10))
		}
	})

	waitUntil(t, time.Minute, p.Name+" listens", func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// startBehindProxies starts three nodes, and returns HAProxy and nginx in front of them.
func startBehindProxies(t *testing.T, o cluster.Options) (*cluster.Cluster, []*cluster.Member) {
	t.Helper()
	o.Coordinators = 1
	o.Partitions = 16
	o.Redis = true
	c := start(t, o)
	for _, n := range c.Nodes {
		waitUntilReady(t, n)
	}
	return c, []*cluster.Member{startProxy(t, "haproxy.cfg", c.Nodes), startProxy(t, "nginx.conf", c.Nodes)}
}

// The wait between two nodes is that of docs/operate/operations.md.
func TestRollingRestartBehindProxies(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	t.Parallel()
	c, proxies := startBehindProxies(t, cluster.Options{NodeFlags: []string{"--shutdown-delay", "5s"}}) // the default, but on loopback
	l := startLoad(t, keys("proxied", 12), inTurn(proxies...))
	restartAll(t, c, c.Nodes, l, func(t *testing.T, m *cluster.Member) {
		t.Helper()
		mustRun(t, []*cluster.Member{m}, "wait-ready", "--timeout", "50s")
	})
}

func TestProxiesFollowASwitch(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	t.Parallel()
	old := recordChanges(t, start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4, Redis: true}))
	standby := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2, Redis: true})
	runBackup(t, standby.Nodes, 0, "is a standby", "restore", old.dir, "--follow", "--allow-weaker")
	old.awaitStandby(standby)

	s1 := standby.Nodes[0]
	_, port, _ := net.SplitHostPort(s1.HTTP)
	addStandby := []string{
		"#server s1 10.0.1.1:7070", "server s1 " + s1.HTTP,
		"#server s1 10.0.1.1:6379 backup check port 7070", "server s1 " + s1.RedisAddr + " backup check port " + port,
		"#server 10.0.1.1:7070", "server " + s1.HTTP,
	}
	haproxy := startProxy(t, "haproxy.cfg", old.Nodes, addStandby...)
	nginx := startProxy(t, "nginx.conf", old.Nodes, addStandby...)

	putAll := func(proxy *cluster.Member) error {
		for range 30 {
			if r, err := proxy.Do(t.Context(), http.MethodPut, "/v1/kv/k", proxy.Name); err != nil || r.Status >= 300 {
				return fmt.Errorf("%s: got %+v, %w", proxy.Name, r, err)
			}
		}
		return nil
	}
	must(t, putAll(haproxy), putAll(nginx))
	pooled, err := redistest.Dial(t.Context(), haproxy.RedisAddr)
	must(t, err)
	defer pooled.Close()

	runBackup(t, standby.Nodes, 0, "has every write", append([]string{"promote"}, fromFlags(old.Cluster)...)...)
	must(t, putAll(nginx))
	wantStored(t, standby, "k", "nginx")
	waitUntil(t, time.Minute, "HAProxy uses the promoted cluster", func() error { return putAll(haproxy) })
	wantStored(t, standby, "k", "haproxy")

	// The closed cluster ends the connections that it has, so that their clients reconnect.
	setKey := func(conn *redistest.Conn) error {
		if reply, err := conn.Do("SET", "k", "redis"); err != nil || reply.Text != "OK" {
			return fmt.Errorf("got %v, %w", reply, err)
		}
		return nil
	}
	waitUntil(t, time.Minute, "a Redis client reaches the promoted cluster", func() error {
		_, errClosed := pooled.Do("GET", "k")
		if errClosed == nil {
			return errors.New("the connection to the closed cluster is open")
		}
		conn, err := redistest.Dial(t.Context(), haproxy.RedisAddr)
		if err != nil {
			return err
		}
		defer conn.Close()
		return setKey(conn)
	})
	wantStored(t, standby, "k", "redis")
}

func TestKilledNodeBehindProxies(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	t.Parallel()
	c, proxies := startBehindProxies(t, cluster.Options{NodeFlags: []string{"--max-connection-age", "2s"}})
	n3 := c.Nodes[2]

	for _, proxy := range proxies {
		user := newClient(t, client.Config{Timeout: time.Minute}, proxy)
		_, err := user.Put(t.Context(), "large", make([]byte, 8<<20))
		must(t, err)
		createKeysDuring(t, proxy, n3.Kill)

		ctx, cancel := context.WithCancel(t.Context())
		var started, watching sync.WaitGroup
		for range 12 {
			started.Add(1)
			begin := sync.OnceFunc(started.Done)
			watching.Go(func() {
				for range user.WatchKey(ctx, "watched") {
					begin()
				}
			})
		}
		started.Wait()

		must(t, n3.Start())
		waitUntil(t, 2*time.Minute, "n3 has a third of the watches of "+proxy.Name, func() error {
			metrics, err := n3.Metrics(ctx)
			if got := metrics.Sum("holdfast_gateway_watches"); err == nil && got < 4 {
				return fmt.Errorf("it has %v", got)
			}
			return err
		})

		cancel()
		watching.Wait()
		waitForReplicas(t, c)
	}
}

// createKeysDuring creates new keys before, during and after a fault. No client may get 412 for its own write.
func createKeysDuring(t *testing.T, proxy *cluster.Member, fault func() error) {
	t.Helper()
	var next atomic.Int32
	var writers sync.WaitGroup
	for range 32 {
		writers.Go(func() {
			for i := next.Add(1); i < 600; i = next.Add(1) {
				var faultErr error
				if i == 300 {
					faultErr = fault()
				}
				r, err := proxy.Do(t.Context(), http.MethodPut, fmt.Sprintf("/v1/kv/%s-%d", proxy.Name, i), "v", "If-None-Match", "*")
				if faultErr != nil || (err == nil && r.Status != http.StatusCreated && r.Status != http.StatusBadGateway) {
					t.Errorf("%s: got %+v, %v, want 201 or an unknown outcome", proxy.Name, r, faultErr)
				}
			}
		})
	}
	writers.Wait()
}

func TestIsolatedNodeBehindProxies(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	if os.Geteuid() != 0 {
		t.Skip("it needs root")
	}

	links, err := network.New()
	must(t, err)
	t.Cleanup(func() { must(t, links.Close()) })
	_, proxies := startBehindProxies(t, cluster.Options{Place: links.Place})
	wantNodes := func(want ...string) {
		t.Helper()
		waitUntil(t, 2*time.Minute, fmt.Sprintf("the proxies use %v", want), func() error {
			return errors.Join(checkNodesBehind(t.Context(), proxies[0], nodeOfGet, want), checkNodesBehind(t.Context(), proxies[0], nodeOfRedis, want),
				checkNodesBehind(t.Context(), proxies[1], nodeOfGet, want))
		})
	}
	wantNodes("n1", "n2", "n3")

	for _, other := range []string{"c1", "n1", "n2"} {
		links.Cut("n3", other)
		links.Cut(other, "n3")
	}
	wantNodes("n1", "n2")

	links.HealAll()
	wantNodes("n1", "n2", "n3")
}

// checkNodesBehind returns an error unless exactly the wanted nodes respond to some requests.
func checkNodesBehind(ctx context.Context, proxy *cluster.Member, ask func(context.Context, *cluster.Member) (string, error), want []string) error {
	var got []string
	for range 12 {
		node, err := ask(ctx, proxy)
		if err != nil {
			return err
		}
		got = append(got, node)
	}
	slices.Sort(got)
	if !slices.Equal(slices.Compact(got), want) {
		return fmt.Errorf("%s uses %v", proxy.Name, got)
	}
	return nil
}

func nodeOfGet(ctx context.Context, proxy *cluster.Member) (string, error) {
	r, err := proxy.Do(ctx, http.MethodGet, "/v1/kv/k?timeout=1s", "")
	if err != nil {
		return "", err
	}
	return r.Header.Get("Holdfast-Node"), nil
}

func nodeOfRedis(ctx context.Context, proxy *cluster.Member) (string, error) {
	conn, err := redistest.Dial(ctx, proxy.RedisAddr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	info, err := conn.Do("INFO", "server")
	_, rest, _ := strings.Cut(info.String(), "holdfast_node:")
	return rest[:min(len(rest), len("n1"))], err
}

// These are attempts without a status: the port is closed, or the node dies after it has read the request.
const refuses, dies = -1, -2

// scriptedNodes returns three servers, which together respond with the statuses in order. Each attempt adds its
// Idempotency-Key to keys.
func scriptedNodes(t *testing.T, statuses []int, path, body string) (nodes []*cluster.Member, keys chan string) {
	keys = make(chan string, 16)
	script := slices.DeleteFunc(slices.Clone(statuses), func(s int) bool { return s == refuses })
	for range 3 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if got, _ := io.ReadAll(r.Body); string(got) != body || r.RequestURI != path {
				t.Errorf("got %d bytes for %s, want %d for %s", len(got), r.RequestURI, len(body), path)
			}
			status := script[min(len(keys), len(script)-1)]
			keys <- r.Header.Get("Idempotency-Key")
			if status == dies {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(status)
		}))
		t.Cleanup(server.Close)
		nodes = append(nodes, &cluster.Member{HTTP: server.Listener.Addr().String()})
	}

	if statuses[0] == refuses {
		nodes[0].HTTP = "127.0.0.1:1"
	}
	return nodes, keys
}

func TestNginxRetriesOnlyWhatIsSafe(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	for _, test := range []struct {
		request, key string
		statuses     []int
		want         int
	}{
		{"GET /v1/kv/a", "", []int{dies, 404}, 404},
		{"PUT /v1/kv/a//b%2F..%2Fc?ttl=1s", "", []int{dies, 201}, 201},
		{"PUT /v1/kv/a", "mine", []int{dies, 201}, 201},
		{"PUT /v1/kv/a", "", []int{dies, 412}, 502},
		{"PUT /v1/kv/a", "", []int{dies, 503}, 502},
		{"PUT /v1/kv/a", "", []int{refuses, 412}, 412},
		{"PUT /v1/kv/a", "", []int{504, 201}, 504},
		{"POST /v1/txn", "", []int{dies, 200}, 200},
		{"POST /v1/batch", "", []int{dies, 200}, 502},
		{"POST /v1/batch", "", []int{503, dies, 200}, 502},
		{"POST /v1/batch", "", []int{refuses, 200}, 200},
		{"POST /v1/batch", "", []int{503, 200}, 200},
		{"DELETE /v1/kv?prefix=a", "", []int{dies, 200}, 502},
	} {
		method, path, _ := strings.Cut(test.request, " ")
		body := strings.Repeat("v", 100_000) // nginx keeps such a body in a file
		nodes, keys := scriptedNodes(t, test.statuses, path, body)

		r, err := startProxy(t, "nginx.conf", nodes).Do(t.Context(), method, path, body, "Idempotency-Key", test.key)
		if err != nil || r.Status != test.want {
			t.Errorf("%+v: got %+v, %v", test, r, err)
		}

		needsKey := method == http.MethodPut || path == "/v1/txn"
		for first := test.key; len(keys) > 0; {
			key := <-keys
			first = cmp.Or(first, key)
			if key != first || (key != "") != needsKey {
				t.Errorf("%+v: got Idempotency-Key %q after %q", test, key, first)
			}
		}
	}
}

func TestNginxServesAfter503AtAllNodes(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	nodes, _ := scriptedNodes(t, []int{503, 503, 503, 503, 503, 503, 503, 503, 200}, "/v1/kv/a", "")
	proxy := startProxy(t, "nginx.conf", nodes)
	for _, want := range []int{503, 200} { // the first request tries each node twice
		if r, err := proxy.Do(t.Context(), http.MethodGet, "/v1/kv/a", ""); err != nil || r.Status != want {
			t.Fatalf("got %+v, %v, want %d", r, err, want)
		}
	}
}
