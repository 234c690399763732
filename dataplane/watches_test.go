package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/watchfeed"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// watcher has the keys that a watch has seen.
type watcher struct {
	t      *testing.T
	cancel context.CancelFunc
	done   sync.WaitGroup

	mu       sync.Mutex
	keys     map[string]string
	changes  map[string]int
	isSynced bool
	resyncs  int
	cursor   string
}

// startWatch begins a watch of all keys at a node.
func startWatch(t *testing.T, n *DataNode, cursor string) *watcher {
	t.Helper()
	w := &watcher{t: t, keys: map[string]string{}, changes: map[string]int{}}
	q := watch.Request{Target: watch.Target{Text: "key-"}, Initial: true, Values: true}
	if cursor != "" {
		var err error
		if q.Cursor, err = watch.ParseCursor(cursor, 8); err != nil {
			t.Fatal(err)
		}
	}

	var ctx context.Context
	ctx, w.cancel = context.WithCancel(t.Context())
	w.done.Go(func() {
		if err := n.backend.Watch(ctx, q, w.receive); !errors.Is(err, context.Canceled) {
			t.Errorf("watch: got %v, want %v", err, context.Canceled)
		}
	})
	t.Cleanup(w.stop)
	return w
}

func (w *watcher) stop() {
	w.cancel()
	w.done.Wait()
}

func (w *watcher) receive(c *watch.Content) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range c.Events {
		switch e.Kind {
		case watch.Resync:
			w.resyncs++
			w.isSynced = false
			w.keys = map[string]string{}
		case watch.Item:
			w.keys[string(e.Item.Name)] = string(e.Item.Value)
		case watch.Synced:
			w.isSynced = true
		case watch.Changed:
			w.changes[string(e.Write.Key)]++
			w.keys[string(e.Write.Key)] = string(e.Write.Value)
		default:
		}
	}

	if c.Offsets != nil {
		w.cursor = c.Offsets.Cursor()
	}
	return nil
}

// awaitKeys waits until the watch has the values of putAll for some keys.
func (w *watcher) awaitKeys(from, to int) {
	w.t.Helper()
	waittest.Eventually(w.t, fmt.Sprintf("a watch with keys %d to %d", from, to), func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		for i := from; i < to; i++ {
			if w.keys[fmt.Sprintf("key-%d", i)] != fmt.Sprintf("value-%d", i) {
				return false
			}
		}
		return w.isSynced || from > 0
	})
}

// Every node shows all changes, also those of partitions without a replica on it. A watch continues at
// another node, also after the loss of a primary.
func TestEveryNodeWatchesAllKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 8)
		all := []partition.NodeID{"n1", "n2", "n3", "n4"}
		c.putAll(0, 20, all...)

		var watchers []*watcher
		for _, id := range all {
			watchers = append(watchers, startWatch(t, c.node(id), ""))
		}
		for _, w := range watchers {
			w.awaitKeys(0, 20)
		}

		large := strings.Repeat("large", 400_000)
		c.putAll(20, 60, all...)
		if status, body := c.do("n2", http.MethodPut, "key-large", []byte(large)); status != http.StatusCreated {
			t.Fatalf("put: got %d %s", status, body)
		}
		for _, w := range watchers {
			w.awaitKeys(20, 60)
			waittest.Eventually(t, "a large value", func() bool {
				w.mu.Lock()
				defer w.mu.Unlock()
				return w.keys["key-large"] == large
			})
			waittest.Eventually(t, "a cursor", func() bool {
				w.mu.Lock()
				defer w.mu.Unlock()
				return w.cursor != ""
			})
		}

		watchers[3].stop()
		c.putAll(60, 70, "n1")
		for i, id := range all[:3] {
			resumed := startWatch(t, c.node(id), watchers[3].cursor)
			resumed.awaitKeys(60, 70)
			resumed.mu.Lock()
			if resumed.resyncs != 0 {
				t.Errorf("resumed at %s: got %d resyncs, want 0", id, resumed.resyncs)
			}
			for key, want := range map[string]int{"key-60": 1, "key-0": 0} {
				if got := resumed.changes[key]; got != want {
					t.Errorf("resumed at %s: got %d changes of %s, want %d", id, got, key, want)
				}
			}
			resumed.mu.Unlock()

			watchers[i].mu.Lock()
			for key, n := range watchers[i].changes {
				if n != 1 {
					t.Errorf("watch at %s: got %d changes of %s, want 1", id, n, key)
				}
			}
			watchers[i].mu.Unlock()
		}
	})
}

// A watch may continue at any node. So all nodes keep their whole history, also those that no watch reads from.
func TestWatchMakesAllNodesKeepChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.putAll(0, 20, "n1")
		waittest.Eventually(t, "read grants at n1", func() bool {
			n := c.node("n1")
			return !slices.ContainsFunc(n.cluster.Map().Partitions, func(p partition.Configuration) bool {
				return !n.replicas.published.Serves(&p, "n1", c.now())
			})
		})

		startWatch(t, c.node("n1"), "").awaitKeys(0, 20)
		const values, size = 10, 1 << 20
		for range values {
			if status, body := c.do("n1", http.MethodPut, "other", make([]byte, size)); status/100 != 2 {
				t.Fatalf("put: got %d %s", status, body)
			}
		}

		for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
			waittest.Eventually(t, "all changes at "+string(id), func() bool { return c.node(id).replicas.history.Bytes() >= values*size })
		}
	})
}

