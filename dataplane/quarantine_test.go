package dataplane

import (
	"bytes"
	"context"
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
)

// waitRestart waits until a node requests a restart because of a corrupt replica. It restarts the
// node, and waits until the replica has been replaced.
func (c *testCluster) waitRestart(id partition.NodeID) {
	c.t.Helper()
	n := c.node(id)
	reported := false
	eventually(c.t, string(id)+" requesting a restart, and its heartbeats reporting a corrupt replica", func() bool {
		reported = reported || len(n.heartbeat().CorruptReplicas) > 0
		select {
		case <-n.RestartRequested():
			return reported
		default:
			return false
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	left := make(chan struct{})
	go func() {
		defer close(left)
		n.Leave(ctx)
	}()
	eventually(c.t, "the read grants of "+string(id)+" settled", n.leaving.grantsSettled.Load)
	if got := c.quarantined(id); got != 0 {
		c.t.Errorf("%s: got %d quarantined replicas before other replicas took over, want 0", id, got)
	}
	c.removeFromInSync(id)
	<-left
	c.stop(id)
	if c.quarantined(id) == 0 {
		c.t.Errorf("%s: got no quarantined replica after Close, want at least one", id)
	}
	c.start(id)
	eventually(c.t, string(id)+" in sync again", c.isFullyReplicated)
}

// quarantined returns how many replicas of a node are quarantined, and not replaced yet.
func (c *testCluster) quarantined(id partition.NodeID) int {
	c.t.Helper()
	marks, err := filepath.Glob(filepath.Join(c.dirs[id], "partitions", "*.quarantined"))
	if err != nil {
		c.t.Fatal(err)
	}
	return len(marks)
}

// corruptLog replaces the last entry of a partition in the log of a stopped node by another one
// with the same position. Its checksum is correct, as if the hardware had changed the entry before
// the checksum was computed.
func (c *testCluster) corruptLog(id partition.NodeID) {
	c.t.Helper()
	c.mu.Lock()
	dir := c.dirs[id]
	c.mu.Unlock()
	e, err := storage.Open(storage.Options{Dir: dir, NodeID: id})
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
				eventually(t, "a hash check with equal hashes", func() bool { return equal("n1")+equal("n2") > 0 })
				c.stop(id)
				c.corruptLog(id)
				c.start(id)
				c.waitRestart(id)
				c.checkAll(0, 50, id)
				eventually(t, "hash checks with equal hashes after the restart", func() bool {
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
		c.waitRestart("n2")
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
	eventually(c.t, "the text in a partition file", func() bool {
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

// If the only in-sync replica is damaged, a restart would remove what is left of the partition.
func TestOnlyReplicaIsKeptWhenDamaged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 8)
		c.putAll(0, 20, "n1")
		n := c.nodes["n1"]
		for id := range partition.ID(3) {
			n.onCorruption(id, storage.ErrCorrupt)
		}
		// When the queue is empty, all reports but the last have been handled.
		eventually(t, "the reports handled", func() bool { return len(n.quarantine.reports) == 0 })
		select {
		case <-n.RestartRequested():
			t.Error("node requested a restart without its only replicas")
		default:
		}
		c.checkAll(0, 20, "n1")
	})
}

func TestDeletedReplicaIsNotReportedAsCorrupt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t, 1, 8).nodes["n1"]
		n.onCorruption(3, storage.ErrCorrupt)
		n.onCorruption(4, storage.ErrCorrupt)
		n.deleteReplica(3)
		if got := n.corruptReplicas(); len(got) != 1 || got[0].Partition != 4 {
			t.Errorf("corrupt replicas: got %v, want partition 4 only", got)
		}
	})
}
