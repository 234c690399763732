package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestDirectRoutingIgnoresOlderMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2")
		m.version = 2
		m.primary = "n2"
		c := m.client(t, "n1")
		put := func() string {
			t.Helper()
			w, err := c.Put(t.Context(), "k", []byte("v"))
			if err != nil {
				t.Fatal(err)
			}
			return w.Info.Node
		}

		if at := put(); at != "n2" {
			t.Fatalf("first write: got node %s, want n2", at)
		}

		m.mu.Lock()
		// n2 now responds with the role replica, so the client fetches the map.
		m.version = 1
		m.primary = "n1"
		m.mu.Unlock()
		before := m.mapRequests.Load()
		for deadline := time.Now().Add(10 * time.Second); m.mapRequests.Load() < before+3; pass(10 * time.Millisecond) {
			if at := put(); at != "n2" {
				t.Fatalf("after a map of version 1: got node %s, want n2 as in version 2", at)
			}
			if time.Now().After(deadline) {
				t.Fatalf("%d map requests in 10s, want 3", m.mapRequests.Load()-before)
			}
		}

		m.mu.Lock()
		m.version = 3
		m.mu.Unlock()
		for deadline := time.Now().Add(10 * time.Second); put() != "n1"; pass(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("10s after a map of version 3, writes still go to the old primary")
			}
		}
	})
}

func TestMapRefreshIsRateLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var maps atomic.Int64
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasPrefix(r.URL.Path, "/v1/kv/") {
				maps.Add(1)
				problem(http.StatusNotFound, "no-such-route")(w, r)
				return
			}
			succeed(w, r)
		})

		c, err := client.New(client.Config{Servers: []string{url}, Timeout: 5 * time.Second, Routing: client.Direct})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		start := time.Now()
		const writes = 200
		for n := range writes {
			if _, err := c.Put(t.Context(), fmt.Sprint(n), nil); err != nil {
				t.Fatal(err)
			}
		}

		if limit := 2 + int64(time.Since(start)/(100*time.Millisecond)); maps.Load() > limit {
			t.Errorf("%d map requests in %v, want at most %d", maps.Load(), time.Since(start), limit)
		}
	})
}

// movingName stands for a DNS name or a load balancer, which leads first to an old cluster and then to a restored one.
// Both clusters keep running, and the old one has the higher map version.
type movingName struct {
	old, restored *fakeCluster
	url           string
	isMoved       atomic.Bool
	hidesMap      atomic.Bool // requests for the map fail
}

func newMovingName(t *testing.T) (*movingName, *client.Client) {
	t.Helper()
	n := &movingName{old: newFakeCluster(t, "n1", "n2"), restored: newFakeCluster(t, "n1", "n2")}
	n.old.version = 100
	n.restored.store = 2

	n.url, _ = serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case n.hidesMap.Load() && !strings.HasPrefix(r.URL.Path, "/v1/kv/"):
			problem(http.StatusForbidden, "forbidden")(w, r)
		case n.isMoved.Load():
			n.restored.handle("n2", w, r)
		default:
			n.old.handle("n2", w, r)
		}
	})

	c, err := client.New(client.Config{Servers: []string{n.url}, Routing: client.Direct})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return n, c
}

func (m *fakeCluster) keyRequestCount() int32 {
	return m.keyRequests["n1"].Load() + m.keyRequests["n2"].Load()
}

// The guides promise that a client leaves the old cluster 30 s after its configured servers have done so.
func TestDirectRoutingLeavesOldCluster(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		isBusy, hidesMap, isCopy bool
		within                   time.Duration
	}{
		"busy client":                       {isBusy: true, within: 17 * time.Second},
		"idle client":                       {within: 30 * time.Second},
		"the map cannot be fetched":         {isBusy: true, hidesMap: true, within: 30 * time.Second},
		"the nodes have copied directories": {isBusy: true, isCopy: true, within: 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n, c := newMovingName(t)
				if test.isCopy {
					n.restored.store = n.old.store
				}
				put := func() {
					if _, err := c.Put(t.Context(), "k", []byte("v")); err != nil {
						t.Fatal(err)
					}
				}
				put()

				n.hidesMap.Store(test.hidesMap)
				n.isMoved.Store(true)
				for end := time.Now().Add(test.within); time.Now().Before(end); pass(time.Second) {
					if test.isBusy {
						put()
					}
				}

				before := n.old.keyRequestCount()
				for range 20 {
					put()
					pass(time.Second)
				}
				if got := n.old.keyRequestCount() - before; got != 0 {
					t.Errorf("%d of 20 writes went to the old cluster", got)
				}
				if isDirect := n.restored.keyRequests["n1"].Load() > 0; isDirect == test.hidesMap {
					t.Errorf("got direct writes to the new primary: %t, want %t", isDirect, !test.hidesMap)
				}
			})
		})
	}
}

