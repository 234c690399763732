package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// secureNode is a testNode with certificates.
type secureNode struct {
	*testNode
	client *certs.Store
	addr   string
}

func openCertificates(t *testing.T, a *ca.CA, role certs.Role, name string) *certs.Store {
	t.Helper()
	dir := t.TempDir()
	if _, err := a.Write(dir, certs.Identity{Cluster: "shop", Role: role, Name: name}, nil, time.Hour, false); err != nil {
		t.Fatal(err)
	}
	s, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: role, Name: name})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func serveSecure(t *testing.T, f *fakeBackend, limits Limits, configure ...func(*testOptions)) *secureNode {
	t.Helper()
	a, err := ca.New("shop", time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	client := openCertificates(t, a, certs.Client, "admin")
	configure = append(configure, func(o *testOptions) { o.Certificates = openCertificates(t, a, certs.Node, "n4") })
	n := &secureNode{testNode: serve(t, f, limits, configure...), client: client}
	n.addr = strings.TrimPrefix(n.url, "http://")
	n.url = "https://" + n.addr

	connections := n.testNode.client.Transport.(*http.Transport)
	connections.DialTLSContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := connections.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return client.ClientHTTP(ctx, raw, addr) // HTTP/1.1
	}
	return n
}

// dialTLS opens a connection for raw HTTP/1.1.
func (n *secureNode) dialTLS(t *testing.T) *tls.Conn {
	t.Helper()
	c, err := n.client.ClientHTTP(t.Context(), n.dial(t), n.addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c.(*tls.Conn)
}

// http2Client returns a client with one connection for HTTP/2.
func (n *secureNode) http2Client(t *testing.T) *http.Client {
	t.Helper()
	transport := &http.Transport{DialContext: memnet.DialHTTP, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// Requests at the same time on one connection each get their own response, and have the permissions of their own
// token.
func TestConcurrentStreams(t *testing.T) {
	t.Parallel()
	n := protectHTTP2(t)
	const teams = 4
	for i := range teams {
		team := fmt.Sprintf("team%d", i)
		n.addToken(team, access.NoCapability, access.Grant{Prefix: team + "/", Verbs: access.Read | access.Write})
	}
	n.as("team0", "GET", "/v1/kv/team0/k", "").want(t, 404, "key-not-found") // opens the connection

	var requests sync.WaitGroup
	for i := range 100 {
		requests.Go(func() {
			team := fmt.Sprintf("team%d", i%teams)
			key := fmt.Sprintf("%s/key-%d", team, i)
			foreign := fmt.Sprintf("team%d/key-%d", (i+1)%teams, i+1)
			value := strings.Repeat(fmt.Sprint(i), 1+i*i)
			for _, test := range []struct {
				method, key string
				status      int
			}{{"PUT", key, 201}, {"GET", key, 200}, {"PUT", foreign, 403}, {"GET", foreign, 403}, {"GET", key, 200}} {
				body := ""
				if test.status == http.StatusCreated {
					body = value
				}

				got := n.as(team, test.method, "/v1/kv/"+test.key, body)
				what := fmt.Sprintf("%s %s as %s", test.method, test.key, team)
				if got.ProtoMajor != 2 {
					t.Errorf("%s: got %s, want HTTP/2", what, got.Proto)
				}
				if got.StatusCode != test.status {
					t.Errorf("%s: got status %d, want %d", what, got.StatusCode, test.status)
				}
				if test.status == 200 && string(got.body) != value {
					t.Errorf("%s: got value %.20q of %d bytes, want %.20q of %d",
						what, got.body, len(got.body), value, len(value))
				}
				partitionOfKey := partition.Of([]byte(test.key), len(n.Map().Partitions)).String()
				if id := got.Header.Get("Holdfast-Partition"); id != partitionOfKey {
					t.Errorf("%s: got Holdfast-Partition %q, want %q", what, id, partitionOfKey)
				}
			}
		})
	}
	requests.Wait()
}

// Over HTTP/2, a client that does not read its response delays no other request, and loses only this
// response.
func TestStalledStreamIsReset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		const value = 64 << 20 // the value is larger than the client's window
		f.values["a"] = fakeValue{value: make([]byte, value), sequence: 1}
		f.values["b"] = fakeValue{value: []byte("b"), sequence: 2}
		n := serveSecure(t, f, Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: value, WriteStallTimeout: time.Second})
		client := n.http2Client(t)

		stalled, err := client.Get(n.url + "/v1/kv/a")
		if err != nil {
			t.Fatal(err)
		}
		defer stalled.Body.Close()
		if n.isMemoryFree() {
			t.Error("no memory is reserved for the value")
		}

		other, err := client.Get(n.url + "/v1/kv/b")
		if err != nil || other.StatusCode != http.StatusOK {
			t.Errorf("other request: got %v, %v", other, err)
		}
		other.Body.Close()

		waittest.Within(t, soon, "the memory is released", n.isMemoryFree)
		if _, err := io.Copy(io.Discard, stalled.Body); err == nil {
			t.Error("the client got a truncated value without an error")
		}
	})
}

