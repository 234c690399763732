package dataplane

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/partition"
)

const coldReadsMetric = "holdfast_storage_cold_reads_total"

// evict flushes all replicas, and removes their files from the page cache.
func (c *testCluster) evict() {
	c.t.Helper()
	check := func(err error) {
		if err != nil {
			c.t.Fatal(err)
		}
	}

	<-time.After(time.Second) // the secondaries apply the last entries
	for _, n := range c.nodes {
		for id := range n.replicas.storage.Sizes {
			snapshot, err := n.replicas.storage.Snapshot(id)
			check(err)
			snapshot.Close()
		}
	}

	self, err := procfs.Self()
	check(err)
	maps, err := self.ProcMaps()
	check(err)
	for _, m := range maps {
		if !strings.HasPrefix(m.Pathname, filepath.Dir(c.node("n1").cfg.DataDir)+"/") {
			continue
		}
		unix.Syscall(unix.SYS_MADVISE, m.StartAddr, m.EndAddr-m.StartAddr, unix.MADV_DONTNEED)
		file, err := os.Open(m.Pathname)
		check(err)
		check(file.Sync()) // dirty pages cannot be evicted, and this binary may skip syncs
		check(unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
		file.Close()
	}

	<-time.After(time.Second) // storage no longer trusts its last checks
}

func (c *testCluster) coldReads(reader string) (sum float64) {
	for id := range c.nodes {
		sum += c.metric(id, coldReadsMetric, reader)
	}
	return sum
}

func withClusterOnDisk(t *testing.T, test func(*testing.T, *testCluster)) {
	withRedisCluster(t, test, onDisk(faultfiles.DiskDir(t)))
}

// onDisk configures nodes for evict. Maintenance would read the files again.
func onDisk(dir string) func(*Config) {
	return func(c *Config) {
		c.DataDir = filepath.Join(dir, string(c.NodeID))
		c.ScrubRate = -1
		c.CompactRate = -1
	}
}

func (c *testCluster) wantStatus(at partition.NodeID, want int, request, body string, header ...string) {
	c.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, _ := http.NewRequestWithContext(c.t.Context(), method, "http://"+c.node(at).HTTPAddr()+path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	for _, field := range header {
		name, value, _ := strings.Cut(field, ": ")
		r.Header.Set(name, value)
	}
	response, err := c.client.Do(r)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != want {
		c.t.Errorf("%s at %s: got %d, want %d", request, at, response.StatusCode, want)
	}
}

// Each kind of request finds all files cold. It must wait for the disk itself, and no executor may.
func TestNoExecutorWaitsForTheDisk(t *testing.T) {
	withClusterOnDisk(t, func(t *testing.T, c *testCluster) {
		c.putLarge("key", 60)
		c.wantStatus("n1", 201, "PUT /v1/kv/large", strings.Repeat("v", 500_000))
		c.wantStatus("n1", 201, "PUT /v1/kv/once", "v", "Idempotency-Key: first")
		conn := c.dialRedis("n1")
		c.runRedis(conn, "SET counter 1 -> +OK\nHSET hash f v -> :1")

		overHTTP := func(want int, request, body string, header ...string) func() {
			return func() { c.wantStatus("n1", want, request, body, header...) }
		}
		overRedis := func(script string) func() { return func() { c.runRedis(conn, script) } }

		for _, test := range []struct {
			name, reader string
			run          func()
		}{
			{"local and forwarded GETs", "request", func() { c.checkLarge("n1", "key", 60) }},
			{"absent key", "request", overHTTP(404, "GET /v1/kv/key1x", "")},
			{"large value", "request", overHTTP(200, "GET /v1/kv/large", "")},
			{"stale read", "request", overHTTP(200, "GET /v1/kv/key1?consistency=stale", "")},
			{"condition", "request", overHTTP(412, "PUT /v1/kv/key1", "v", "If-None-Match: *")},
			{"idempotency record", "request", overHTTP(201, "PUT /v1/kv/once", "v", "Idempotency-Key: first")},
			{"batch", "request", overHTTP(200, "POST /v1/batch", `{"operations":[{"op":"get","key":"key2"},{"op":"delete","key":"key3"}]}`)},
			{"transaction", "request", overHTTP(200, "POST /v1/txn",
				`{"then":[{"op":"delete","key":"key4"},{"op":"delete","key":"key5"},{"op":"delete","key":"key6"}]}`)},
			{"transaction that reads", "request", overHTTP(200, "POST /v1/txn", `{"then":[{"op":"get","key":"large"},{"op":"get","key":"key7"}]}`)},
			{"list", "list", overHTTP(200, "GET /v1/kv?prefix=key", "")},
			{"Redis GET", "request", overRedis(`GET counter -> "1"`)},
			{"INCR", "request", overRedis(`INCR counter -> :2`)},
			{"HSET", "request", overRedis(`HSET hash g v -> :1`)},
			{"SCAN", "list", overRedis(`SCAN 0 MATCH key* -> ...`)},
			{"new TTL of a large value", "request", overRedis(`EXPIRE large 5 -> :1`)},
			{"expiry", "expiry", func() {
				<-time.After(5 * time.Second)
				c.runRedis(conn, `DBSIZE -> :59`)
			}},
		} {
			c.evict()
			before := c.coldReads(test.reader)
			test.run()
			if c.coldReads(test.reader) == before {
				t.Errorf("%s: no cold read by the %s", test.name, test.reader)
			}
			if n := c.coldReads("executor"); n > 0 {
				t.Fatalf("%s: executors have waited %v times for the disk", test.name, n)
			}
		}
	})
}

// All reads from the disks hang. Only the requests that need a disk fail.
func TestSaturatedDiskDelaysOnlyColdRequests(t *testing.T) {
	withClusterOnDisk(t, func(t *testing.T, c *testCluster) {
		c.putLarge("{a}", 20)
		c.putLarge("{a}z", 40)
		c.evict()
		c.checkLarge("n1", "{a}", 20)
		c.wantStatus("n1", 200, "GET /v1/kv?prefix={a}1", "")

		hang := make(chan struct{})
		for _, n := range c.nodes {
			for _, q := range []*executor.ColdQueue{n.replicas.cold.Keys, n.replicas.cold.Lists} {
				for range DefaultMaxColdReads {
					go q.Do(hang, time.Hour, func() { <-hang })
				}
			}
		}
		synctest.Wait()

		c.wantStatus("n1", 200, "GET /v1/kv?prefix={a}1", "")
		for id := range c.nodes {
			c.checkLarge(id, "{a}", 20)
			c.runRedis(c.dialRedis(id), "EXPIRE {a}1 1000 -> :1\nGET {a}z30 -> -TRYAGAIN...")
			for _, request := range []string{"GET /v1/kv/{a}z30?", "GET /v1/kv/{a}z30?consistency=stale&", "DELETE /v1/kv/{a}z30?"} {
				c.wantStatus(id, 429, request+"timeout=1s", "")
			}
		}

		// A transaction does not queue behind these reads while it holds locks.
		c.wantStatus("n1", 200, "POST /v1/txn",
			`{"then":[{"op":"delete","key":"{a}zz"},{"op":"delete","key":"b"},{"op":"delete","key":"c"},{"op":"delete","key":"d"}]}`)

		close(hang)
		c.checkLarge("n1", "{a}z", 40)
	})
}

func TestSecondaryLoadsKeyThatIsReadOften(t *testing.T) {
	withClusterOnDisk(t, func(t *testing.T, c *testCluster) {
		c.putAll(0, 1, "n1")
		c.evict()
		for id := range c.nodes {
			for i := 0; c.metric(id, "holdfast_reads_total", "local") == 0; i++ {
				if i == 1000 {
					t.Fatalf("%s forwards all reads", id)
				}
				c.checkAll(0, 1, id)
			}
		}
	})
}

// With a high rate, one sweep reads more leaves of the index than the expiry loader does by default.
func TestColdKeysExpireAtAnyRate(t *testing.T) {
	withRedisCluster(t, func(t *testing.T, c *testCluster) {
		var sets strings.Builder
		for i := range 500 {
			fmt.Fprintf(&sets, "SET {a}%0100d v EX 10 -> +OK\n", i)
		}
		conn := c.dialRedis("n1")
		if err := conn.RunPipeline(strings.TrimSpace(sets.String())); err != nil {
			t.Fatal(err)
		}
		c.evict()
		<-time.After(15 * time.Second)
		c.runRedis(conn, "DBSIZE -> :0")
	}, onDisk(faultfiles.DiskDir(t)), func(c *Config) { c.ExpiryRate = 100_000 })
}