// A client in use renews its map before that expires, so no request takes the way through a configured server.
func TestClientKeepsRoutingDirectly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, c := newMovingName(t)
		for range 100 {
			if _, err := c.Put(t.Context(), "k", []byte("v")); err != nil {
				t.Fatal(err)
			}
			pass(time.Second)
		}
		if got := n.old.keyRequests["n2"].Load(); got != 0 {
			t.Errorf("%d writes went to the configured server, want none", got)
		}
	})
}

// Fetching the map takes two round trips, which a distant client would add to each request after a pause.
func TestIdleClientDoesNotWaitForMapOfNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		m := newFakeCluster(t, "n1", "n2")
		m.urls["distant"], _ = serve(t, func(w http.ResponseWriter, r *http.Request) {
			pass(roundTrip)
			m.handle("n2", w, r)
		})
		c := m.client(t, "distant")
		put := func() client.ResponseInfo {
			t.Helper()
			w, err := c.Put(t.Context(), "k", []byte("v"))
			if err != nil {
				t.Fatal(err)
			}
			return w.Info
		}
		put()

		pass(time.Minute)
		if took := put().Duration; took > roundTrip {
			t.Errorf("the write after a pause took %v, want one round trip of %v", took, roundTrip)
		}

		pass(time.Second)
		if at := put().Node; at != "n1" {
			t.Errorf("the next write went to %s, want the primary n1", at)
		}
	})
}

// newClientOfCoordinator returns a client whose only configured server is a coordinator that relays no requests.
func newClientOfCoordinator(t *testing.T, m *fakeCluster) *client.Client {
	t.Helper()
	m.urls["c1"], _ = serveIntermediary(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Holdfast-Coordinator", "c1")
		if strings.HasPrefix(r.URL.Path, "/v1/kv/") {
			problem(http.StatusUnauthorized, "token-required")(w, r)
			return
		}
		m.handle("c1", w, r)
	})
	return m.client(t, "c1")
}

func TestIdleClientWaitsForMapOfCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newClientOfCoordinator(t, newFakeCluster(t, "n1", "n2"))
		for i := range 3 {
			if _, err := c.Put(t.Context(), "k", []byte("v")); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
			pass(time.Minute)
		}
	})
}

// A write with a long deadline is retried during a restore. The old cluster returns before the new one opens.
func TestRetriesLeaveOldCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, c := newMovingName(t)
		n.old.isDown = true
		n.restored.isDown = true
		open := func(m *fakeCluster) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.isDown = false
		}
		time.AfterFunc(time.Second, func() { n.isMoved.Store(true) })
		time.AfterFunc(32*time.Second, func() { open(n.old) })
		time.AfterFunc(time.Minute, func() { open(n.restored) })

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if _, err := c.Put(ctx, "k", []byte("v")); err != nil {
			t.Fatal(err)
		}
		if n.old.keyRequestCount() != 0 {
			t.Error("the old cluster has acknowledged the write")
		}
	})
}

func TestWaitLeavesOldCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, c := newMovingName(t)
		n.old.holdsPolls = true
		time.AfterFunc(time.Second, func() { n.isMoved.Store(true) })

		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if _, err := c.Wait(ctx, "k", `"1-1"`); err != nil {
			t.Errorf("got %v, want the value of the new cluster", err)
		}
		if took := time.Since(began); took < 20*time.Second || took > 51*time.Second {
			t.Errorf("the new cluster responded after %v, want after one long poll, and within 50 s", took)
		}
	})
}

// A poll may outlast the map. The next one must wait for a new map, because the configured servers may be coordinators
// that cannot relay it.
func TestWaitWithoutDeadlineKeepsRoutingDirectly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2")
		m.holdsPolls = true
		c := newClientOfCoordinator(t, m)

		if _, err := c.Get(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
		pass(12 * time.Second) // the map is too young to be renewed, and expires during the first poll

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)
		_, err := c.Wait(ctx, "k", `"1-1"`)
		if ctx.Err() == nil {
			t.Errorf("got %v, want that the wait continues", err)
		}
	})
}

// A node that has just responded is alive, whereas the map may still list one that is not.
func TestDirectWaitStaysWithItsNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		m.holdsPolls = true

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(90*time.Second, cancel)
		if _, err := m.client(t, "n3").Wait(ctx, "k", `"1-1"`); err == nil {
			t.Fatal("the wait has ended without a change")
		}
		if got := m.counts(); got != "0 5 0" {
			t.Errorf("polls by node %s, want 0 5 0", got)
		}
	})
}