// A body that stops arriving ends its request with 408, over both versions.
func TestStalledBodyOverTLS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serveSecure(t, newFakeBackend("n4"), Limits{BodyStallTimeout: 100 * time.Millisecond})
		for name, client := range map[string]*http.Client{"HTTP/1.1": n.testNode.client, "HTTP/2": n.http2Client(t)} {
			reader, writer := io.Pipe()
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, n.url+"/v1/kv/a", reader)
			if err != nil {
				t.Fatal(err)
			}

			r.ContentLength = 1 << 20
			go writer.Write(make([]byte, 1000))
			resp, err := client.Do(r)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}

			body, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			writer.Close()
			if resp.StatusCode != http.StatusRequestTimeout || !strings.Contains(string(body), "request-timeout") {
				t.Errorf("%s: got %s %s, want 408", name, resp.Status, body)
			}
		}
	})
}

// A request with an unknown expectation is rejected, over both versions.
func TestUnknownExpectation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serveSecure(t, newFakeBackend("n4"), Limits{})
		for name, client := range map[string]*http.Client{"HTTP/1.1": n.testNode.client, "HTTP/2": n.http2Client(t)} {
			n.testNode.client = client
			path := "/v1/kv/" + url.PathEscape(name)
			if r := n.do("PUT", path, "v", "Expect", "miracles"); r.StatusCode != 417 {
				t.Errorf("%s: got %d %s, want 417", name, r.StatusCode, r.body)
			} else if r.ProtoMajor >= 2 { // over HTTP/1.1, net/http responds itself
				r.want(t, 417, "expectation-failed")
			}
			n.do("GET", path, "").want(t, 404, "key-not-found")
			n.do("PUT", path, "v", "Expect", "100-continue").want(t, 201, "")
		}
	})
}

func TestDisconnectOverTLS(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n4")
	f.overTCP = true
	sent := make(chan func(), 1)
	f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		sent <- func() { done(f.apply(&op), routing.Replied) }
	}
	n := serveSecure(t, f, Limits{})

	left := n.dialTLS(t)
	fmt.Fprint(left, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv")
	response := <-sent

	left.Close()
	waittest.Within(t, soon, "the disconnect is noticed", func() bool {
		return strings.Contains(string(n.metricsText(t)), "holdfast_gateway_client_disconnects_total 1\n")
	})
	response()
}

func (n *secureNode) metricsText(t *testing.T) []byte {
	t.Helper()
	return n.do("GET", "/metrics", "").body
}

func TestPlainRequestToSecureNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serveSecure(t, newFakeBackend("n4"), Limits{})

		client := memnet.NewHTTPClient()
		resp, err := client.Get("http://" + n.addr + "/v1/kv/a")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != 400 || !strings.Contains(string(body), "--certs-dir") {
			t.Errorf("got %s %s, want 400 with --certs-dir", resp.Status, body)
		}
		if got := resp.Header.Get("Holdfast-Node"); got != "n4" {
			t.Errorf("got Holdfast-Node %q, want n4", got)
		}

		plain := serve(t, newFakeBackend("n4"), Limits{})
		if err := tls.Client(plain.dial(t), &tls.Config{InsecureSkipVerify: true}).HandshakeContext(t.Context()); err == nil {
			t.Error("a node without certificates accepts TLS")
		}
	})
}

type revokedAdmin struct{}

func (revokedAdmin) Revoked(p *certs.Peer) bool { return p.Subject == "client/admin" }

