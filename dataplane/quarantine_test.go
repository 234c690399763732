package dataplane

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// isQuarantined reports whether a node has found a corrupt replica.
func (c *testCluster) isQuarantined(id partition.NodeID) bool {
	return c.metric(id, "holdfast_replicas_quarantined_total", "") > 0
}

// waitReplaced waits until a node has replaced its corrupt replicas.
func (c *testCluster) waitReplaced(id partition.NodeID) {
	c.t.Helper()
	waittest.Eventually(c.t, string(id)+" in sync again with another copy", func() bool {
		return c.isQuarantined(id) && c.metric(id, "holdfast_snapshots_total", "in") > 0 && len(c.node(id).heartbeat().CorruptReplicas) == 0 && c.isFullyReplicated()
	})
}

// corruptLog replaces the last entry of a partition in the log of a stopped node by another one
// with the same position. Its checksum is correct, as if the hardware had changed the entry before
// the checksum was computed.
func (c *testCluster) corruptLog(id partition.NodeID) {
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
				c.corruptLog(id)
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

// If the only in-sync replica is damaged, it serves what is left of the partition.
func TestOnlyReplicaIsKeptWhenDamaged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 8)
		c.putAll(0, 20, "n1")
		n := c.nodes["n1"]
		for id := range partition.ID(3) {
			n.onCorruption(id, storage.ErrCorrupt)
		}
		waittest.Eventually(t, "three corrupt replicas in heartbeats", func() bool { return len(n.heartbeat().CorruptReplicas) == 3 })
		c.checkAll(0, 20, "n1")
	})
}

func TestFencedNodeQuarantinesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 8)
		n := c.nodes["n1"]
		n.setFenced(errors.New("another process has this ID"))
		n.quarantine(0)
		if c.isQuarantined("n1") {
			t.Error("a fenced node has quarantined a replica")
		}
	})
}
