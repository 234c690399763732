package dataplane

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// isQuarantined reports whether a node has found a corrupt replica.
func (c *testCluster) isQuarantined(id partition.NodeID) bool {
	return c.metric(id, "holdfast_replicas_quarantined_total", "") > 0
}

// waitReplaced removes the marked replicas of a node as the coordinators do, and waits until the node has replaced them.
func (c *testCluster) waitReplaced(id partition.NodeID) {
	c.t.Helper()
	n := c.node(id)
	wasMarked := false
	waittest.Eventually(c.t, string(id)+" in sync again with another copy", func() bool {
		marked := n.heartbeat().CorruptReplicas
		for _, report := range marked {
			wasMarked = true
			c.coordinators.loseReplica(partition.Replica{Node: id, Store: n.replicas.self.Store}, report)
		}
		return wasMarked && len(marked) == 0 && c.isFullyReplicated()
	})
}

// corruptWAL replaces the last entry of a partition in the WAL of a stopped node by another one
// with the same position. Its checksum is correct, as if the hardware had changed the entry before
// the checksum was computed.
func (c *testCluster) corruptWAL(id partition.NodeID) {
	c.t.Helper()
	c.mu.Lock()
	dir := c.dirs[id]
	c.mu.Unlock()

	e, err := storage.Open(storage.Options{Dir: dir, NodeID: id, AddressSpace: 1 << 30})
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() {
		if err := e.Close(); err != nil {
			c.t.Error(err)
		}
	}()

	for _, r := range e.TakeRecovered() {
		if len(r.Log) == 0 || r.Log[len(r.Log)-1].Kind != entry.Put {
			continue
		}
		wrong := *r.Log[len(r.Log)-1]
		wrong.Value = []byte("wrong")
		synced := make(chan struct{})
		e.Append([]entry.Record{{Partition: r.Partition, Lineage: r.Lineage, Entry: &wrong}}, func() { close(synced) })
		<-synced
		return
	}
	c.t.Fatal("the log has no Put to replace")
}

func TestReplicaThatDiffersIsReplaced(t *testing.T) {
	t.Parallel()
	for _, id := range []partition.NodeID{"n2", "n1"} { // both have primaries
		t.Run(string(id), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newConfiguredCluster(t, 3, 2, func(c *Config) {
					c.Timings = replica.DefaultTimings()
					c.Timings.HashCheckInterval = 200 * time.Millisecond
				})

				c.putAll(0, 50, "n1", "n2", "n3")
				equal := func(id partition.NodeID) float64 { return c.metric(id, "holdfast_hash_checks_total", "equal") }
				waittest.Eventually(t, "a hash check with equal hashes", func() bool { return equal("n1")+equal("n2") > 0 })

				c.stop(id)
				c.corruptWAL(id)
				c.start(id)
				c.waitReplaced(id)
				c.checkAll(0, 50, id)
				waittest.Eventually(t, "hash checks with equal hashes afterwards", func() bool {
					return max(equal("n1"), equal("n2"), equal("n3")) > 2
				})
			})
		})
	}
}

func TestReplicaWithDamagedFileIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, func(c *Config) {
			smallLimits(c)
			c.ScrubRate = 1 << 30
		})

		value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value %d;", i), 200) }
		for i := range 200 {
			if status, body := c.do("n1", http.MethodPut, fmt.Sprintf("big-%d", i), value(i)); status/100 != 2 {
				t.Fatalf("put big-%d: got %d %s, want 2xx", i, status, body)
			}
		}

		c.corruptFiles("n2", []byte("big-"))
		c.waitReplaced("n2")
		for i := range 200 {
			if status, body := c.do("n2", http.MethodGet, fmt.Sprintf("big-%d", i), nil); status != http.StatusOK || body != string(value(i)) {
				t.Fatalf("get big-%d: got %d and %d bytes, want 200 and %d", i, status, len(body), len(value(i)))
			}
		}
		if kept, err := filepath.Glob(filepath.Join(c.dirs["n2"], storage.QuarantineDir, "*.db")); err != nil || len(kept) == 0 {
			t.Errorf("files in quarantine: got %v, %v, want the damaged one", kept, err)
		}
	})
}

func TestTruncatedFileIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 1, func(c *Config) {
			smallLimits(c)
			c.ScrubRate = -1
		})
		c.putLarge("before", 100)
		<-time.After(time.Minute) // the flushes end
		primary := c.coordinators.currentMap().Partitions[0].Primary
		if err := os.Truncate(filepath.Join(c.dirs[primary], "partitions", "00000.db"), 0); err != nil {
			t.Fatal(err)
		}
		c.tryPut("new?timeout=1s", "", nil)
		c.waitReplaced(primary)
		c.checkLarge(primary, "before", 100)
	})
}

// corruptFiles changes the byte after each occurrence of a text in one partition file of a running
// node.
func (c *testCluster) corruptFiles(id partition.NodeID, text []byte) {
	c.t.Helper()
	waittest.Eventually(c.t, "the text in a partition file", func() bool {
		files, err := filepath.Glob(filepath.Join(c.dirs[id], "partitions", "*.db"))
		if err != nil {
			c.t.Fatal(err)
		}
		for _, path := range files {
			if c.corruptFile(path, text) > 0 {
				return true
			}
		}
		return false
	})
}

func (c *testCluster) corruptFile(path string, text []byte) (changed int) {
	c.t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		c.t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		c.t.Fatal(err)
	}

	for at := bytes.Index(content, text); at >= 0 && changed < 1000; changed++ {
		at += len(text)
		if _, err := f.WriteAt([]byte{content[at] ^ 0x40}, int64(at)); err != nil {
			c.t.Fatal(err)
		}
		next := bytes.Index(content[at:], text)
		if next < 0 {
			changed++
			break
		}
		at += next
	}

	if err := f.Close(); err != nil {
		c.t.Fatal(err)
	}
	return changed
}

// If the only in-sync replica is damaged, it serves what is left of the partition. Its mark outlives a restart.
func TestOnlyReplicaIsKeptWhenDamaged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		scrubRate := int64(1 << 30)
		c := newConfiguredCluster(t, 1, 1, func(c *Config) {
			smallLimits(c)
			c.ScrubRate = scrubRate
		})
		c.putAll(0, 20, "n1")
		for i := range 200 {
			c.tryPut(fmt.Sprint("other-", i), "", bytes.Repeat([]byte("damage me;"), 200))
		}

		c.corruptFiles("n1", []byte("damage m"))
		waittest.Eventually(t, "the mark in a heartbeat", func() bool { return len(c.node("n1").heartbeat().CorruptReplicas) == 1 })

		c.stop("n1")
		scrubRate = -1
		c.start("n1")
		registered := c.coordinators.clients[0].config
		if registered.StoredReplicas[0].Mark != partition.Damaged || len(registered.Report().CorruptReplicas) != 1 {
			t.Errorf("got registration %+v and heartbeat %+v, want the mark in both", registered.StoredReplicas, registered.Report())
		}

		c.checkAll(0, 20, "n1")
		if status, body := c.do("n1", http.MethodGet, "absent?timeout=1s", nil); status != http.StatusServiceUnavailable {
			t.Errorf("a key that the damage may hide: got %d %s, want 503", status, body)
		}
	})
}

// An unsafe recovery gives the last copy a new lineage. That clears its mark, also in storage.
func TestUnsafeRecoveryClearsMark(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 1, func(c *Config) {
			smallLimits(c)
			c.ScrubRate = 1 << 30
		})

		isMarked := func() bool { return len(c.node("n1").heartbeat().CorruptReplicas) > 0 }
		want := func(when string, status int, marked bool) {
			t.Helper()
			got, body := c.do("n1", http.MethodGet, "absent?timeout=5s", nil)
			<-time.After(5 * time.Second) // several scrub passes
			if got != status || isMarked() != marked {
				t.Errorf("%s: got %d %s, marked %t; want %d, marked %t", when, got, body, isMarked(), status, marked)
			}
		}
		accept := func() {
			c.coordinators.changeMap(func(m *partition.Map) {
				m.Partitions[0].Epoch++
				m.Partitions[0].Lineage++
			})
			<-time.After(5 * time.Second)
		}

		c.putLarge("large", 100)
		want("intact", http.StatusNotFound, false)

		c.corruptFiles("n1", []byte("larg"))
		waittest.Eventually(t, "the mark", isMarked)
		accept()
		want("recovery with damage", http.StatusServiceUnavailable, true)

		c.corruptFiles("n1", []byte("larg")) // the same bits flip back
		want("damage gone", http.StatusServiceUnavailable, true)
		accept()
		want("recovery without damage", http.StatusNotFound, false)

		c.stop("n1")
		c.start("n1")
		want("restart", http.StatusNotFound, false)
	})
}

