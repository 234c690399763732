package dataplane

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// TestRequestIDsMatchModel opens and closes requests at random, and compares the lowest open number
// with a sorted list.
func TestRequestIDsMatchModel(t *testing.T) {
	t.Parallel()
	seeds := uint64(20)
	if testing.Short() {
		seeds = 1
	}

	for seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 1))
		r := &requestIDs{origin: 7, incarnation: partition.Incarnation{Number: 3, ID: 33}}
		var open []uint64 // sorted
		maxOpen := 1 << random.IntN(15)

		for range 40_000 {
			if len(open) == 0 || (len(open) < maxOpen && random.IntN(3) > 0) {
				want := r.newest + 1
				if len(open) > 0 {
					want = open[0]
				}
				id, lowest := r.OpenRequest()
				if lowest != want {
					t.Fatalf("seed %d: got lowest open number %d, want %d", seed, lowest, want)
				}
				wantID := entry.RequestID{Origin: 7, Incarnation: 3, IncarnationID: 33, Counter: r.newest}
				if id != wantID {
					t.Fatalf("seed %d: got ID %+v, want %+v", seed, id, wantID)
				}
				open = append(open, id.Counter)
				continue
			}

			i := random.IntN(len(open))
			if random.IntN(4) > 0 {
				i = 0 // most requests end in order
			}
			r.CloseRequest(entry.RequestID{Counter: open[i]})
			open = append(open[:i], open[i+1:]...)
		}
	}
}

func TestRequestIDsFromManyGoroutines(t *testing.T) {
	t.Parallel()
	r := &requestIDs{origin: 1, incarnation: partition.Incarnation{Number: 1, ID: 1}}
	slow, _ := r.OpenRequest()

	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			for range 5_000 {
				id, lowest := r.OpenRequest()
				if lowest != slow.Counter {
					t.Errorf("lowest open number: got %d, want %d", lowest, slow.Counter)
				}
				r.CloseRequest(id)
			}
		})
	}
	group.Wait()

	r.CloseRequest(slow)
	if _, lowest := r.OpenRequest(); lowest != r.newest {
		t.Errorf("lowest open number with one open request: got %d, want %d", lowest, r.newest)
	}
}

func BenchmarkRequestIDs(b *testing.B) {
	r := &requestIDs{origin: 1, incarnation: partition.Incarnation{Number: 1, ID: 1}}
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			id, _ := r.OpenRequest()
			r.CloseRequest(id)
		}
	})
}

// The connection to the primary breaks while a write or its response is in flight. The write's condition
// does not hold. The client learns that, and not that the outcome is unknown (Q4).
func TestConditionFailsAfterBrokenConnection(t *testing.T) {
	t.Parallel()
	const transaction = `{"checks":[{"key":"k","absent":true}],"then":[{"op":"put","key":"k","value":"v"}]`

	for _, test := range []struct {
		name, method, path, body string
		status                   int
		want                     string
	}{
		{"put", http.MethodPut, "/v1/kv/k", "v", 412, "precondition-failed"},
		{"batch", http.MethodPost, "/v1/batch", `{"operations":[{"op":"put","key":"k","value":"v","if_none_match":"*"}]}`, 200, `"status":412`},
		{"transaction", http.MethodPost, "/v1/txn", transaction + `}`, 200, `"succeeded":false`},
		{"transaction of two rounds", http.MethodPost, "/v1/txn", transaction + `,"else":[{"op":"get","key":"k"}]}`, 200, `"value":"large`},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 1)
				c.makePrimary("n1")
				if status, body := c.do("n2", http.MethodPut, "k", []byte(strings.Repeat("large", 100_000))); status != http.StatusCreated {
					t.Fatalf("put: got %d %s, want 201", status, body)
				}

				for _, lost := range [][2]partition.NodeID{{"n2", "n1"}, {"n1", "n2"}} {
					r, err := http.NewRequestWithContext(t.Context(), test.method, "http://"+c.node("n2").HTTPAddr()+test.path, strings.NewReader(test.body))
					if err != nil {
						t.Fatal(err)
					}
					r.Header.Set("Content-Type", "application/json")
					if test.method == http.MethodPut {
						r.Header.Set("If-None-Match", "*")
					}

					synctest.Wait() // the next write is the request, or its response
					c.network.Drop(string(lost[0]), string(lost[1]))
					response, err := c.client.Do(r)
					if err != nil {
						t.Fatal(err)
					}
					body, err := io.ReadAll(response.Body)
					response.Body.Close()
					if err != nil {
						t.Fatalf("a write from %s to %s is lost: read the response: %v", lost[0], lost[1], err)
					}
					if response.StatusCode != test.status || !strings.Contains(string(body), test.want) {
						t.Errorf("a write from %s to %s is lost: got %d %.200s, want %d with %s",
							lost[0], lost[1], response.StatusCode, body, test.status, test.want)
					}
				}
			})
		})
	}
}

