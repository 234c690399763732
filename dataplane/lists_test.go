package dataplane

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
)

// listedPage is the JSON of a page.
type listedPage struct {
	Items          []struct{ Key, Value string }
	CommonPrefixes []string `json:"common_prefixes"`
	Next           string
	Snapshot       bool
}

func (p *listedPage) keys() (keys []string) {
	for _, item := range p.Items {
		keys = append(keys, item.Key)
	}
	return keys
}

func (p *listedPage) sum() (sum int) {
	for _, item := range p.Items {
		n, _ := strconv.Atoi(item.Value)
		sum += n
	}
	return sum
}

func (c *testCluster) list(at partition.NodeID, query string) (page listedPage) {
	c.t.Helper()
	status, body := c.request(c.node(at), http.MethodGet, "/v1/kv?"+query, nil)
	if err := json.Unmarshal([]byte(body), &page); err != nil || status != http.StatusOK {
		c.t.Errorf("list %s at %s: got %d %.300s", query, at, status, body)
	}
	return page
}

// delayLinks gives all messages between nodes a delay, and waits for the leases and for the nodes to measure it.
func (c *testCluster) delayLinks(oneWay time.Duration) {
	for from := range c.nodes {
		for to := range c.nodes {
			c.network.Delay(string(from), string(to), oneWay)
		}
	}
	<-time.After(30 * time.Second)
}

// listHolds returns how many holds the nodes have begun for lists.
func (c *testCluster) listHolds() (holds float64) {
	for id := range c.nodes {
		holds += c.metric(id, "holdfast_list_hold_seconds")
	}
	return holds
}

// repeat calls a function in each of some goroutines, until stop is called.
func repeat(goroutines int, f func(goroutine int)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i := range goroutines {
		running.Go(func() {
			for ctx.Err() == nil {
				f(i)
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// transfer moves one unit between two counters. It also increments the other keys.
func (c *testCluster) transfer(from, to string, others ...string) {
	increment := func(key string, delta int) string {
		return fmt.Sprintf(`{"op":"increment","key":%q,"delta":%d}`, key, delta)
	}
	operations := []string{increment(from, -1), increment(to, 1)}
	for _, key := range others {
		operations = append(operations, increment(key, 1))
	}

	body := `{"then":[` + strings.Join(operations, ",") + `]}`
	if _, _, err := c.goClient("n1").TxnJSON(c.t.Context(), []byte(body)); err != nil {
		c.t.Errorf("transfer from %s to %s: %v", from, to, err)
	}
}

// The transfers never pause, so only a hold can give a list its snapshot. Their home is the partition of {a},
// which has a higher slot than {bank}.
func TestListIsSnapshotAndDelaysNoOtherKey(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, prefix string
		oneWay       time.Duration
	}{
		{"one site", "account/", time.Millisecond},
		{"regions", "account/", 75 * time.Millisecond},
		{"hash tag", "{bank}/", time.Millisecond},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 5, 8)
				c.delayLinks(test.oneWay)
				timePut := func() time.Duration {
					began := time.Now()
					c.do("n2", http.MethodPut, "bystander", nil)
					return time.Since(began)
				}
				undisturbed := timePut()

				stopTransfers := repeat(8, func(i int) {
					<-time.After(rand.N(test.oneWay))
					c.transfer(fmt.Sprint(test.prefix, i, "a"), fmt.Sprint(test.prefix, i, "b"), fmt.Sprint("{a}/", i))
				})
				defer stopTransfers()
				stopPuts := repeat(1, func(int) {
					if took := timePut(); took > undisturbed {
						t.Errorf("a put of another key took %v, want at most %v", took, undisturbed)
					}
				})
				defer stopPuts()

				var listers sync.WaitGroup
				for _, at := range []partition.NodeID{"n1", "n3", "n4", "n5"} {
					listers.Go(func() {
						for range 5 {
							page := c.list(at, "values=true&prefix="+test.prefix)
							if !page.Snapshot || page.sum() != 0 {
								t.Errorf("got the page %+v at %s, want a snapshot whose sum is 0", page, at)
							}
							<-time.After(5 * test.oneWay)
						}
					})
				}
				listers.Wait()

				if c.listHolds() == 0 {
					t.Error("no list needed a hold")
				}
			})
		})
	}
}

