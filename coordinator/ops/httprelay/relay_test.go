package httprelay

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// relayTo makes the server relay requests for keys.
func (s *testServer) relayTo(receivers ...Server) {
	relay := &Relay{
		Client: s.client, Authorizer: s.authorizer, Paths: NodePaths, Logger: slog.New(slog.DiscardHandler),
		Receivers: func() []Server { return slices.Clone(receivers) },
	}
	s.mux.Handle("/", relay.Handler(http.NotFound))
}

// startNode starts a node that is ready, and authorizes and counts the requests for its handler.
func (c *testCluster) startNode(id string, handler http.HandlerFunc) (*testServer, *atomic.Int32) {
	n := c.start(certs.Node, id)
	requests := &atomic.Int32{}
	n.handle("/readyz", httpaccess.Public, func(http.ResponseWriter, *http.Request) {})
	n.handle("/v1/", httpaccess.CanView, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		handler(w, r)
	})
	return n, requests
}

// browser sends requests with a client certificate.
type browser struct {
	t      *testing.T
	client *Client
	token  string
}

func (c *testCluster) newBrowser(user string) *browser {
	b := &browser{c.t, NewClient(c.certificates(certs.Client, user), memnet.DialHTTP), c.token}
	b.client.transport.ResponseHeaderTimeout = 0
	c.t.Cleanup(b.client.Close)
	return b
}

// open sends a request with header fields, whose names and values alternate.
func (b *browser) open(to *testServer, method, path string, body io.Reader, headers ...string) *http.Response {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, "http://"+to.Addr+path, body)
	must(b.t, err)
	if b.token != "" {
		r.Header.Set("Authorization", "Bearer "+b.token)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	response, err := b.client.send(to.Server, r)
	must(b.t, err)
	return response
}

// want sends a request without a body, and checks the status and a part of the response.
func (b *browser) want(status int, text string, to *testServer, method, path string, headers ...string) {
	b.t.Helper()
	response := b.open(to, method, path, nil, headers...)
	defer response.Body.Close()
	if got, _ := io.ReadAll(response.Body); response.StatusCode != status || !strings.Contains(string(got), text) {
		b.t.Errorf("%s %s at %s: got %d %s, want %d with %q", method, path, to.ID, response.StatusCode, got, status, text)
	}
}

func respondOK(http.ResponseWriter, *http.Request) {}

func TestReceiverVerifiesOnlyTheToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		n1, requests := c.startNode("n1", respondOK)
		c1 := c.start(certs.Coordinator, "c1")
		careless := c.start(certs.Coordinator, "c2")
		c1.relayTo(n1.Server)
		careless.authorizer = nil // this server relays requests without a token too
		careless.relayTo(n1.Server)
		admin := c.newBrowser("admin")
		admin.want(200, "", c1, "POST", "/v1/txn")

		admin.token = ""
		admin.want(401, "token-required", c1, "POST", "/v1/txn")
		admin.want(401, "token-required", careless, "GET", "/v1/kv")
		admin.want(401, "token-required", careless, "GET", "/v1/kv", "Connection", "Holdfast-Relayed-For")
		admin.want(401, "token-required", n1, "GET", "/v1/kv", "Holdfast-Relayed-For", "")
		admin.token = c.token + "x"
		admin.want(401, "unauthenticated", careless, "GET", "/v1/kv")

		token, text := access.NewToken(access.TokenRandomness{2})
		token.Role = "nothing"
		admin.token = text
		c.change(access.SetRole{Role: access.Role{Name: "nothing"}})
		c.change(access.CreateToken{Token: token})
		admin.want(403, "needs the capability view", c1, "GET", "/v1/kv") // the certificates of both hops have view
		if got := requests.Load(); got != 1 {
			t.Errorf("got %d requests, want only the one with the permission", got)
		}
	})
}

func TestAuditLogHasAddressOfCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		n1, _ := c.startNode("n1", respondOK)
		n1.handle("/v1/txn", httpaccess.CanOperate, respondOK)

		c1 := c.start(certs.Coordinator, "c1")
		front := http.NewServeMux()
		c1.relayTo(n1.Server)
		relaying := c1.mux
		front.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
			r.RemoteAddr = "192.0.2.7:4711" // all connections in memory have the same address
			relaying.ServeHTTP(w, r)
		})
		c1.mux = front

		b := c.newBrowser("anna")
		b.want(200, "", c1, "POST", "/v1/txn", "X-Forwarded-For", "198.51.100.1")
		b.want(200, "", n1, "POST", "/v1/txn", "Holdfast-Relayed-For", "198.51.100.2:1")
		b.want(404, "", c1, "POST", "/v1/txn", "Holdfast-Relayed-For", "198.51.100.3:1")

		log := n1.audited(t)
		first, _, _ := strings.Cut(log, "\n")
		for _, want := range []string{`"addr":"192.0.2.7"`, `"via":"coordinator/c1"`, `"caller":"token/`} {
			if !strings.Contains(first, want) {
				t.Errorf("got %s, want %s in it", first, want)
			}
		}
		if strings.Contains(log, "198.51.100.") {
			t.Errorf("a client has chosen its address: %s", log)
		}
	})
}

func TestRequestIsRelayedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c1 := c.start(certs.Coordinator, "c1")
		c1.handle("/readyz", httpaccess.Public, respondOK)
		c1.relayTo(c1.Server)
		c.newBrowser("anna").want(404, "", c1, "GET", "/v1/kv/a")
	})
}

func TestRequestAndResponseAreUnchanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		n1, _ := c.startNode("n1", func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			w.Header().Set("Content-Encoding", "gzip")
			w.Header().Set("Retry-After", "7")
			w.WriteHeader(http.StatusInsufficientStorage)
			fmt.Fprint(w, r.RequestURI, " ", r.Header.Get("Idempotency-Key"), " ", string(body))
		})

		c1 := c.start(certs.Coordinator, "c1")
		b := c.newBrowser("anna")
		c1.relayTo(n1.Server)

		const path = "/v1/kv/a%2F%FF?prefix=a;b"
		response := b.open(c1, "PUT", path, strings.NewReader("value"), "Idempotency-Key", "k", "Origin", "https://"+c1.Addr, "Expect", "100-continue")
		got, err := io.ReadAll(response.Body)
		must(t, err)
		if response.StatusCode != 507 {
			t.Errorf("got status %d, want 507", response.StatusCode)
		}
		if want := path + " k value"; string(got) != want {
			t.Errorf("got the body %q, want %q", got, want)
		}

		h := response.Header
		wantHeaders := map[string]string{"Content-Encoding": "gzip", "Retry-After": "7", "Holdfast-Node": "n1"}
		for name, want := range wantHeaders {
			if got := h.Get(name); got != want {
				t.Errorf("got %s %q, want %q", name, got, want)
			}
		}
		if got := h["Content-Security-Policy"]; len(got) != 1 {
			t.Errorf("got Content-Security-Policy %q, want one value", got)
		}

		raw, err := b.client.connect(context.WithValue(t.Context(), serverKey{}, c1.Server), "tcp", "")
		must(t, err)
		defer raw.Close()
		fmt.Fprintf(raw, "PUT /v1/kv/a HTTP/1.1\r\nHost: c1\r\nAuthorization: Bearer %s\r\n\r\n", c.token)
		if line, _ := bufio.NewReader(raw).ReadString('\n'); !strings.Contains(line, "411") {
			t.Errorf("PUT without a length: got %q, want 411", line)
		}
	})
}

func TestDeadAndStuckServersAreSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		dead := Server{certs.Node, "n1", memnet.FreeHTTPAddr()}
		stuck := c.start(certs.Node, "n2")
		notReady := c.start(certs.Node, "n3")

		stuck.handle("/", httpaccess.Public, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/readyz" {
				t.Errorf("the stuck server has got %s, and could apply it later", r.URL)
			}
			memnet.Hang(w, r)
		})
		notReady.handle("/", httpaccess.Public, func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"code":"not-ready","detail":"its reason"}`, http.StatusServiceUnavailable)
		})
		ready, requests := c.startNode("n4", respondOK)
		b := c.newBrowser("anna")

		for i, test := range []struct {
			receivers []Server
			status    int
			text      string
		}{
			{[]Server{dead, stuck.Server, notReady.Server, ready.Server}, 200, ""},
			{[]Server{notReady.Server, dead}, 503, "its reason"},
			{[]Server{dead, stuck.Server}, 503, "Nothing was applied"},
			{slices.Repeat([]Server{stuck.Server}, 1000), 503, "Nothing was applied"},
			{nil, 503, "knows no address"},
		} {
			relay := c.start(certs.Coordinator, fmt.Sprint("c", i))
			began := time.Now()
			relay.relayTo(test.receivers...)
			b.want(test.status, test.text, relay, "DELETE", "/v1/kv/a")
			if time.Since(began) > maxProbes*probeTimeout {
				t.Errorf("case %d took %v", i, time.Since(began))
			}
		}

		if got := requests.Load(); got != 1 {
			t.Errorf("got %d requests, want 1", got)
		}
	})
}

// A write that has reached a server is not retried, neither at that server nor at another one.
func TestLostResponseIsOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, handler := range map[string]http.HandlerFunc{
		"dies":     func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"is stuck": memnet.Hang,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t)
				n1, first := c.startNode("n1", handler)
				n2, second := c.startNode("n2", respondOK)
				c1 := c.start(certs.Coordinator, "c1")
				b := c.newBrowser("anna")
				c1.relayTo(n1.Server, n2.Server)

				b.want(504, "outcome-unknown", c1, "DELETE", "/v1/kv/a", "Idempotency-Key", "k")
				if first.Load() != 1 || second.Load() != 0 {
					t.Errorf("got %d and %d requests, want 1 and 0", first.Load(), second.Load())
				}

				b.want(503, "unavailable", c1, "GET", "/v1/kv/a")
			})
		})
	}
}

// net/http waits for a response only after it has sent the whole body, and sends without a time limit.
func TestServerThatTakesNoBodyIsGivenUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		n1, _ := c.startNode("n1", func(http.ResponseWriter, *http.Request) {
			<-time.After(2 * exchangeTimeout)
			panic(http.ErrAbortHandler)
		})
		c1 := c.start(certs.Coordinator, "c1")
		began := time.Now()
		c1.relayTo(n1.Server)
		response := c.newBrowser("anna").open(c1, "PUT", "/v1/kv/a", strings.NewReader(strings.Repeat("x", 8<<20)))
		defer response.Body.Close()
		if took := time.Since(began); response.StatusCode != 504 || took > exchangeTimeout+time.Second {
			t.Errorf("got %d after %v, want 504 after %v", response.StatusCode, took, exchangeTimeout)
		}
		<-time.After(2 * exchangeTimeout) // the time is virtual; the node's handler returns
	})
}

// watchUntilRejected sends a line every 10 s, and the reason when the caller loses its permission.
func watchUntilRejected(n **testServer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, end := (*n).authorizer.Session(r).Follow(r.Context(), func(*access.Caller) error { return nil })
		defer end()
		controller := http.NewResponseController(w)
		controller.SetWriteDeadline(time.Time{})

		for ctx.Err() == nil {
			fmt.Fprintln(w, "bookmark")
			controller.Flush()
			if r.URL.Query().Has("stuck") {
				<-ctx.Done()
			}
			select {
			case <-ctx.Done():
			case <-time.After(10 * time.Second):
			}
		}
		fmt.Fprintln(w, httpaccess.LostPermission(ctx))
	}
}

func TestWatchStreamsUntilRevocation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		var n1 *testServer
		n1, _ = c.startNode("n1", watchUntilRejected(&n1))
		c1 := c.start(certs.Coordinator, "c1")
		b := c.newBrowser("anna")
		c1.relayTo(n1.Server)

		began := time.Now()
		if _, err := io.ReadAll(b.open(c1, "GET", "/v1/watch?stuck", nil).Body); err == nil || time.Since(began) != silenceTimeout {
			t.Errorf("a stuck node: got %v after %v, want a broken stream after %v", err, time.Since(began), silenceTimeout)
		}

		for _, body := range []string{"", "{}"} {
			response := b.open(c1, "POST", "/v1/watch", strings.NewReader(body))
			defer response.Body.Close()
			lines := bufio.NewReader(response.Body)
			began := time.Now()
			for i := range 30 { // this is longer than all timeouts of the server
				if line, err := lines.ReadString('\n'); line != "bookmark\n" || time.Since(began) != time.Duration(i)*10*time.Second {
					t.Fatalf("line %d: got %q, %v after %v, want each line at once", i, line, err, time.Since(began))
				}
			}
		}

		response := b.open(c1, "GET", "/v1/watch", nil)
		c.change(access.RevokeToken{ID: access.TokenID(c.token)})
		if rest, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(rest), "revoked") {
			t.Errorf("got %q, %v, want the reason and the end", rest, err)
		}
	})
}

func TestRelayIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var written atomic.Int64
		var endless atomic.Bool
		c := newTestCluster(t)
		n1, _ := c.startNode("n1", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/kv/large" {
				w.Header().Set("Content-Length", fmt.Sprint(64<<20))
			}
			http.NewResponseController(w).SetWriteDeadline(time.Time{})
			http.NewResponseController(w).Flush()
			for r.URL.Path == "/v1/kv/large" && written.Add(64<<10) < 64<<20 {
				if _, err := w.Write(make([]byte, 64<<10)); err != nil {
					return
				}
			}
			if endless.Load() {
				memnet.Hang(w, r)
			}
		})

		c1 := c.start(certs.Coordinator, "c1")
		b := c.newBrowser("anna")
		c1.relayTo(n1.Server)
		endless.Store(true)
		defer b.open(c1, "GET", "/v1/kv/large", nil).Body.Close()

		// Each caller gets 7/8 of what the others have left, until all 256 slots are taken.
		for i, share := range []int{224 - 1, 28, 3, 1, 0} {
			if i > 0 {
				token, text := access.NewToken(access.TokenRandomness{byte(16 * i)})
				token.Role = "admin"
				c.change(access.CreateToken{Token: token})
				b.token = text
			}
			for range share {
				response := b.open(c1, "GET", "/v1/watch", nil)
				defer response.Body.Close()
				if response.StatusCode != http.StatusOK {
					t.Fatalf("caller %d got %s within its share", i, response.Status)
				}
			}
			b.want(429, "overloaded", c1, "GET", "/v1/watch")
		}

		synctest.Wait()
		if written.Load() > 4<<20 {
			t.Errorf("the relay has taken %d bytes that its caller does not read", written.Load())
		}

		endless.Store(false)
		<-time.After(clientTimeout + 10*time.Second) // the time is virtual; the caller that does not read loses its slot
		b.want(200, "", c1, "GET", "/v1/watch")
	})
}

// Each operation of one kind of server is relayed by the other kind, unless it is about a single server.
func TestPathsMatchOpenAPIDocument(t *testing.T) {
	t.Parallel()
	ofOneServer := []string{"/v1/coordinator-report", "/v1/compact", "/v1/quarantine", "/v1/report", "/syncz"}
	paths := map[string][]string{"nodes": slices.Concat(NodePaths, ofOneServer), "coordinators": slices.Concat(CoordinatorPaths, ofOneServer)}
	for path, item := range openapitest.Load(t).Paths.Map() {
		for _, operation := range item.Operations() {
			if len(operation.Tags) == 1 && !slices.ContainsFunc(paths[operation.Tags[0]], func(p string) bool { return strings.HasPrefix(path+"/", p+"/") }) {
				t.Errorf("only %s have %s, and the other servers do not relay it", operation.Tags[0], path)
			}
		}
	}
}