// The map expires during the first poll, which is no reason to move to a configured server.
func TestDirectWaitOutlastsItsMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		m.holdsPolls = true
		c := m.client(t, "n3")
		if _, err := c.Get(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
		pass(12 * time.Second)

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)
		if _, err := c.Wait(ctx, "k", `"1-1"`); err == nil {
			t.Fatal("the wait has ended without a change")
		}
		if got := m.keyRequests["n3"].Load(); got != 0 {
			t.Errorf("%d polls went to the configured server, want none", got)
		}
	})
}

// serveUnlessSilent serves a handler. While isSilent is set, it breaks the connection of each request instead.
func serveUnlessSilent(t *testing.T, isSilent *atomic.Bool, handler http.HandlerFunc) (url string) {
	t.Helper()
	url, _ = serve(t, func(w http.ResponseWriter, r *http.Request) {
		if isSilent.Load() {
			panic(http.ErrAbortHandler)
		}
		handler(w, r)
	})
	return url
}

// A name that does not respond may already lead to a restored cluster.
func TestNoNodeStandsInForName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2")
		var isSilent atomic.Bool
		name := serveUnlessSilent(t, &isSilent, func(w http.ResponseWriter, r *http.Request) { m.handle("n2", w, r) })
		c, err := client.New(client.Config{Servers: []string{name}, Routing: client.Direct})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Put(t.Context(), "k", []byte("v")); err != nil {
			t.Fatal(err)
		}

		isSilent.Store(true)
		pass(30 * time.Second)
		if _, err := c.Put(t.Context(), "k", []byte("v")); err == nil {
			t.Error("the old cluster has acknowledged a write after 30 s")
		}
	})
}

// The configured node fails, and is removed. Later its address belongs to a node of a cluster that is being restored.
func TestStandInsServeUntilConfiguredAddressResponds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := newFakeCluster(t, "n1", "n2")
		var isSilent, isTakenOver atomic.Bool
		old.urls["n3"] = serveUnlessSilent(t, &isSilent, func(w http.ResponseWriter, r *http.Request) {
			if isTakenOver.Load() {
				problem(http.StatusServiceUnavailable, "unavailable")(w, r)
				return
			}
			old.handle("n2", w, r)
		})
		c := old.client(t, "n3")
		put := func() error {
			_, err := c.Put(t.Context(), "k", []byte("v"))
			return err
		}
		if err := put(); err != nil {
			t.Fatal(err)
		}

		isSilent.Store(true)
		old.mu.Lock()
		delete(old.urls, "n3")
		old.mu.Unlock()
		for range 100 {
			pass(time.Second)
			if err := put(); err != nil {
				t.Fatalf("while the configured node is down: %v", err)
			}
		}

		isTakenOver.Store(true)
		isSilent.Store(false)
		for end := time.Now().Add(30 * time.Second); time.Now().Before(end); pass(time.Second) {
			_ = put() // either cluster may still get the write
		}
		if put() == nil {
			t.Error("the old cluster has acknowledged a write 30 s after the address was taken over")
		}
	})
}

// The address of the configured node is taken over by a restored cluster whose certificates the client cannot use.
func TestStandInsEndWhenHandshakeIsRefused(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]error{
		"another CA":           &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}},
		"rejected certificate": &net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")},
		"no TLS":               tls.RecordHeaderError{RecordHeader: [5]byte([]byte("HTTP/"))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				old := newFakeCluster(t, "n1", "n2", "n3")
				var isTakenOver atomic.Bool
				transport := &http.Transport{DisableKeepAlives: true}
				transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if isTakenOver.Load() && "http://"+addr == old.urls["n3"] {
						return nil, refusal
					}
					return memnet.DialHTTP(ctx, network, addr)
				}

				c, err := client.New(client.Config{Servers: []string{old.urls["n3"]}, Routing: client.Direct, Transport: transport})
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				if _, err := c.Put(t.Context(), "k", nil); err != nil {
					t.Fatal(err)
				}

				isTakenOver.Store(true)
				pass(30 * time.Second)
				if _, err := c.Put(t.Context(), "k", nil); err == nil {
					t.Error("the old cluster has acknowledged a write 30 s after the address was taken over")
				}

				before := old.keyRequestCount()
				for range c.Watch(t.Context(), "") {
					break
				}
				if old.keyRequestCount() != before {
					t.Error("a watch has gone to the old cluster")
				}
			})
		})
	}
}
