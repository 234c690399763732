package cluster_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// listenAt starts an HTTP server at an address, or at a free one if addr is "".
func listenAt(t *testing.T, addr string, handler http.Handler) *httptest.Server {
	s := memnet.NewHTTPServerAt(addr, handler)
	t.Cleanup(s.Close)
	return s
}

// startHTTPNode starts a node that responds to each request with its ID, the path and the body.
func startHTTPNode(t *testing.T, g *coordinatortest.Group, n int, retryTimeout time.Duration) (*cluster.Client, *httptest.Server) {
	t.Helper()
	transport := memnet.NewHTTPTransport()
	t.Cleanup(transport.CloseIdleConnections)
	var handler atomic.Pointer[cluster.HTTPForwarder]
	s := listenAt(t, "", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.Load().ServeHTTP(w, r) }))

	c := config(g, n)
	c.NothingToCopy = true
	c.Services = map[string]string{"kv": s.Listener.Addr().String()}
	client := join(t, c)

	handler.Store(&cluster.HTTPForwarder{
		Client: client, Service: "kv", Transport: transport, RetryTimeout: retryTimeout,
		Key: func(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/") },
		Handler: func(w http.ResponseWriter, r *http.Request, _ *cluster.Partition) error {
			body, _ := io.ReadAll(r.Body)
			w.WriteHeader(http.StatusAccepted)
			fmt.Fprintf(w, "%s %s %s", client.NodeID(), r.URL, body)
			return nil
		},
	})
	return client, s
}

// post sends a request with the body "body". receiver is its ReceiverHeader.
func post(t *testing.T, url, receiver string) (*http.Response, string) {
	t.Helper()
	return postBody(t, url, receiver, strings.NewReader("body"))
}

func postBody(t *testing.T, url, receiver string, content io.Reader) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, content)
	if err != nil {
		t.Fatal(err)
	}
	if receiver != "" {
		r.Header.Set(cluster.ReceiverHeader, receiver)
	}

	response, err := memnet.NewHTTPClient().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response, string(body)
}

func TestHTTPForwarder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 8, ReplicationFactor: 1, ExpectNodes: 2}
		g.Start()

		n1, first := startHTTPNode(t, g, 1, 50*time.Millisecond)
		if response, body := post(t, first.URL+"/key", ""); response.StatusCode != http.StatusServiceUnavailable || response.Header.Get("Retry-After") == "" {
			t.Errorf("before the placement: got %d %s, want 503 with Retry-After", response.StatusCode, body)
		}

		n2, second := startHTTPNode(t, g, 2, 50*time.Millisecond)
		waitPlaced(t, n1, n2)
		g.Stop(g.IDs...) // the primaries stay

		keys := map[partition.NodeID]string{} // one of each primary
		for i := 0; len(keys) < 2; i++ {
			key := fmt.Sprint("key", i)
			p, err := n1.GetPartition(key)
			if err != nil {
				t.Fatal(err)
			}
			keys[p.Configuration.Primary] = key
		}

		for id, key := range keys {
			for _, s := range []*httptest.Server{first, second} {
				response, body := post(t, s.URL+"/"+key+"?q=1", "")
				want := fmt.Sprintf("%s /%s?q=1 body", id, key)
				if response.StatusCode != http.StatusAccepted || body != want {
					t.Errorf("got %d %q, want 202 %q", response.StatusCode, body, want)
				}
				if got := response.Header.Get(cluster.ReceiverHeader); got != "" {
					t.Errorf("got the header %s: %s from %s, want none", cluster.ReceiverHeader, got, id)
				}
			}
		}

		route, err := n1.Protocol().Route(t.Context(), keys["n2"], "")
		if err != nil {
			t.Fatal(err)
		}
		if response, body := post(t, first.URL+"/"+keys["n2"], route.String()); response.StatusCode != http.StatusMisdirectedRequest {
			t.Errorf("n1 got a request for n2 and returned %d %q, want 421", response.StatusCode, body)
		}

		// n2 has exited, and other processes get its address.
		addr := second.Listener.Addr().String()
		second.Close()
		for _, test := range []struct {
			name    string
			status  int // of the other process; 0 for no process
			want    int
			message string
		}{
			{"nothing", 0, http.StatusServiceUnavailable, "refused"},
			{"a process that knows nothing of clusters", http.StatusOK, http.StatusBadGateway, "another process responded"},
			{"a server of another cluster", http.StatusMisdirectedRequest, http.StatusServiceUnavailable, "did not accept"},
		} {
			stop := func() {}
			if test.status != 0 {
				stop = listenAt(t, addr, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(test.status) })).Close
			}

			try := func() error {
				response, body := post(t, first.URL+"/"+keys["n2"], "")
				if response.StatusCode != test.want || !strings.Contains(body, test.message) {
					return fmt.Errorf("got %d %q, want %d with %q", response.StatusCode, body, test.want, test.message)
				}
				wantRetryAfter := test.want == http.StatusServiceUnavailable
				if got := response.Header.Get("Retry-After"); (got != "") != wantRetryAfter {
					return fmt.Errorf("got Retry-After %q, want the header: %t", got, wantRetryAfter)
				}
				return nil
			}

			err := try()
			if err != nil { // the first request may take the connection that the last process is closing
				err = try()
			}
			if err != nil {
				t.Errorf("%s at the address of n2: %v", test.name, err)
			}
			stop()
		}
	})
}

