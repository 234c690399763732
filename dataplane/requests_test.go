package dataplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestEveryNodeHandlesAllKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		all := []partition.NodeID{"n1", "n2", "n3"}
		c.putAll(0, 60, all...)
		c.checkAll(0, 60, all...)
		for _, id := range all {
			if status, _ := c.do(id, http.MethodDelete, "key-0", nil); status != http.StatusNoContent {
				t.Errorf("delete at %s: got %d, want 204", id, status)
			}
			if status, _ := c.do(id, http.MethodGet, "key-0", nil); status != http.StatusNotFound {
				t.Errorf("get of a deleted key at %s: got %d, want 404", id, status)
			}
		}
	})
}

func TestSingleNodeCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 8)
		c.putAll(0, 20, "n1")
		c.checkAll(0, 20, "n1")
	})
}

// No node is primary of all partitions, so each node must read some keys as a secondary.
func TestEveryReplicaServesReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.putAll(0, 60, "n1")

		for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
			n := c.nodes[id]
			for i := range 60 {
				key := fmt.Appendf(nil, "key-%d", i)
				op := replica.Operation{Action: replica.Get, Partition: partition.Of(key, 8), Key: key}
				var a replica.Response
				waittest.Eventually(t, "a read from the replica of "+string(id), func() bool {
					response, read := n.replicas.published.Read(&op, c.now)
					a = response
					return read == metrics.ReadLocal
				})
				if want := fmt.Sprintf("value-%d", i); string(a.Value) != want {
					t.Fatalf("get %s at %s: got %q, want %q", key, id, a.Value, want)
				}
			}
		}
	})
}

// A node reads a large value from its own replica. It asks the primary if the value has a TTL, or
// if the node has no replica.
func TestEveryNodeReadsLargeValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 4)
		value := bytes.Repeat([]byte("large"), 100_000)
		for key, query := range map[string]string{"plain": "", "expiring": "?ttl=1h"} {
			if status, body := c.do("n1", http.MethodPut, key+query, value); status != http.StatusCreated {
				t.Fatalf("put %s: got %d %s, want 201", key, status, body)
			}
			for _, at := range []partition.NodeID{"n1", "n2", "n3", "n4"} {
				if status, body := c.do(at, http.MethodGet, key, nil); status != http.StatusOK || body != string(value) {
					t.Errorf("get %s at %s: got %d and %d bytes, want 200 and %d", key, at, status, len(body), len(value))
				}
			}
		}
	})
}

// Every node returns the format and the time left of a value, and can change the time.
func TestEveryNodeReturnsFormatAndTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 4)
		for i, at := range []partition.NodeID{"n1", "n2", "n3", "n4"} {
			user := c.goClient(at)
			var err error
			if i == 0 {
				_, err = user.Put(t.Context(), "page", []byte("packed"),
					client.ContentType("text/html"), client.ContentEncoding("gzip"), client.TTL(time.Minute))
			} else {
				_, err = user.Touch(t.Context(), "page", time.Duration(i)*time.Hour)
			}
			if err != nil {
				t.Fatal(err)
			}

			v, err := user.Get(t.Context(), "page")
			if err != nil {
				t.Fatalf("get at %s: %v", at, err)
			}
			if string(v.Data) != "packed" {
				t.Errorf("get at %s: got %q, want %q", at, v.Data, "packed")
			}
			if v.ContentType != "text/html" {
				t.Errorf("get at %s: got content type %q, want text/html", at, v.ContentType)
			}
			if v.ContentEncoding != "gzip" {
				t.Errorf("get at %s: got content encoding %q, want gzip", at, v.ContentEncoding)
			}
			limit := max(time.Minute, time.Duration(i)*time.Hour)
			if v.ExpiresIn > limit || v.ExpiresIn < limit-30*time.Second {
				t.Errorf("get at %s: got %v left, want %v or up to 30s less", at, v.ExpiresIn, limit)
			}

			if _, err := user.Touch(t.Context(), "absent", time.Hour); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("touch of an absent key at %s: got %v, want %v", at, err, client.ErrNotFound)
			}
		}
	})
}