// A watch of one key learns of an expiry although the primary's sweep is seconds behind. That holds at each node, and also if the
// TTL is shortened by a write that the watch ignores.
func TestWatchedKeyExpiresOnTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 4, 1, func(c *Config) { c.ExpiryRate = 1 })
		write := func(method, path string) {
			if status, body := c.do("n1", method, path, nil); status/100 != 2 {
				t.Fatalf("%s %s: got %d %s", method, path, status, body)
			}
		}

		for i := range 400 {
			write(http.MethodPut, fmt.Sprintf("other-%d?ttl=1900ms", i))
		}

		nodes := []partition.NodeID{"n1", "n2", "n3", "n4"}
		var waits sync.WaitGroup
		for _, id := range nodes {
			for key, ttl := range map[string]string{"lock-" + string(id): "2s", "shortened-" + string(id): "1h"} {
				write(http.MethodPut, key+"?ttl="+ttl)
				waits.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					defer cancel()
					q := watch.Request{Target: watch.Target{Text: key, IsKey: true, IgnoreTTL: true}}
					err := c.node(id).backend.Watch(ctx, q, func(c *watch.Content) error {
						if c.Events[0].Kind == watch.Changed {
							cancel()
						}
						return nil
					})
					if !errors.Is(err, context.Canceled) {
						t.Errorf("%s: no event within a second of the expiry: %v", key, err)
					}
				})
			}
		}

		<-time.After(time.Second)
		for _, id := range nodes {
			write(http.MethodPatch, "shortened-"+string(id)+"?ttl=1s")
		}
		waits.Wait()

		// Only a stale list shows expired values.
		if _, body := c.request(c.node("n1"), http.MethodGet, "/v1/kv?limit=1&consistency=stale", nil); !strings.Contains(body, "other-") {
			t.Errorf("the sweep is not behind: the list is %s", body)
		}
	})
}

func TestFetchesOfMissedChangesAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const delay = 100 * time.Millisecond
		const rounds = 3
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.Limits.ResponseMemory = 16 << 20 })
		c.putAll(0, 8, "n1")
		c.network.Delay("n2", "n1", delay)
		fetcher := c.node("n1").backend.watches.Fetcher

		began := time.Now()
		var fetching sync.WaitGroup
		for range rounds * watchfeed.MinFetches {
			fetching.Go(func() {
				if _, ok := fetcher.Fetch(t.Context(), "n2", watch.Poll{Partitions: []watch.Followed{{}}}); !ok {
					t.Error("got no batch")
				}
			})
		}
		fetching.Wait()
		if got := int(time.Since(began) / delay); got != rounds {
			t.Errorf("got %d round trips, want %d", got, rounds)
		}
	})
}

// The polls of a silent node time out once, instead of once for every watch.
func TestSilentNodeDoesNotHoldUpFetches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.Limits.ResponseMemory = 16 << 20 })
		c.putAll(0, 8, "n1")
		fetch := func() bool {
			_, ok := c.node("n1").backend.watches.Fetcher.Fetch(t.Context(), "n2", watch.Poll{Partitions: []watch.Followed{{}}})
			return ok
		}

		c.network.Cut("n2", "n1")
		began := time.Now()
		var fetching sync.WaitGroup
		for range 20 * watchfeed.MinFetches {
			fetching.Go(func() { fetch() })
		}
		fetching.Wait()
		if took := time.Since(began); took >= 2*time.Second {
			t.Errorf("the fetches took %v of simulated time, want one timeout", took)
		}

		c.network.HealAll()
		waittest.Eventually(t, "a fetch from the node that is back", fetch)
	})
}

func TestChangesAreFilteredAtTheirSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		c.putAll(0, 1, "n1")
		<-time.After(time.Second) // the secondaries apply the write
		start, _ := c.node("n2").replicas.changes.Read(watch.Followed{}, watch.AllEntries())
		c.putAll(1, 3, "n1")
		<-time.After(time.Second)

		target := watch.Target{Text: "key-2"}
		from := watch.Followed{IsKnown: true, At: watch.Offset{Lineage: start.Lineage, Sequence: start.Last}}
		poll := watch.Poll{Kind: watch.Replay, Target: target.Digest(), Partitions: []watch.Followed{from}}
		if b, _ := c.node("n1").backend.watches.Fetcher.Fetch(t.Context(), "n2", poll); len(b.Entries) != 1 || b.Span() != 2 {
			t.Errorf("got %+v, want 1 of 2 entries", b)
		}
	})
}

// A watch does not wait for the polls in flight to time out, although they lack its target.
func TestNewWatchHurriesPolls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 8)
		c.putAll(0, 20, "n1")
		startWatch(t, c.node("n1"), "").awaitKeys(0, 20)

		errSynced := errors.New("synced")
		began := time.Now()
		for i := range 10 {
			q := watch.Request{Target: watch.Target{Text: fmt.Sprint("new-", i)}}
			err := c.node("n1").backend.Watch(t.Context(), q, func(*watch.Content) error { return errSynced })
			if !errors.Is(err, errSynced) {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took > watchfeed.PollInterval {
			t.Errorf("10 watches took %v of simulated time to begin, want less than one poll", took)
		}
	})
}