// The primary of a key is killed. Clients of the other server only wait for its successor. A large
// request is not kept in memory, so its client must retry it.
func TestHTTPForwarderRetriesRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 1}
		g.Start()
		clients := make([]*cluster.Client, 3)
		servers := make([]*httptest.Server, 3)
		for i := range clients {
			clients[i], servers[i] = startHTTPNode(t, g, i+1, coordinatortest.Timeout)
		}
		waitPlaced(t, clients...)
		primary, _ := clients[0].Map().Partition(0)
		first := slices.IndexFunc(clients, func(c *cluster.Client) bool { return c.NodeID() == primary.Primary })
		other := servers[(first+1)%3]
		servers[first].Close()
		_ = clients[first].Close(t.Context())

		large := strings.Repeat("x", 128<<10) // it is not retried. net/http reads up to 256 KiB of a request that gets an early response
		response, body := postBody(t, other.URL+"/key", "", strings.NewReader(large))
		isWhole := response.StatusCode == http.StatusAccepted && strings.HasSuffix(body, large)
		if !isWhole && response.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("large request: got %d with %d bytes, want the whole response or 503", response.StatusCode, len(body))
		}
		response, body = post(t, other.URL+"/key", "")
		if response.StatusCode != http.StatusAccepted {
			t.Errorf("got %d %q, want 202", response.StatusCode, body)
		}
		if want := " /key body"; !strings.HasSuffix(body, want) {
			t.Errorf("got the body %q, want it to end with %q", body, want)
		}
		if id, _, _ := strings.Cut(body, " "); id == string(primary.Primary) {
			t.Errorf("got a response of %s, want one of the next primary", id)
		}
	})
}

