package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func newClient(t *testing.T, config Config) *Client {
	t.Helper()
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// firstResponse returns the first response, even if it is an error. It skips servers that are not
// ready, fail or hang, and leaves time for the others.
func TestFirstResponseSkipsServersThatDoNotRespond(t *testing.T) {
	t.Parallel()
	type behavior = func(context.Context) error
	notReady := &ResponseError{Status: http.StatusServiceUnavailable}
	rejected := &ResponseError{Status: http.StatusConflict}
	broken := errors.New("connection refused")
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	returns := func(err error) func(context.Context) error {
		return func(ctx context.Context) error { return errors.Join(ctx.Err(), err) }
	}

	for name, c := range map[string]struct {
		servers     []behavior
		want        error // nil: responded
		asked       int
		unavailable bool
	}{
		"the first responds":        {[]behavior{returns(nil), returns(nil)}, nil, 1, false},
		"the first is not ready":    {[]behavior{returns(notReady), returns(nil)}, nil, 2, false},
		"the first fails":           {[]behavior{returns(broken), returns(nil)}, nil, 2, false},
		"the first hangs":           {[]behavior{hangs, returns(nil)}, nil, 2, false},
		"all but the last hang":     {[]behavior{hangs, hangs, returns(nil)}, nil, 3, false},
		"a rejection is a response": {[]behavior{returns(rejected), returns(nil)}, rejected, 1, false},
		"none responds":             {[]behavior{returns(broken), returns(notReady)}, broken, 2, true},
		"none responds, last hangs": {[]behavior{returns(notReady), hangs}, context.DeadlineExceeded, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				config := Config{Timeout: 2 * time.Second}
				for i := range c.servers {
					config.Servers = append(config.Servers, fmt.Sprintf("server%d:1", i))
				}
				cluster := newClient(t, config)

				asked := 0
				err := cluster.firstResponse(t.Context(), cluster.Servers(), func(ctx context.Context, server *Server) error {
					if want := fmt.Sprintf("http://server%d:1", asked); server.URL() != want {
						t.Errorf("asked %s, want %s", server.URL(), want)
					}
					asked++
					return c.servers[asked-1](ctx)
				})
				if !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
				if got := errors.Is(err, ErrUnavailable); got != c.unavailable {
					t.Errorf("errors.Is(%v, ErrUnavailable) = %t, want %t", err, got, c.unavailable)
				}
				if asked != c.asked {
					t.Errorf("asked %d servers, want %d", asked, c.asked)
				}
			})
		})
	}
}

func TestServerAddressMayHaveIPv6Zone(t *testing.T) {
	t.Parallel()
	const want = "http://[fe80::1%25eth0]:7070"
	for _, address := range []string{"[fe80::1%eth0]:7070", want} {
		if got := newClient(t, Config{Servers: []string{address}}).Servers()[0].URL(); got != want {
			t.Errorf("%s: got %s, want %s", address, got, want)
		}
	}
}

// Outside a container, the address that a coordinator advertises leads nowhere, or to another cluster.
func TestNodeRelaysCommandIfNoCoordinatorIsReachable(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		advertised string // the ID of the cluster at the coordinator's address, if there is one
		relayFails bool
		wantAt     any
		wantErr    error
	}{
		"reachable":                    {advertised: "ours", wantAt: "Coordinator"},
		"unreachable":                  {wantAt: "Node"},
		"another cluster":              {advertised: "theirs", wantAt: "Node"},
		"unreachable for the node too": {relayFails: true, wantErr: ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var appliedAt atomic.Value
				serve := func(role string, view mapjson.Cluster) (addr string) {
					server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						w.Header().Set("Holdfast-"+role, "id")
						switch {
						case r.Method != http.MethodPost:
							json.NewEncoder(w).Encode(view)
						case test.relayFails:
							http.Error(w, `{"code":"unavailable"}`, http.StatusServiceUnavailable)
						default:
							appliedAt.Store(role)
							w.Header().Set(adminjson.OperationHeader, r.Header.Get(adminjson.OperationHeader))
							fmt.Fprint(w, `{"done":true}`)
						}
					}))
					t.Cleanup(server.Close)
					return server.Listener.Addr().String()
				}

				leader := mapjson.Coordinator{ID: "c1", HTTPAddr: memnet.FreeHTTPAddr()}
				if test.advertised != "" {
					leader.HTTPAddr = serve("Coordinator", mapjson.Cluster{ID: test.advertised})
				}
				node := serve("Node", mapjson.Cluster{ID: "ours", Leader: "c1", Coordinators: []mapjson.Coordinator{leader}})
				transport := memnet.NewHTTPTransport()
				defer transport.CloseIdleConnections()

				c := newClient(t, Config{Servers: []string{node}, Transport: transport})
				_, err := c.Drain(t.Context(), "n1")
				if at := appliedAt.Load(); at != test.wantAt || !errors.Is(err, test.wantErr) {
					t.Errorf("got %v at %v, want %v at %v", err, at, test.wantErr, test.wantAt)
				}

				_, err = queryCoordinators[struct{}](t.Context(), c, "/v1/nodes")
				if (err == nil) != (test.advertised == "ours") {
					t.Errorf("got %v, want only our coordinator's response to count", err)
				}
			})
		})
	}
}
