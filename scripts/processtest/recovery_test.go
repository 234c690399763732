package processtest

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// writeKeys writes 12 keys with a prefix, each until it is acknowledged.
func writeKeys(t *testing.T, c *cluster.Cluster, prefix string) []string {
	t.Helper()
	out := keys(prefix, 12)
	for _, key := range out {
		waitForExitCode(t, c.Nodes, 0, nil, "put", key, "value of "+key)
	}
	return out
}

func checkKeys(t *testing.T, c *cluster.Cluster, keys []string) {
	t.Helper()
	for _, key := range keys {
		if got := strings.TrimSpace(mustRun(t, c.Nodes, "get", key)); got != "value of "+key {
			t.Errorf("get %s: got %q", key, got)
		}
	}
}

// withoutPrimary returns the partitions that have no primary.
func withoutPrimary(t *testing.T, c *cluster.Cluster) (out []string) {
	t.Helper()
	var list mapjson.Partitions
	waitUntil(t, time.Minute, "a coordinator returns the map", func() error { return c.Coordinators[0].Get(t.Context(), "/v1/partitions", &list) })
	for _, p := range list.Partitions {
		if p.Primary == "" {
			out = append(out, p.ID.String())
		}
	}
	return out
}

// waitForInSync waits until every partition has that many replicas in sync.
func waitForInSync(t *testing.T, c *cluster.Cluster, want int) {
	t.Helper()
	waitUntil(t, time.Minute, fmt.Sprintf("each partition has %d replicas in sync", want), func() error {
		var list mapjson.Partitions
		err := c.Coordinators[0].Get(t.Context(), "/v1/partitions", &list)
		for _, p := range list.Partitions {
			if len(p.Replicas) != want {
				return fmt.Errorf("%v has %v", p.ID, p.Replicas)
			}
		}
		return err
	})
}

// recoverable is the number of partitions in tests that recover each with a command.
const recoverable = 8

func waitForLostPrimaries(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	waitUntil(t, time.Minute, "no partition has a primary", func() error {
		if got := withoutPrimary(t, c); len(got) != recoverable {
			return fmt.Errorf("without a primary are %v", got)
		}
		return nil
	})
}

// The last replica in sync is lost. A replica that was removed before has every acknowledged write, because fewer
// than min-in-sync were left then. The coordinators promote it if they know of the loss. Otherwise recover does.
func TestEligibleReplicaIsPromoted(t *testing.T) {
	t.Parallel()
	for name, byOperator := range map[string]bool{"by the coordinators": false, "by recover": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := start(t, cluster.Options{Nodes: 3, Partitions: recoverable})
			written := writeKeys(t, c, "before")
			n1 := c.Nodes[0]
			n2 := c.Nodes[1]
			n3 := c.Nodes[2]

			must(t, n3.Kill())
			written = append(written, writeKeys(t, c, "without-n3")...)
			waitForInSync(t, c, 2)
			must(t, n2.Pause())
			waitForInSync(t, c, 1)

			must(t, n1.Kill(), n1.Wipe(), n2.Resume(), n3.Start())
			if byOperator {
				for id := range recoverable {
					waitForExitCode(t, c.Coordinators, 0, []string{"n2"}, "recover", "partition", fmt.Sprint(id))
				}
				waitForInSync(t, c, 2)
			}

			must(t, n1.Start())
			waitForReplicas(t, c)
			checkKeys(t, c, append(written, writeKeys(t, c, "after")...))
		})
	}
}

