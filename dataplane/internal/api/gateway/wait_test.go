package gateway

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestWaitForChange(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		path   string
		before string // the value before; "": none
		match  string // If-None-Match; "tag": the current ETag
		change func(n *testNode)
		status int
		body   string
	}{
		"another value":         {"?wait=50s", "v", "tag", func(n *testNode) { n.do("PUT", "/v1/kv/a", "w") }, 200, "w"},
		"a new value":           {"?wait=50s", "", "", func(n *testNode) { n.do("PUT", "/v1/kv/a", "w") }, 200, "w"},
		"deletion":              {"?wait=50s", "v", "*", func(n *testNode) { n.do("DELETE", "/v1/kv/a", "") }, 404, ""},
		"another expiry":        {"?wait=50s", "v", "tag", func(n *testNode) { n.do("PATCH", "/v1/kv/a?ttl=1h", "") }, 200, "v"},
		"not another expiry":    {"?wait=300ms&ignore=ttl", "v", "*", func(n *testNode) { n.do("PATCH", "/v1/kv/a?ttl=1h", "") }, 304, ""},
		"not another key":       {"?wait=300ms", "v", "tag", func(n *testNode) { n.do("PUT", "/v1/kv/ab", "w") }, 304, ""},
		"not for a value":       {"?wait=300ms", "", "", func(n *testNode) { n.do("PUT", "/v1/kv/b", "w") }, 404, ""},
		"a list of other ETags": {"?wait=50s", "v", `W/"0badcafe-1", "x"`, func(n *testNode) { n.do("PUT", "/v1/kv/a", "w") }, 200, "w"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				for _, self := range []partition.NodeID{"n2", "n4"} { // the primary, and a node without a replica
					for _, method := range []string{"GET", "HEAD"} {
						n := serve(t, newFakeBackend(self), Limits{})
						var headers []string
						if test.before != "" {
							tag := n.do("PUT", "/v1/kv/a", test.before).want(t, 201, "").Header.Get("ETag")
							headers = []string{"If-None-Match", test.match}
							if test.match == "tag" {
								headers[1] = tag
							}
						}

						got := make(chan response, 1)
						go func() { got <- n.do(method, "/v1/kv/a"+test.path, "", headers...) }()
						waittest.Within(t, soon, "the request waits", func() bool { return n.gateway.openWatches() == 1 || len(got) == 1 })
						test.change(n)

						r := <-got
						if r.StatusCode != test.status || (method == "GET" && test.body != "" && string(r.body) != test.body) {
							t.Errorf("%s at %s: got %d %s, want %d %s", method, self, r.StatusCode, r.body, test.status, test.body)
						}
						if got := r.Header.Get("Cache-Control"); got != "no-store" {
							t.Errorf("%s at %s: got Cache-Control %q, want no-store", method, self, got)
						}
						if r.Header.Get("Holdfast-Partition") == "" || (r.StatusCode < 400 && r.Header.Get("ETag") == "") {
							t.Errorf("%s at %s: got header %v, want that of an ordinary response", method, self, r.Header)
						}
					}
				}
			})
		})
	}
}

// A GET that has nothing to wait for gets its response at once.
func TestWaitIsNotNeeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{MaxConnections: 2})
		n.watch(t, "GET", "/v1/watch?prefix=", "").want("synced") // there can be no other watch
		n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")

		n.do("GET", "/v1/kv/a?wait=50s", "").want(t, 200, "")
		n.do("GET", "/v1/kv/a?wait=50s", "", "If-None-Match", `"0badcafe-99"`).want(t, 200, "")
		n.do("GET", "/v1/kv/a?wait=50s", "", "If-Match", `"0badcafe-99"`).want(t, 412, "")
		n.do("GET", "/v1/kv/none?wait=50s", "", "If-None-Match", "*").want(t, 404, "")

		for _, query := range []string{"wait=", "wait=0s", "wait=51s", "wait=1us", "wait=soon"} {
			n.do("GET", "/v1/kv/a?"+query, "").want(t, 400, "bad-timeout")
		}
		for _, query := range []string{"wait=1s&timeout=1s", "wait=1s&consistency=stale", "ignore=ttl", "wait=1s&ignore=all", "wait=1s&wait=2s"} {
			n.do("GET", "/v1/kv/a?"+query, "").want(t, 400, "bad-parameter")
		}
		n.do("GET", "/v1/kv/a?wait=1s", "", "If-None-Match", "x").want(t, 400, "bad-etag")
		n.do("PUT", "/v1/kv/a?wait=1s", "v").want(t, 400, "bad-parameter")
	})
}

// A client that has gone does not keep its watch until the wait times out.
func TestDisconnectEndsWait(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	f.overTCP = true
	n := serve(t, f, Limits{})
	c := n.dial(t)
	if _, err := c.Write([]byte("GET /v1/kv/a?wait=50s HTTP/1.1\r\nHost: a\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	waittest.Within(t, soon, "the request waits", func() bool { return n.gateway.openWatches() == 1 })
	c.Close()
	waittest.Within(t, soon, "the watch ends", func() bool { return n.gateway.openWatches() == 0 })
}

// The deadline of the last read is after the end of the wait.
func TestWaitRespondsAtItsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for _, wait := range []time.Duration{time.Millisecond, 100 * time.Millisecond} {
			started := time.Now()
			n.do("GET", "/v1/kv/a?wait="+wait.String(), "").want(t, 404, "key-not-found")
			if took := time.Since(started); took < wait {
				t.Errorf("got a response after %v, want one after %v", took, wait)
			}
		}
	})
}

// During an outage, watches that cannot start fill the queue. The waiters of a lock must not notice that.
func TestWaitBypassesStartQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		for range startSlots {
			n.gateway.watches.starts.slots <- struct{}{}
		}

		got := make(chan response, 1)
		go func() { got <- n.do("GET", "/v1/kv/a?wait=20s", "") }()
		waittest.Within(t, soon, "the request waits", func() bool { return n.gateway.openWatches() == 1 })
		n.do("PUT", "/v1/kv/a", "v")
		changedAt := time.Now()

		(<-got).want(t, 200, "")
		if took := time.Since(changedAt); took > time.Second {
			t.Errorf("the response came %v after the change, want at once", took)
		}
	})
}