func TestListWaitsForLockInsteadOfHolding(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.delayLinks(500 * time.Microsecond)
		defer repeat(1, func(int) {
			c.transfer("account/a", "account/b", "log")
			<-time.After(100 * time.Millisecond)
		})()

		for range 500 {
			if page := c.list("n2", "values=true&prefix=account/"); page.sum() != 0 {
				t.Fatalf("got the page %+v, want the sum 0", page)
			}
			<-time.After(time.Millisecond)
		}
		if got := c.listHolds(); got != 0 {
			t.Errorf("got %v holds, want none", got)
		}
	})
}

// renameKeys creates eight keys, and renames them back and forth until stop is called.
func (c *testCluster) renameKeys(maxPause time.Duration) (stop func()) {
	var conns []*redistest.Conn
	for i := range 8 {
		conns = append(conns, c.dialRedis("n1"))
		c.runRedis(conns[i], fmt.Sprintf("SET %da 1 -> +OK", i))
	}
	return repeat(len(conns), func(i int) {
		<-time.After(rand.N(maxPause))
		c.runRedis(conns[i], fmt.Sprintf("RENAME %[1]da %[1]db -> +OK\nRENAME %[1]db %[1]da -> +OK", i))
	})
}

func withRedisPort(c *Config) { c.RedisAddr = "127.0.0.1:0" }

// A Redis command has less than 3 s, which the rounds of a hold and the rest before it must fit into. A second hold
// would not, so none of the frequent flushes may take the writes after the first.
func TestCountsSucceedAcrossRegions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const oneWay = 75 * time.Millisecond
		c := newConfiguredCluster(t, 5, 8, func(c *Config) {
			withRedisPort(c)
			c.MemtableSize = 128 << 10
		})
		c.delayLinks(oneWay)
		defer c.renameKeys(oneWay)()

		var counters sync.WaitGroup
		for _, at := range []partition.NodeID{"n2", "n3", "n4"} {
			conn := c.dialRedis(at)
			counters.Go(func() {
				for range 15 {
					<-time.After(rand.N(2 * time.Second))
					c.runRedis(conn, "DBSIZE -> :8")
				}
			})
		}
		counters.Wait()
	})
}

// The sweep is always a little behind, so each KEYS meets overdue values on its later pages.
func TestKeysKeepsItsSnapshotWhileValuesExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 16, withRedisPort)
		c.delayLinks(time.Millisecond)
		conn := c.dialRedis("n1")
		var fill strings.Builder
		for i := range 4000 {
			fmt.Fprintf(&fill, "SET m%d%s x -> +OK\n", i, strings.Repeat("x", 900))
		}
		for i := range 400 {
			fmt.Fprintf(&fill, "SET s%d x PX %d -> +OK\n", i, 500+3*i)
		}
		for lines := range slices.Chunk(slices.Collect(strings.Lines(fill.String())), 50) {
			if err := conn.RunPipeline(strings.Join(lines, "")); err != nil {
				t.Fatal(err)
			}
		}

		c.runRedis(conn, "SET a! 1 -> +OK")
		defer repeat(1, func(int) { c.runRedis(conn, "RENAME a! z! -> +OK\nRENAME z! a! -> +OK") })()
		<-time.After(500 * time.Millisecond)

		duration := time.Second
		if testing.Short() {
			duration /= 4
		}

		lister := c.dialRedis("n2")
		for began := time.Now(); time.Since(began) < duration; {
			if reply, err := lister.Do("KEYS", "*!"); err != nil || len(reply.Items) != 1 {
				t.Fatalf("got %v, %v, want one key", reply, err)
			}
			<-time.After(rand.N(20 * time.Millisecond))
		}
	})
}

