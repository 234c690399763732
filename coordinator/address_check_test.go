package coordinator_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// serveAddressChecks starts a process that replies to address checks at a peer address.
func serveAddressChecks(t *testing.T, g *coordinatortest.Group, addr string, store partition.StoreID, incarnation partition.Incarnation) {
	t.Helper()
	host, _, _ := strings.Cut(addr, ":")
	l, err := g.Host(host).Listen(addr, transport.Options{Streams: map[byte]func(net.Conn, *certs.Peer){
		mapclient.AddressCheckStream: func(c net.Conn, _ *certs.Peer) { mapclient.ServeAddressCheck(c, store, incarnation) },
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
}

// A node is accepted only when its advertised addresses lead to it.
func TestNodeWithWrongAddressIsNotAccepted(t *testing.T) {
	t.Parallel()
	// Coordinators check HTTP addresses over TCP. A server inside the bubble would stop its time.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Holdfast-Node", "n4") }))
	defer server.Close()
	httpAddr := server.Listener.Addr().String()

	synctest.Test(t, func(t *testing.T) {
		g, leader := startUnreplicatedGroup(t)
		serveAddressChecks(t, g, "n2:1", 102, newIncarnation(1, 12))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()

		// joinRejected starts a node whose registration is rejected, and returns the result of mapclient.Join.
		joinRejected := func(name, want string, change func(*mapclient.Config)) (joined chan error) {
			t.Helper()
			c := dataNodeConfig(nodeConfig(g, 4, newIncarnation(1, 14), partition.Incarnation{}))
			c.ServesAddressChecks = true
			c.HTTPAddr = httpAddr
			reasons := make(chan string, 1)
			var rejections atomic.Int64
			c.OnRejected = func(r *mapclient.RejectedError) {
				if rejections.Add(1) == 1 {
					reasons <- r.Reason
				}
			}
			t.Cleanup(func() {
				n := rejections.Load()
				limit := 2 * int64(coordinatortest.Timeout/time.Second)
				if n > limit {
					t.Errorf("%s: got %d registrations, want at most %d", name, n, limit)
				}
			})

			change(&c)
			joined = make(chan error, 1)
			go func() {
				n, err := mapclient.Join(ctx, c)
				if err == nil {
					_ = n.Close(t.Context())
				}
				joined <- err
			}()

			select {
			case got := <-reasons:
				if !strings.Contains(got, want) {
					t.Errorf("%s: got reason %q, want %q", name, got, want)
				}
			case err := <-joined:
				t.Fatalf("%s: Join returned %v, want it to wait", name, err)
			}
			if _, known := leader.Map().Node(c.NodeID); known {
				t.Errorf("%s: the node is in the map", name)
			}
			return joined
		}

		silent := joinRejected("the address of a node that is down", "its peer address n1:1 does not lead to it", func(c *mapclient.Config) {
			c.NodeID = "n5"
			c.Store = 105
			c.PeerAddr = "n1:1"
		})
		taken := joinRejected("the address of another node",
			"its peer address n2:1 does not lead to it: another process responds there", func(c *mapclient.Config) {
				c.NodeID = "n6"
				c.Store = 106
				c.PeerAddr = "n2:1"
			})

		late := joinRejected("its own address, before it listens", "its peer address n4:1 does not lead to it", func(*mapclient.Config) {})
		serveAddressChecks(t, g, "n4:1", 104, newIncarnation(1, 14))
		if err := <-late; err != nil {
			t.Errorf("when the node listens: %v", err)
		}

		stop()
		for name, joined := range map[string]chan error{"n5": silent, "n6": taken} {
			if err := <-joined; err == nil {
				t.Errorf("%s joined with the address of another node", name)
			}
		}
	})
}