// Every node lists the keys of all partitions, also of those without a replica on it.
func TestEveryNodeListsAllKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 8)
		var want []string
		large := bytes.Repeat([]byte("large"), 500_000)
		for i := range 300 {
			key, value := fmt.Sprintf("dir-%d/%03d", i/100, i), []byte("v")
			if i%100 == 50 {
				value = large
			}
			if status, body := c.do("n1", http.MethodPut, key, value); status != http.StatusCreated {
				t.Fatalf("put %s: got %d %s", key, status, body)
			}
			want = append(want, key)
		}

		for _, at := range []partition.NodeID{"n1", "n2", "n3", "n4"} {
			user := c.goClient(at)
			list := func(prefix string, options ...client.Option) (keys []string) {
				t.Helper()
				for i, err := range user.List(t.Context(), prefix, options...) {
					if err != nil {
						t.Fatalf("list %q at %s: %v", prefix, at, err)
					}
					keys = append(keys, i.Key)
					if size := len(i.Value); !i.IsPrefix && size > 0 && size != i.Size {
						t.Errorf("%s has %d bytes, want %d", i.Key, size, i.Size)
					}
				}
				return keys
			}

			for what, got := range map[string][]string{
				"all keys": list(""), "pages of 7 keys": list("", client.PageSize(7)), "with values": list("", client.WithValues()),
			} {
				if !slices.Equal(got, want) {
					t.Errorf("%s at %s: got %d keys: %.200q, want %d", what, at, len(got), got, len(want))
				}
			}
			if got := list("dir-1/", client.After("dir-1/120")); len(got) != 79 {
				t.Errorf("a prefix and a start at %s: got %d keys: %q, want 79", at, len(got), got)
			} else if got[0] != "dir-1/121" || got[78] != "dir-1/199" {
				t.Errorf("a prefix and a start at %s: got %s to %s, want dir-1/121 to dir-1/199", at, got[0], got[78])
			}
			if got := list("", client.Delimiter("/")); !slices.Equal(got, []string{"dir-0/", "dir-1/", "dir-2/"}) {
				t.Errorf("common prefixes at %s: got %q", at, got)
			}

			prefix := "dir-0/0" + strings.TrimPrefix(string(at), "n")
			if deleted, err := user.DeletePrefix(t.Context(), prefix); err != nil || deleted != 10 {
				t.Errorf("delete %s at %s: got %d, %v, want 10 keys", prefix, at, deleted, err)
			}
			want = slices.DeleteFunc(want, func(k string) bool { return strings.HasPrefix(k, prefix) })
		}
	})
}

// putWithKey puts a value with an Idempotency-Key. It returns the status and the ETag.
func (c *testCluster) putWithKey(at partition.NodeID, key, idempotencyKey, value string) (int, string) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodPut, "http://"+c.node(at).HTTPAddr()+"/v1/kv/"+key, strings.NewReader(value))
	if err != nil {
		c.t.Fatal(err)
	}
	request.Header.Set("Idempotency-Key", idempotencyKey)
	response, err := c.client.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close() //nolint:errcheck // the body was only read
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		c.t.Fatal(err)
	}
	return response.StatusCode, response.Header.Get("ETag")
}

// Writes are retried at every node: at once, after a failover, and after a restart of all nodes.
func TestRetriedWriteIsAppliedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 4)
		all := []partition.NodeID{"n1", "n2", "n3"}
		tags := map[string]string{}
		for i := range 12 {
			key := fmt.Sprintf("key-%d", i)
			status, tag := c.putWithKey(all[i%3], key, "create "+key, "first")
			if status != http.StatusCreated {
				t.Fatalf("put %s: got %d, want 201", key, status)
			}
			tags[key] = tag
			if status, _ := c.do("n1", http.MethodPut, key, []byte("second")); status != http.StatusOK {
				t.Fatalf("second put of %s: got %d, want 200", key, status)
			}
		}

		retry := func(when string, at ...partition.NodeID) {
			t.Helper()
			for key, tag := range tags {
				for _, id := range at {
					if status, got := c.putWithKey(id, key, "create "+key, "first"); status != http.StatusCreated || got != tag {
						t.Fatalf("%s, retried put of %s at %s: got %d %s, want 201 %s", when, key, id, status, got, tag)
					}
					if status, _ := c.putWithKey(id, key, "create "+key, "other"); status != http.StatusUnprocessableEntity {
						t.Fatalf("%s, idempotency key of %s with another value at %s: got %d, want 422", when, key, id, status)
					}
					if _, got := c.do(id, http.MethodGet, key, nil); got != "second" {
						t.Fatalf("%s, get %s: got %q, want \"second\"", when, key, got)
					}
				}
			}
		}

		retry("at once", all...)

		c.stop("n2")
		c.removeFromInSync("n2")
		retry("without n2", "n1", "n3")

		c.wipe("n2")
		c.start("n2")
		waittest.Eventually(t, "n2 in sync again, from snapshots", c.isFullyReplicated)

		for _, id := range all {
			c.stop(id)
		}
		for _, id := range all {
			c.start(id)
		}
		retry("after a restart", all...)
	})
}