// All replicas in sync are lost; an older one is left. A safe recovery rejects it. An unsafe one
// first says what may be lost.
func TestUnsafeRecoverPromotesOldReplica(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: recoverable})
	written := writeKeys(t, c, "before")
	n1 := c.Nodes[0]
	n2 := c.Nodes[1]
	n3 := c.Nodes[2]

	must(t, n3.Kill())
	writeKeys(t, c, "without-n3")
	waitForInSync(t, c, 2)

	must(t, n1.Kill(), n2.Kill(), n1.Wipe(), n2.Wipe(), n1.Start(), n2.Start(), n3.Start())
	waitForLostPrimaries(t, c)
	for _, id := range withoutPrimary(t, c) {
		if code, out := holdfast(t, c.Coordinators, "recover", "partition", id); code != 3 {
			t.Errorf("recover %s with an old replica: got exit code %d, want 3: %s", id, code, out)
		}
		waitUntil(t, time.Minute, "recover partition --allow-data-loss offers the replica on n3", func() error {
			code, out := holdfast(t, c.Coordinators, "recover", "partition", id, "--allow-data-loss")
			if code == 4 && !strings.Contains(out, "n3 would become the primary. Possible data loss:") {
				t.Fatalf("recover partition --allow-data-loss %s offers an empty replica: %s", id, out)
			}
			if code != 4 {
				return fmt.Errorf("exit code %d: %s", code, out)
			}
			return nil
		})
		waitForExitCode(t, c.Coordinators, 0, []string{"n3"}, "recover", "partition", id, "--allow-data-loss", "--yes")
	}

	waitForReplicas(t, c)
	checkKeys(t, c, append(written, writeKeys(t, c, "after")...))
}

// checkNotReady checks that a process is not ready, and that the reason has all texts.
func checkNotReady(t *testing.T, m *cluster.Member, texts ...string) {
	t.Helper()
	waitUntil(t, time.Minute, m.Name+" is not ready and says why", func() error {
		r, err := m.Do(t.Context(), http.MethodGet, "/readyz", "")
		if err != nil {
			return err
		}
		for _, text := range append(texts, "not-ready") {
			if !strings.Contains(r.Body, text) {
				return fmt.Errorf("without %q: %s", text, r.Body)
			}
		}
		return nil
	})
}

// backUpCoordinators copies their directories while they are down.
func backUpCoordinators(t *testing.T, c *cluster.Cluster) (dir string) {
	t.Helper()
	dir = t.TempDir()
	killAll(t, c.Coordinators...)
	for _, m := range c.Coordinators {
		must(t, os.CopyFS(filepath.Join(dir, m.Name), os.DirFS(m.Data)))
	}
	must(t, c.Start())
	return dir
}

// The coordinators' disks go back to an old snapshot. It lacks a failure, a node that joined, and
// moves. No process serves the old map, and holdfast recover map restores the current one.
func TestRecoverMapAfterOldBackup(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	written := writeKeys(t, c, "before")
	backup := backUpCoordinators(t, c)

	n3 := c.Nodes[2]
	must(t, n3.Kill())
	written = append(written, writeKeys(t, c, "without-n3")...)
	must(t, n3.Start())
	waitForReplicas(t, c)

	_, err := c.Join()
	must(t, err)
	mustRun(t, c.Nodes, "moves", "throttle", "0")
	waitForBalance(t, c, 4)
	written = append(written, writeKeys(t, c, "with-n4")...)

	killAll(t, c.Members()...)
	for _, m := range c.Coordinators {
		must(t, m.Wipe(), os.CopyFS(m.Data, os.DirFS(filepath.Join(backup, m.Name))))
	}
	must(t, c.Start())
	waitForExitCode(t, c.Coordinators, 6, []string{"holdfast recover map", "frozen", "n4"}, "status")
	for _, m := range c.Nodes {
		checkNotReady(t, m, "holdfast recover map")
	}

	for _, args := range [][]string{{"recover", "partition", "0", "--allow-data-loss", "--yes"}, {"drain", "n1"}} {
		if code, out := holdfast(t, c.Coordinators, args...); code != 3 || !strings.Contains(out, "recover map") {
			t.Errorf("%v with an old map: got exit code %d, want 3: %s", args, code, out)
		}
	}
	if code, out := holdfast(t, c.Coordinators, "recover", "map", "--dry-run", "--lost", "n9"); code != 3 || !strings.Contains(out, "n9") {
		t.Errorf("recover map without an unknown node: got exit code %d, want 3: %s", code, out)
	}

	waitForExitCode(t, c.Coordinators, 0, nil, "recover", "map", "--yes")
	waitForReplicas(t, c)
	checkKeys(t, c, append(written, writeKeys(t, c, "after")...))
	waitForExitCode(t, c.Coordinators, 0, nil, "status")
}