func TestOnlySnapshotsCauseHolds(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		c.delayLinks(time.Millisecond)
		defer c.renameKeys(time.Millisecond)()

		rounds := 10
		if testing.Short() {
			rounds = 2
		}

		conn := c.dialRedis("n2")
		for range rounds {
			for _, command := range [][]string{{"SCAN", "0"}, {"INFO", "keyspace"}, {"RANDOMKEY"}} {
				if reply, err := conn.Do(command...); err != nil || reply.Code() != "" {
					t.Fatalf("%s: got %v, %v", command, reply, err)
				}
			}
			if page := c.list("n2", "consistency=per_key"); page.Snapshot {
				t.Fatal("a list with consistency=per_key claims to be a snapshot")
			}
			c.runRedis(conn, "SELECT 1 -> +OK\nDBSIZE -> :0\nKEYS * -> []\nFLUSHDB -> +OK\nSELECT 0 -> +OK")
			<-time.After(time.Millisecond)
		}
		if got := c.listHolds(); got != 0 {
			t.Fatalf("got %v holds without a snapshot of the changing keys, want none", got)
		}

		for range 2 * rounds {
			c.runRedis(conn, "DBSIZE -> :8")
			if reply, err := conn.Do("KEYS", "*"); err != nil || len(reply.Items) != 8 {
				t.Errorf("KEYS: got %v, %v, want 8 keys", reply, err)
			}
			<-time.After(time.Millisecond)
		}
		if c.listHolds() == 0 {
			t.Error("neither KEYS nor DBSIZE needed a hold")
		}
	})
}

// Values of 300 KiB make each stream take several pages.
func TestStreamKeepsItsSnapshotAcrossPages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 8)
		for i := range 20 {
			c.do("n1", http.MethodPut, fmt.Sprint("m", i), []byte(strings.Repeat("x", 300<<10)))
		}
		c.delayLinks(time.Millisecond)
		defer repeat(4, func(i int) { c.transfer(fmt.Sprint("a", i), fmt.Sprint("z", i)) })()
		<-time.After(time.Second)

		for _, order := range []string{"false", "true"} {
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet,
				"http://"+c.node("n2").HTTPAddr()+"/v1/kv?values=true&reverse="+order, nil)
			request.Header.Set("Accept", "application/x-ndjson")
			response, err := c.client.Do(request)
			if err != nil {
				t.Fatal(err)
			}

			var all listedPage
			for lines := json.NewDecoder(response.Body); lines.More(); {
				var line struct {
					Key, Value string
					Snapshot   bool
				}
				if err := lines.Decode(&line); err != nil {
					t.Fatal(err)
				}
				all.Items = append(all.Items, struct{ Key, Value string }{line.Key, line.Value})
				all.Snapshot = line.Snapshot
			}
			_ = response.Body.Close()

			if len(all.Items) != 29 || !all.Snapshot || all.sum() != 0 {
				t.Errorf("reverse=%s: got %d lines with the sum %d, snapshot: %t; want 29 lines of a snapshot with the sum 0",
					order, len(all.Items), all.sum(), all.Snapshot)
			}
		}
	})
}

func TestListOmitsExpiredValuesBeforeTheSweep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) { c.ExpiryRate = 1 })
		for i := range 400 {
			c.do("n1", http.MethodPut, fmt.Sprintf("s/old/%d?ttl=2s", i), nil)
		}
		c.do("n1", http.MethodPut, "s/new/key?ttl=1h", nil)
		<-time.After(2*time.Second + time.Millisecond)

		want := []string{"s/new/key"}
		for _, query := range []string{"limit=1&reverse=true", "consistency=per_key", ""} {
			if page := c.list("n2", "prefix=s/&"+query); !slices.Equal(page.keys(), want) {
				t.Errorf("%s: got the keys %.100q, want %q", query, page.keys(), want)
			}
		}
		if got := c.list("n2", "prefix=s/&delimiter=/").CommonPrefixes; !slices.Equal(got, []string{"s/new/"}) {
			t.Errorf("got the common prefixes %q, want only s/new/", got)
		}

		var initial []string
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_ = c.node("n3").backend.Watch(ctx, watch.Request{Target: watch.Target{Text: "s/"}, Initial: true},
			func(content *watch.Content) error {
				for _, e := range content.Events {
					if e.Kind == watch.Synced {
						cancel()
					}
					if e.Kind == watch.Item {
						initial = append(initial, string(e.Item.Name))
					}
				}
				return nil
			})
		if !slices.Equal(initial, want) {
			t.Errorf("got the initial contents %.100q, want %q", initial, want)
		}

		if len(c.list("n2", "prefix=s/old/&consistency=stale").Items) == 0 {
			t.Error("the sweep is not behind")
		}
	})
}