// With five nodes, each node counts some partitions itself, and asks others for the rest.
func TestCountAndPagesOfSomePartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions, keys = 8, 60
		c := newCluster(t, 5, partitions)
		c.putAll(0, keys, "n1", "n2")
		c.putAll(0, 10, "n3")
		c.do("n4", http.MethodDelete, "key-0", nil)
		c.do("n4", http.MethodPut, "{tag}", nil)
		tagged := partition.OfString("{tag}", partitions)

		check := func(at partition.NodeID, prefix string, ids ...partition.ID) {
			t.Helper()
			all := []string{"{tag}"}
			for i := 1; i < keys; i++ {
				all = append(all, fmt.Sprintf("key-%d", i))
			}
			all = slices.DeleteFunc(all, func(key string) bool { return !slices.Contains(ids, partition.OfString(key, partitions)) })

			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if got, _, err := listing.Count(ctx, c.node(at).backend, listing.Query{}, ids); err != nil || got[0] != int64(len(all)) {
				t.Errorf("count of %v at %s: got %d, %v, want %d", ids, at, got, err, len(all))
			}

			q := &listing.Query{Prefix: []byte(prefix), Limit: 100, MaxBytes: 1 << 20}
			page, err := listing.GatherFrom(ctx, c.node(at).backend, q, ids, func(int) bool { return true })
			var got []string
			for _, i := range page.Items {
				got = append(got, string(i.Name))
			}
			want := slices.DeleteFunc(all, func(key string) bool { return !strings.HasPrefix(key, prefix) })
			slices.Sort(want)
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("keys %q of %v at %s: got %q, %v, want %q", prefix, ids, at, got, err, want)
			}
			if page.More {
				t.Errorf("keys %q of %v at %s: got More, want a single page", prefix, ids, at)
			}
		}

		for _, at := range []partition.NodeID{"n1", "n2", "n3", "n4", "n5"} {
			check(at, "", 0, 1, 2, 3, 4, 5, 6, 7)
			check(at, "", 6, 1, 6)
			check(at, "")
			check(at, "{tag}", (tagged+1)%partitions, tagged)
			check(at, "{tag}", (tagged+1)%partitions)
		}

		// A count never lacks a partition: it fails, or waits for the next primary.
		m := c.node("n1").backend.Map()
		failed := m.Partitions[0].Primary
		at := m.Nodes[slices.IndexFunc(m.Nodes, func(n partition.Node) bool { return !m.Partitions[0].Contains(n.ID) })].ID
		c.stop(failed)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if got, _, err := listing.Count(ctx, c.node(at).backend, listing.Query{}, []partition.ID{0, 1}); err == nil || got[0] != 0 {
			t.Errorf("count without a primary: got %d, %v, want an error", got, err)
		}

		c.removeFromInSync(failed)
		check(at, "", 0, 1, 2, 3, 4, 5, 6, 7)
	})
}

// With one partition, two of five nodes have no replica, and get no beacons.
func TestNodeStateOfNodesThatShareNoPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 1)
		<-time.After(time.Minute) // idle connections stay

		m := c.node("n1").backend.Map()
		var idle []partition.NodeID
		for _, n := range m.Nodes {
			if !m.Partitions[0].Contains(n.ID) {
				idle = append(idle, n.ID)
			}
		}

		want := func(after time.Duration, at, of partition.NodeID, state mapjson.NodeState) {
			t.Helper()
			<-time.After(after)
			if got := c.node(at).backend.NodeState(of); got != state {
				t.Errorf("after %v, %s sees %s as %s, want %s", after, at, of, got, state)
			}
		}

		for _, at := range m.Nodes {
			for _, of := range m.Nodes {
				want(0, at.ID, of.ID, "live")
			}
		}

		c.network.CutBoth(string(idle[0]), string(idle[1]))
		want(10100*time.Millisecond, idle[0], idle[1], "unreachable")

		c.network.HealAll()
		want(5*time.Second, idle[0], idle[1], "live")

		c.stop(idle[1])
		want(10*time.Millisecond, idle[0], idle[1], "unreachable")
	})
}
