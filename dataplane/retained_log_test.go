package dataplane

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// n3 misses many memtables of writes. Before it returns, the others restart, and n2 becomes primary (K4).
func TestReturningNodeCopiesOnlyWhatItMissed(t *testing.T) {
	t.Parallel()
	for name, isDamaged := range map[string]bool{"intact": false, "one damaged segment": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { testReturningNode(t, isDamaged) })
		})
	}
}

func testReturningNode(t *testing.T, isDamaged bool) {
	c := newConfiguredCluster(t, 3, 2, func(config *Config) {
		config.MemtableSize = 64 << 10
		config.WALRetention = 1 << 20
	})
	retained := func(id partition.NodeID) []string {
		paths, _ := filepath.Glob(filepath.Join(c.node(id).cfg.DataDir, "retained", "*"))
		return paths
	}
	c.makePrimary("n1")
	c.putLarge("before", 40)
	if paths := retained("n2"); len(paths) > 0 {
		t.Errorf("no replica is missing, but n2 retains %v", paths)
	}

	c.stop("n3")
	c.removeFromInSync("n3")
	c.putLarge("missed", 100)
	waittest.Eventually(t, "n2 has flushed", func() bool { return c.node("n2").replicas.storage.MemtableBytes() < 32<<10 })
	for _, id := range []partition.NodeID{"n1", "n2"} {
		c.stop(id)
		c.start(id)
	}
	c.makePrimary("n2")

	wantSnapshots := 0.0
	if isDamaged {
		wantSnapshots = 1
		if err := os.Truncate(retained("n2")[0], 100); err != nil {
			t.Fatal(err)
		}
	}
	c.start("n3")
	waittest.Eventually(t, "n3 is in sync", c.isFullyReplicated)

	c.checkLarge("n3", "missed", 100)
	if got := c.metric("n3", "holdfast_snapshots_total", "in", "done"); got != wantSnapshots {
		t.Errorf("n3 has received %v snapshots, want %v", got, wantSnapshots)
	}
	waittest.Eventually(t, "the segments are removed", func() bool { return len(retained("n1"))+len(retained("n2")) == 0 })
}