// The machine of the primary has lost its power: connections to it do not break, they only stay silent.
func TestHTTPForwarderGivesUpLostMachine(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 1}
		g.Start()

		clients := make([]*cluster.Client, 3)
		for i := range clients {
			clients[i], _ = startHTTPNode(t, g, i+1, coordinatortest.Timeout)
		}
		waitPlaced(t, clients...)

		primary, _ := clients[0].Map().Partition(0)
		first := slices.IndexFunc(clients, func(c *cluster.Client) bool { return c.NodeID() == primary.Primary })
		lost, _ := clients[0].Map().Node(primary.Primary)
		silent, err := memnet.ListenHTTP("") // this listener accepts nothing
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()

		responses := make(chan string, 2)
		for name, dial := range map[string]func(ctx context.Context) (net.Conn, error){
			"no connection": func(ctx context.Context) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
			"an open connection": func(ctx context.Context) (net.Conn, error) {
				return memnet.DialHTTP(ctx, "tcp", silent.Addr().String())
			},
		} {
			transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == lost.Services["kv"] {
					return dial(ctx)
				}
				return memnet.DialHTTP(ctx, network, addr)
			}}
			defer transport.CloseIdleConnections()

			client := clients[(first+1)%3]
			f := cluster.HTTPForwarder{
				Client: client, Service: "kv", Transport: transport, RetryTimeout: coordinatortest.Timeout, Key: func(*http.Request) string { return "key" },
				Handler: func(w http.ResponseWriter, _ *http.Request, _ *cluster.Partition) error {
					w.WriteHeader(http.StatusAccepted)
					return nil
				},
			}
			go func() {
				response := httptest.NewRecorder()
				f.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/key", strings.NewReader("body")))
				responses <- fmt.Sprintf("%s: %d", name, response.Code)
			}()
		}

		g.CutOff(string(primary.Primary), coordinatortest.Both)
		var got []string
		for len(got) < 2 {
			select {
			case response := <-responses:
				got = append(got, response)
			case <-time.After(coordinatortest.Timeout):
				t.Fatalf("got only the responses %q", got)
			}
		}

		slices.Sort(got)
		if want := []string{"an open connection: 502", "no connection: 202"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// The coordinators of an ephemeral cluster have no leader for some seconds, so its servers serve nothing.
// No map follows when they may continue.
func TestHTTPForwarderWaitsForLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Configure = func(c *coordinator.Config) {
			c.Application = "cache"
			c.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, ExpectNodes: 1, Ephemeral: true}
		}
		g.Start()
		client := join(t, ephemeralConfig(g, "n1", "host"))
		waitPlaced(t, client)
		p := partitionOf(t, client, 0)

		g.Stop(g.IDs...)
		coordinatortest.Eventually(t, "the expiry of the lease", func() bool { return !client.IsPrimary(p) })

		responded := make(chan int, 1)
		go func() {
			f := cluster.HTTPForwarder{
				Client: client, Service: "cache", RetryTimeout: coordinatortest.Timeout, Key: func(*http.Request) string { return "key" },
				Handler: func(w http.ResponseWriter, _ *http.Request, _ *cluster.Partition) error {
					w.WriteHeader(http.StatusAccepted)
					return nil
				},
				Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
					return nil, &net.OpError{Op: "dial", Err: io.ErrClosedPipe}
				}},
			}
			response := httptest.NewRecorder()
			f.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/key", strings.NewReader("body")))
			responded <- response.Code
		}()

		g.Start()
		coordinatortest.Eventually(t, "the next lease", func() bool { return client.IsPrimary(p) })
		select {
		case status := <-responded:
			if status != http.StatusAccepted {
				t.Errorf("got %d, want 202", status)
			}
		case <-time.After(5 * time.Second):
			t.Error("got no response, although the server is the primary again")
			<-responded
		}
	})
}

// The handler's error decides whether the request goes to the next primary.
func TestHTTPForwarderHandlesErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
		g.Start()
		c := config(g, 1)
		c.NothingToCopy = true
		client := join(t, c)
		waitPlaced(t, client)

		for _, test := range []struct {
			method string
			err    error
			want   int
		}{
			{http.MethodPut, nil, http.StatusOK},
			{http.MethodPut, fmt.Errorf("write: %w", cluster.ErrTooFewInSync), http.StatusServiceUnavailable},
			{http.MethodPut, fmt.Errorf("write: %w: %w", cluster.ErrOutcomeUnknown, cluster.ErrNotPrimary), http.StatusBadGateway},
			{http.MethodGet, fmt.Errorf("read: %w: %w", cluster.ErrOutcomeUnknown, cluster.ErrNotPrimary), http.StatusServiceUnavailable},
			{http.MethodPut, io.ErrUnexpectedEOF, http.StatusInternalServerError},
		} {
			f := cluster.HTTPForwarder{
				Client: client, Service: "kv", RetryTimeout: time.Millisecond, Key: func(*http.Request) string { return "key" },
				Handler: func(_ http.ResponseWriter, r *http.Request, p *cluster.Partition) error {
					if body, err := io.ReadAll(r.Body); err != nil || string(body) != "body" {
						t.Errorf("the handler read %q, %v, want %q", body, err, "body")
					}
					if !client.IsPrimary(p) {
						t.Errorf("the handler got %s, of which the node is not the primary", p.ID)
					}
					return test.err
				},
			}

			response := httptest.NewRecorder()
			f.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), test.method, "/key", strings.NewReader("body")))
			if response.Code != test.want {
				t.Errorf("%s with error %v: got %d, want %d", test.method, test.err, response.Code, test.want)
			}
		}
	})
}