// Requests may not read some buckets of a partition's file for hours. The scrub must find damage
// there too, while clients write other keys of the file.
func TestReplicaWithDamagedIndexIsReplaced(t *testing.T) {
	t.Parallel()
	for _, bucket := range []string{"expiry", "keyed"} {
		t.Run(bucket, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newConfiguredCluster(t, 3, 2, func(c *Config) {
					smallLimits(c)
					c.ScrubRate = 1 << 30
				})

				value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value %d;", i), 50) }
				for i := range 100 {
					if status := c.tryPut(fmt.Sprintf("kept-%d?ttl=1h", i), fmt.Sprintf("id-%d", i), value(i)); status/100 != 2 {
						t.Fatalf("put kept-%d: got %d, want 2xx", i, status)
					}
				}

				var load sync.WaitGroup
				var end atomic.Bool
				load.Go(func() {
					for i := 0; !end.Load(); i++ {
						c.tryPut(fmt.Sprintf("hot-%d", i%16), "", value(i))
						time.Sleep(10 * time.Millisecond) //nolint:forbidigo // virtual time
					}
				})
				defer load.Wait()
				defer end.Store(true)

				waittest.Eventually(t, "the damage found by n2", func() bool {
					c.corruptItem("n2", bucket) // again, in case a flush has just moved the item
					<-time.After(time.Second)
					return c.isQuarantined("n2")
				})

				c.waitReplaced("n2")
				for i := range 100 {
					if status, body := c.do("n2", http.MethodGet, fmt.Sprintf("kept-%d", i), nil); status != http.StatusOK || body != string(value(i)) {
						t.Fatalf("get kept-%d: got %d and %d bytes, want 200 and %d", i, status, len(body), len(value(i)))
					}
				}
			})
		})
	}
}

// tryPut puts a value through n1, with an Idempotency-Key unless it is empty. It returns the
// status, or zero if there was no response.
func (c *testCluster) tryPut(key, idempotencyKey string, body []byte) int {
	n := c.node("n1")
	if n == nil {
		return 0
	}
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodPut, "http://"+n.HTTPAddr()+"/v1/kv/"+key, bytes.NewReader(body))
	if err != nil {
		return 0
	}
	if idempotencyKey != "" {
		request.Header.Set("Idempotency-Key", idempotencyKey)
	}
	response, err := c.client.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close() //nolint:errcheck // not read
	return response.StatusCode
}

// corruptItem changes a byte of one item of a bucket in a partition file of a running node.
func (c *testCluster) corruptItem(id partition.NodeID, bucket string) {
	c.t.Helper()
	waittest.Eventually(c.t, "an item in bucket "+bucket, func() bool {
		files, err := filepath.Glob(filepath.Join(c.dirs[id], "partitions", "*.db"))
		if err != nil {
			c.t.Fatal(err)
		}
		for _, path := range files {
			content, err := os.ReadFile(path)
			if err != nil {
				c.t.Fatal(err)
			}
			item := itemOf(c.t, content, bucket)
			at := bytes.LastIndex(content, item)
			if len(item) == 0 || at < 0 {
				continue
			}

			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				c.t.Fatal(err)
			}
			defer f.Close()
			for ; at >= 0; at = bytes.LastIndex(content[:at], item) { // one of them is in use
				if _, err := f.WriteAt([]byte{0xa5}, int64(at+7)); err != nil {
					c.t.Fatal(err)
				}
			}
			return true
		}
		return false
	})
}

// itemOf returns the bytes of one item, key and value, of a bucket. content is a copy of a
// partition file. The result is nil if the bucket is empty, or if the file changed while it was
// copied.
func itemOf(t *testing.T, content []byte, bucket string) (item []byte) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "copy.db")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}

	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil
	}
	defer db.Close() //nolint:errcheck // a copy
	defer func() { _ = recover() }()

	_ = db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket([]byte(bucket)); b != nil {
			k, v := b.Cursor().Last() // flushes read the first
			item = append(append(item, k...), v...)
		}
		return nil
	})
	return item
}