// Every request verifies the client's certificate again. Soon the connection closes too.
func TestRevokedClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serveSecure(t, newFakeBackend("n4"), Limits{})
		idle := n.dialTLS(t)
		n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")

		n.gateway.certificates.SetRevocations(revokedAdmin{})
		if r := n.do("GET", "/v1/kv/a", ""); r.StatusCode != 0 { // the status is 0 if the connection has just closed
			r.want(t, 401, "certificate-rejected")
		}

		began := time.Now()
		idle.SetReadDeadline(began.Add(10 * time.Second))
		if _, err := idle.Read(make([]byte, 1)); err == nil || errors.Is(err, net.ErrClosed) {
			t.Errorf("idle connection: got %v, want it closed by the node", err)
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("idle connection: the read ended after %v, want at most 2s", took)
		}

		if resp, err := n.testNode.client.Get(n.url + "/v1/kv/a"); err == nil {
			resp.Body.Close()
			t.Errorf("new connection: got %s, want that the handshake fails", resp.Status)
		}
	})
}

// Over HTTP/2, each response that waits for its client counts as a connection. Its value is small, or in the budget.
func TestStalledStreamsAreLimited(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1 << 10, 32 << 10} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			f.values["a"] = fakeValue{value: make([]byte, size), sequence: 1}
			n := serveSecure(t, f, Limits{MaxConnections: 20})
			client := n.http2Client(t)
			client.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 1}

			statuses := map[int]int{}
			for range 50 {
				response, err := client.Get(n.url + "/v1/kv/a")
				if err != nil {
					t.Fatal(err)
				}
				defer response.Body.Close()
				statuses[response.StatusCode]++
			}
			if statuses[200] != 19 || statuses[429] != 31 {
				t.Errorf("values of %d bytes: got statuses %v, want 19 times 200 and 31 times 429", size, statuses)
			}
			if got, want := n.isMemoryFree(), size <= 4<<10; got != want {
				t.Errorf("values of %d bytes: memory is free: %t, want %t", size, got, want)
			}

			n.do("GET", "/v1/kv/a", "").want(t, 429, "too-many-connections")
			n.do("GET", "/livez", "").want(t, 200, "")
		})
	}
}

// After a pause of the process, a write that has waited in a socket is not applied, with any protocol.
func TestWritesSentDuringPauseAreNotApplied(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"HTTP/1.1", "HTTP/1.1 over TLS", "HTTP/2"} {
		for _, request := range [][3]string{
			{"PUT", "/v1/kv/a", "v"}, {"DELETE", "/v1/kv?prefix=a", ""},
			{"POST", "/v1/batch", `{"operations":[{"op":"delete","key":"a"}]}`}, {"POST", "/v1/txn", `{"then":[{"op":"delete","key":"a"}]}`},
		} {
			for _, isRead := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) { testPause(t, protocol, request, isRead) })
			}
		}
	}
}

// pausedBackend has a clock that jumps, as that of a process that was paused.
type pausedBackend struct {
	*fakeBackend
	paused      atomic.Int64
	pausesAtMap atomic.Bool // the pause comes when a handler has its request, and looks at the map
}

func (b *pausedBackend) Now() replica.Time {
	return b.fakeBackend.Now() + replica.Time(b.paused.Load())
}

func (b *pausedBackend) Map() *partition.Map {
	if b.pausesAtMap.Swap(false) {
		b.paused.Add(int64(time.Hour))
	}
	return b.fakeBackend.Map()
}

func testPause(t *testing.T, protocol string, request [3]string, isRead bool) {
	t.Helper()
	b := &pausedBackend{fakeBackend: newFakeBackend("n2")}
	b.values["a"] = fakeValue{value: []byte("newer"), sequence: 1}
	pausable := func(o *testOptions) { o.Backend = b }
	n := serve(t, b.fakeBackend, Limits{}, pausable)
	if protocol != "HTTP/1.1" {
		secure := serveSecure(t, b.fakeBackend, Limits{}, pausable)
		n = secure.testNode
		if protocol == "HTTP/2" {
			n.client = secure.http2Client(t)
		}
	}

	n.do("GET", "/livez", "").want(t, 200, "") // opens the connection
	b.pausesAtMap.Store(isRead)
	if !isRead {
		b.paused.Add(int64(time.Hour))
	}

	r, _ := http.NewRequest(request[0], n.url+request[1], strings.NewReader(request[2]))
	r.Header.Set("Content-Type", "application/json")
	if response, err := n.client.Do(r); err == nil {
		response.Body.Close()
		t.Errorf("%s over %s: got %s, want no response", request, protocol, response.Status)
	}

	synctest.Wait()
	if b.attempts() > 0 {
		t.Errorf("%s over %s: it was sent to a replica", request, protocol)
	}
}