// The coordinators are lost while the nodes with newer data are down. New coordinators wait for these nodes.
func TestNewCoordinatorsWaitForAllNodes(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	written := writeKeys(t, c, "before")
	id, err := c.ID(t.Context())
	must(t, err)
	n1 := c.Nodes[0]
	n2 := c.Nodes[1]
	n3 := c.Nodes[2]
	must(t, n3.Kill())
	written = append(written, writeKeys(t, c, "without-n3")...)

	killAll(t, append(slices.Clone(c.Coordinators), n1, n2)...)
	must(t, c.RecreateCoordinators(id))
	for _, m := range c.Coordinators {
		must(t, m.Start())
	}

	must(t, n3.Start())
	waitForExitCode(t, c.Coordinators, 6, []string{"holdfast recover map", "2 nodes have not reported", "n1 and n2"}, "status")
	if code, out := holdfast(t, c.Coordinators, "recover", "map", "--yes"); code != 3 || !strings.Contains(out, "n1, n2") {
		t.Errorf("recover map without n1 and n2: got exit code %d, want 3: %s", code, out)
	}
	checkNotReady(t, n3)

	must(t, n1.Start(), n2.Start())
	waitForExitCode(t, c.Coordinators, 0, nil, "recover", "map", "--yes")
	waitForReplicas(t, c)
	checkKeys(t, c, append(written, writeKeys(t, c, "after")...))
}

// Coordinators that start with empty directories while the nodes run create no new cluster.
// With their old directories they continue. Without these, new coordinators continue from
// the map that the nodes have.
func TestEmptyCoordinatorsCreateNoNewCluster(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	written := writeKeys(t, c, "before")
	saved := t.TempDir()

	killAll(t, c.Coordinators...)
	for _, m := range c.Coordinators {
		must(t, os.Rename(m.Data, filepath.Join(saved, m.Name)))
	}
	must(t, c.Start())
	for _, m := range c.Coordinators {
		checkNotReady(t, m, "belongs to cluster", "directories back")
	}
	waitForExitCode(t, c.Coordinators, 6, []string{"Put the coordinators' directories back"}, "status")

	reason, err := c.Coordinators[0].Do(t.Context(), http.MethodGet, "/readyz", "")
	must(t, err)
	_, after, found := strings.Cut(reason.Body, "--cluster-id ")
	id, _, _ := strings.Cut(after, ",")
	if !found {
		must(t, errors.New("the reason has no --cluster-id: "+reason.Body))
	}
	checkKeys(t, c, written)

	killAll(t, c.Coordinators...)
	for _, m := range c.Coordinators {
		must(t, m.Wipe(), os.Rename(filepath.Join(saved, m.Name), m.Data))
	}
	must(t, c.Start())
	waitForExitCode(t, c.Coordinators, 0, nil, "status")
	written = append(written, writeKeys(t, c, "directories-back")...)

	killAll(t, append(slices.Clone(c.Coordinators), c.Nodes[2])...)
	for _, m := range c.Coordinators {
		m.Args = append(m.Args, "--cluster-id", id)
		must(t, m.Wipe())
	}

	must(t, c.Start())
	checkNotReady(t, c.Coordinators[0], "holdfast coordinators bootstrap")
	must(t, c.Bootstrap())
	waitForExitCode(t, c.Coordinators, 0, nil, "recover", "map", "--yes")
	waitForReplicas(t, c)
	checkKeys(t, c, append(written, writeKeys(t, c, "new-coordinators")...))
	waitForExitCode(t, c.Coordinators, 0, nil, "status")
}