// One expired value is read at every node, the other is never read.
func TestExpiredValuesAreDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 4)
		for _, key := range []string{"read", "unread"} {
			if status, body := c.do("n1", http.MethodPut, key+"?ttl=300ms", []byte("v")); status != http.StatusCreated {
				t.Fatalf("put %s: got %d %s, want 201", key, status, body)
			}
		}

		for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
			waittest.Eventually(t, "the value gone at "+string(id), func() bool {
				status, _ := c.do(id, http.MethodGet, "read", nil)
				return status == http.StatusNotFound
			})
		}

		id := partition.Of([]byte("unread"), 4)
		for _, n := range c.nodes {
			waittest.Eventually(t, "the unread value deleted on every replica", func() bool {
				a, ok := n.replicas.published.ReadStale(&replica.Operation{Action: replica.Get, Partition: id, Key: []byte("unread")})
				return ok && a.Outcome == replica.NotFound
			})
		}
	})
}

// The nodes' clocks jump by an hour. A value with a TTL of an hour expires, and the leases are
// renewed.
func TestConfiguredClockIsUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var offset atomic.Int64
		c := newConfiguredCluster(t, 3, 4, func(c *Config) {
			now := c.Clock
			c.Clock = func() replica.Time { return now().Add(time.Duration(offset.Load())) }
		})

		if status, body := c.do("n1", http.MethodPut, "k?ttl=1h", []byte("v")); status != http.StatusCreated {
			t.Fatalf("put: got %d %s, want 201", status, body)
		}
		all := []partition.NodeID{"n1", "n2", "n3"}
		for _, id := range all {
			if status, _ := c.do(id, http.MethodGet, "k", nil); status != http.StatusOK {
				t.Fatalf("get at %s before the expiry: got %d, want 200", id, status)
			}
		}

		offset.Store(int64(time.Hour))
		c.client.CloseIdleConnections() // to the nodes, this is a pause
		<-time.After(5 * time.Second)
		for _, id := range all {
			waittest.Eventually(t, "the value gone at "+string(id), func() bool {
				status, _ := c.do(id, http.MethodGet, "k", nil)
				return status == http.StatusNotFound
			})
		}
	})
}

// A key is written all the time, faster than a write commits, because the network is slow. A
// condition on the key must still fail at once, and not at the client's deadline.
func TestConditionFailsWhileKeyIsWritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		if status, body := c.do("n1", http.MethodPut, "hot", []byte("v")); status/100 != 2 {
			t.Fatalf("put: got %d %s, want 2xx", status, body)
		}

		names := []string{"n1", "n2", "n3"}
		for _, from := range names {
			for _, to := range names {
				if from != to {
					c.network.Delay(from, to, 2*time.Millisecond)
				}
			}
		}

		primary := c.coordinators.current.Partitions[0].Primary
		url := "http://" + c.nodes[primary].HTTPAddr() + "/v1/kv/hot"
		put := func(query string, header http.Header) int {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, url+query, bytes.NewReader([]byte("v")))
			if err != nil {
				t.Error(err)
				return 0
			}
			r.Header = header
			response, err := c.client.Do(r)
			if err != nil {
				t.Error(err)
				return 0
			}
			defer response.Body.Close()
			_, _ = io.Copy(io.Discard, response.Body)
			return response.StatusCode
		}

		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		written := make(chan struct{}, 1<<14)
		writers.Go(func() {
			ticks := time.NewTicker(2 * time.Millisecond)
			defer ticks.Stop()
			for ctx.Err() == nil {
				<-ticks.C
				writers.Go(func() {
					if s := put("", http.Header{}); s/100 != 2 {
						t.Errorf("put without a condition: got %d, want 2xx", s)
					}
					written <- struct{}{}
				})
			}
		})
		for range 100 {
			<-written
		}

		for range 4 {
			if s := put("?timeout=2s", http.Header{"If-None-Match": {"*"}}); s != http.StatusPreconditionFailed {
				t.Errorf("put if the key does not exist: got %d, want 412", s)
			}
		}
		stop()
		writers.Wait()
	})
}
