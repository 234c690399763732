package client_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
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
