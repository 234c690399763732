package client_test

import (
	"fmt"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// fakeCluster is a cluster with one partition. It counts the requests of each node.
type fakeCluster struct {
	mu          sync.Mutex
	version     int
	store       int  // the store ID of all nodes
	holdsPolls  bool // long polls end without a change
	isDown      bool // requests for keys get 503
	primary     string
	stopping    string // this node closes each connection after its response
	urls        map[string]string
	keyRequests map[string]*atomic.Int32
	mapRequests atomic.Int32
}

func newFakeCluster(t *testing.T, names ...string) *fakeCluster {
	t.Helper()
	m := &fakeCluster{version: 1, store: 1, primary: names[0], urls: map[string]string{}, keyRequests: map[string]*atomic.Int32{}}
	for _, name := range names {
		m.keyRequests[name] = &atomic.Int32{}
		url, _ := serve(t, func(w http.ResponseWriter, r *http.Request) { m.handle(name, w, r) })
		m.urls[name] = url
	}
	return m
}

func (m *fakeCluster) handle(name string, w http.ResponseWriter, r *http.Request) {
	if wait, err := time.ParseDuration(r.URL.Query().Get("wait")); err == nil && m.holdsPolls {
		m.keyRequests[name].Add(1)
		select {
		case <-time.After(wait):
		case <-r.Context().Done():
		}
		w.Header().Set("ETag", r.Header.Get("If-None-Match"))
		w.WriteHeader(http.StatusNotModified)
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	switch r.URL.Path {
	case "/v1/partitions":
		m.mapRequests.Add(1)
		fmt.Fprintf(w, `{"version":%d,"partitions":[{"id":0,"epoch":%d,"primary":%q,"replicas":["n1","n2"]}]}`, m.version, m.version, m.primary)
	case "/v1/nodes":
		var nodes []string
		for id, url := range m.urls {
			// A later release may add values and fields, which must not stop direct routing.
			nodes = append(nodes, fmt.Sprintf(`{"id":%q,"store_id":"%016x","membership":"new","new":1,"http_addr":%q}`,
				id, m.store, strings.TrimPrefix(url, "http://")))
		}
		fmt.Fprintf(w, `{"version":%d,"nodes":[%s]}`, m.version, strings.Join(nodes, ","))
	default:
		if m.isDown {
			problem(http.StatusServiceUnavailable, "unavailable")(w, r)
			return
		}

		m.keyRequests[name].Add(1)
		role := map[string]string{"n1": "replica", "n2": "replica"}[name]
		if name == m.primary {
			role = "primary"
		} else if role == "" {
			role = "none"
		}

		if name == m.stopping {
			w.Header().Set("Connection", "close")
		}
		w.Header().Set("Holdfast-Role", role)
		w.Header().Set("Holdfast-Node", name)
		succeed(w, r)
	}
}

func (m *fakeCluster) client(t *testing.T, servers ...string) *client.Client {
	t.Helper()
	var urls []string
	for _, name := range servers {
		urls = append(urls, m.urls[name])
	}
	c, err := client.New(client.Config{Servers: urls, Timeout: 5 * time.Second, Routing: client.Direct})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// counts returns the number of key requests to n1, n2 and n3.
func (m *fakeCluster) counts() string {
	return fmt.Sprint(m.keyRequests["n1"].Load(), m.keyRequests["n2"].Load(), m.keyRequests["n3"].Load())
}

// The count of reads exceeds an int, which takes only hours on a 32-bit system.
func TestDirectReadsOutlastLargestInt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		c := m.client(t, "n3")
		c.SkipDirectReads(math.MaxInt - 1)
		for range 4 {
			if _, err := c.Get(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		if got := m.counts(); got != "2 2 0" {
			t.Errorf("requests by node %s, want 2 2 0", got)
		}
	})
}

func TestDirectRoutingUsesMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		c := m.client(t, "n3")

		for range 4 {
			if w, err := c.Put(t.Context(), "k", []byte("v")); err != nil || w.Info.Role != "primary" {
				t.Fatalf("Put: got %+v, %v, want role primary", w, err)
			}
		}
		if got := m.counts(); got != "4 0 0" {
			t.Errorf("after four writes: requests by node %s, want 4 0 0", got)
		}

		for range 4 {
			if _, err := c.Get(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		if got := m.counts(); got != "6 2 0" {
			t.Errorf("after four reads: requests by node %s, want 6 2 0", got)
		}

		if got := m.mapRequests.Load(); got != 1 {
			t.Errorf("%d map requests, want 1", got)
		}
	})
}

func TestDirectRoutingFollowsTheMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		c := m.client(t, "n3")
		put := func() string {
			w, err := c.Put(t.Context(), "k", []byte("v"))
			if err != nil {
				t.Fatal(err)
			}
			return w.Info.Node
		}

		if at := put(); at != "n1" {
			t.Fatalf("first write: got node %s, want n1", at)
		}

		m.mu.Lock()
		m.version = 2
		m.primary = "n2"
		m.mu.Unlock()
		put() // n1 forwards it and responds with the role replica
		deadline := time.Now().Add(5 * time.Second)
		for ; put() != "n2"; pass(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("5s after the primary changed, writes still go to the old one")
			}
		}
	})
}

func TestDirectRoutingWithoutMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, requests := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasPrefix(r.URL.Path, "/v1/kv/") {
				problem(http.StatusNotFound, "no-such-route")(w, r)
				return
			}
			succeed(w, r)
		})

		c, err := client.New(client.Config{Servers: []string{url}, Timeout: 2 * time.Second, Routing: client.Direct})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		if _, err := c.Put(t.Context(), "k", nil); err != nil || requests.Load() == 0 {
			t.Errorf("got %v after %d requests, want a success", err, requests.Load())
		}
	})
}

func TestDirectRoutingSkipsDeadNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		m.urls["n1"] = "http://" + memnet.FreeHTTPAddr()
		c := m.client(t, "n3")
		for range 3 {
			w, err := c.Put(t.Context(), "k", nil)
			if err != nil {
				t.Fatal(err)
			}
			if w.Info.Node != "n3" {
				t.Fatalf("got node %q, want n3", w.Info.Node)
			}
			if w.Info.Attempts > 2 {
				t.Fatalf("got %d attempts, want at most 2", w.Info.Attempts)
			}
		}
	})
}

// The map still names the stopping node as primary.
func TestDirectRoutingLeavesStoppingNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, "n1", "n2", "n3")
		c := m.client(t, "n3", "n1")
		wantAfterWrites := func(when, stopping, want string) {
			t.Helper()
			m.mu.Lock()
			m.stopping = stopping
			m.mu.Unlock()

			for range 3 {
				if _, err := c.Put(t.Context(), "k", nil); err != nil {
					t.Fatal(err)
				}
			}
			if got := m.counts(); got != want {
				t.Errorf("%s: requests by node %s, want %s", when, got, want)
			}
		}

		wantAfterWrites("while n1 stops", "n1", "1 0 2")
		pass(5 * time.Second)
		wantAfterWrites("5 s later", "", "4 0 2")
	})
}