// The estimate of a secondary lags behind the primary's clock by the latency of a commit.
func TestListOmitsValueThatHasJustExpired(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 1, func(c *Config) { c.ExpiryRate = 1 })
		c.delayLinks(50 * time.Millisecond)
		primary := c.node("n1").backend.Map().Partitions[0].Primary

		for _, at := range []partition.NodeID{"n1", "n2", "n3"} {
			expires := time.Now().Add(2 * time.Second)
			c.do(primary, http.MethodPut, "session?ttl=2s", nil)
			<-time.After(time.Until(expires))
			if page := c.list(at, ""); len(page.Items) > 0 {
				t.Errorf("got %+v at %s, want no key", page, at)
			}
		}
	})
}

// A commit that is merely slow is no reason to show the value, even without a snapshot.
func TestListWaitsForSlowExpiry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		c.do("n1", http.MethodPut, "session?ttl=2s", nil)
		primary := c.node("n1").backend.Map().Partitions[0].Primary
		<-time.After(2*time.Second - time.Millisecond)

		// The hold of a backup stops the commits, and is never resumed.
		stall := &hold.Request{ID: 1, Partitions: []partition.ID{0}, RoundTrip: time.Second}
		c.node(primary).replicas.executors.Hold(stall)
		<-time.After(time.Millisecond)

		if page := c.list(primary, "consistency=per_key"); len(page.Items) > 0 {
			t.Errorf("got %+v, want no key", page)
		}
	})
}

func TestListThatCannotHaveSnapshotNamesWayOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		c.do("n1", http.MethodPut, "session?ttl=2s", nil)
		primary := c.node("n1").backend.Map().Partitions[0].Primary
		for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
			if id != primary {
				c.stop(id)
				c.removeFromInSync(id)
			}
		}
		<-time.After(3 * time.Second) // the primary alone cannot commit the expiry

		status, body := c.request(c.node(primary), http.MethodGet, "/v1/kv", nil)
		if status != http.StatusServiceUnavailable || !strings.Contains(body, "consistency=per_key") {
			t.Errorf("got %d %s, want 503 with the way out", status, body)
		}
		if page := c.list(primary, "consistency=per_key"); len(page.Items) != 1 {
			t.Errorf("consistency=per_key: got %+v, want the key", page)
		}
	})
}

func TestListsInBothDirections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 8)
		for key := range strings.FieldsSeq("n o/1 o/2 o/3/a o/3/b o/4 o/5 p") {
			c.do("n1", http.MethodPut, key, nil)
		}

		for query, want := range map[string]string{
			"prefix=o/&reverse=true&limit=2":                      "[o/5 o/4] [] o/4",
			"prefix=o/&reverse=true&limit=2&before=o/4":           "[o/3/b o/3/a] [] o/3/a",
			"prefix=o/&reverse=true&limit=3&delimiter=/":          "[o/5 o/4] [o/3/] o/3/",
			"prefix=o/&reverse=true&delimiter=/&before=o/3/":      "[o/2 o/1] [] ",
			"prefix=o/&reverse=true&before=&after=o/3/b":          "[o/5 o/4] [] ",
			"after=o/1&before_base64=by8zL2I%3D":                  "[o/2 o/3/a] [] ",
			"after=p&before=n":                                    "[] [] ",
			"reverse=true&limit=1&consistency=stale&before=o/3/b": "[o/3/a] [] o/3/a",
		} {
			page := c.list("n2", query)
			if got := fmt.Sprint(page.keys(), page.CommonPrefixes, " ", page.Next); got != want {
				t.Errorf("%s: got %s, want %s", query, got, want)
			}
		}

		if status, body := c.request(c.node("n2"), http.MethodDelete, "/v1/kv?prefix=o/&before=o/2", nil); status != 400 {
			t.Errorf("a deletion with before: got %d %s, want 400", status, body)
		}
	})
}

func TestListsBelowClusterVersion6(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newClusterAt(t, partition.ClusterVersion5, 5, 8, func(*Config) {})
		c.putAll(0, 10, "n1")

		for _, query := range []string{"", "consistency=per_key"} {
			if page := c.list("n2", query); len(page.Items) != 10 || page.Snapshot {
				t.Errorf("%q: got %+v, want 10 keys that are no snapshot", query, page)
			}
		}
		for _, query := range []string{"reverse=true", "before=key-5"} {
			status, body := c.request(c.node("n2"), http.MethodGet, "/v1/kv?"+query, nil)
			if status != http.StatusBadRequest || !strings.Contains(body, "holdfast upgrade finish") {
				t.Errorf("%s: got %d %s, want 400 with the way out", query, status, body)
			}
		}
	})
}
