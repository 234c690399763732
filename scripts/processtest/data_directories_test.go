package processtest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// copyNode returns a process on a copy of a node's data directory, at other addresses. The
// node must be paused or have exited.
func copyNode(t *testing.T, c *cluster.Cluster, m *cluster.Member) *cluster.Member {
	t.Helper()
	twin, err := c.NewNode()
	must(t, err, os.CopyFS(twin.Data, os.DirFS(m.Data)))
	for i, arg := range twin.Args {
		if arg == twin.Name {
			twin.Args[i] = m.Name
		}
	}
	if twin.Certs != "" {
		must(t, cluster.WriteCertificate(c.CA, twin.Certs, m.Role(), m.Name, "127.0.0.1"))
	}
	t.Cleanup(func() { twin.Stop(10 * time.Second) })
	return twin
}

// A node does not start with a directory from before its last start. With the newest one
// it starts.
func TestRestoredDataDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	n3 := c.Nodes[2]
	l := startLoad(t, keys("key", 16), inTurn(c.Nodes[:2]...))
	l.waitForWrites(t, 100)

	must(t, n3.Kill())
	old := n3.Data + ".old"
	newest := n3.Data + ".newest"
	must(t, os.CopyFS(old, os.DirFS(n3.Data)), n3.Start())
	waitForReplicas(t, c)
	l.waitForWrites(t, 200)

	must(t, n3.Kill(), os.Rename(n3.Data, newest), os.Rename(old, n3.Data))
	for range 2 { // another attempt does not help
		must(t, n3.Start())
		waitForExit(t, n3, 7, "restored from an earlier copy")
		l.waitForWrites(t, 200)
	}

	must(t, os.RemoveAll(n3.Data), os.Rename(newest, n3.Data), n3.Start())
	waitForReplicas(t, c)
	l.waitForWrites(t, 100)
	l.finish(t, 0, c.Nodes...)
}

func TestCopiedDataDirectoryIsRejectedWhileOriginalRuns(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	n3 := c.Nodes[2]
	l := startLoad(t, keys("key", 16), inTurn(c.Nodes...))
	l.waitForWrites(t, 100)

	must(t, n3.Pause())
	twin := copyNode(t, c, n3)
	must(t, n3.Resume())
	waitForReplicas(t, c)

	must(t, twin.Start())
	waitForExit(t, twin, 7, "or on a copy of the data directory")

	l.waitForWrites(t, 200)
	must(t, n3.Get(t.Context(), "/readyz", nil))
	l.stop()
	l.verify(t, c.Nodes...)
}

// A process on a copied directory replaces one that sends no heartbeats. When the old one
// continues, it serves no request, says why, and exits.
func TestCopiedDataDirectoryReplacesSilentNode(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	n3 := c.Nodes[2]
	l := startLoad(t, keys("key", 16), inTurn(c.Nodes[:2]...))
	l.waitForWrites(t, 100)

	must(t, n3.Pause())
	twin := copyNode(t, c, n3)
	l.waitForWrites(t, 200) // the copy lacks these writes
	must(t, twin.Start())
	c.Nodes[2] = twin
	waitForReplicas(t, c)
	l.waitForWrites(t, 200)

	must(t, n3.Resume())
	// A fenced process exits after 2 s. On a busy machine, that is too short for one request after another.
	var asking sync.WaitGroup
	for _, path := range []string{"/readyz", "/v1/kv/key-1", "/v1/kv/key-1?consistency=stale", "/v1/partitions"} {
		asking.Go(func() {
			var last string
			for n3.Running() && wait.Sleep(t.Context(), 20*time.Millisecond) {
				r, err := n3.Do(t.Context(), http.MethodGet, path, "")
				if err == nil && r.Status == http.StatusServiceUnavailable && strings.Contains(r.Body, "another incarnation") {
					return
				}
				last = fmt.Sprintf("%+v, %v", r, err)
			}
			t.Errorf("%s of the old process: got %s at last, want 503 with the reason", path, last)
		})
	}
	t.Cleanup(asking.Wait)
	waitForExit(t, n3, 7, "another incarnation")

	l.waitForWrites(t, 100)
	l.finish(t, 0, c.Nodes...)
	waitUntil(t, 20*time.Second, "the cluster has the new address of n3", func() error {
		n, err := findNode(t, c, "n3")
		if err == nil && n.PeerAddr != twin.Peer {
			err = fmt.Errorf("the address is %s, want %s", n.PeerAddr, twin.Peer)
		}
		return err
	})
}

// A process creates its data directory, and missing ones above it. What it syncs there survives
// a power loss.
func TestNewDataDirectorySurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	disks := powerfs.MountForTest(t)
	parent := filepath.Join(disks.Dir(), "new", "parent")
	c := newCluster(t, cluster.Options{Data: parent, Nodes: 1})
	t.Cleanup(disks.Restore)

	// The process syncs the first file before it creates the second.
	check := func(name, first, second string, members []*cluster.Member) {
		t.Helper()
		for _, m := range members {
			must(t, m.Start())
		}
		waitUntil(t, 30*time.Second, second+" exists", func() error { _, err := os.Stat(filepath.Join(parent, name, second)); return err })

		disks.Cut()
		wait := c.Kill()
		_, err := disks.Lose(nil)
		wait()
		disks.Restore()
		must(t, err)

		if _, err := os.Stat(filepath.Join(parent, name, first)); err != nil {
			t.Errorf("after a power loss: %v", err)
		}
	}

	check("c1", "member.json", "raft.db", c.Coordinators)
	must(t, os.RemoveAll(filepath.Join(disks.Dir(), "new")))
	check("n1", "wal", "partitions", c.Nodes)
}
