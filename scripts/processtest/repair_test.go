package processtest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// isQuarantined returns an error unless the node's quarantine has a partition's file.
func isQuarantined(n *cluster.Member, file string) error {
	kept, err := filepath.Glob(filepath.Join(n.Data, "quarantine", strings.TrimSuffix(filepath.Base(file), "db")+"*.db"))
	if err == nil && len(kept) == 0 {
		return fmt.Errorf("the quarantine of %s lacks %s", n.Name, file)
	}
	return err
}

// All nodes are killed. n1 has lost the end of its WAL, and starts first.
func TestDamagedWALTailLosesNoWrite(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		endWait func(*testing.T, *cluster.Cluster)
		want    string
	}{
		"another node starts": {func(t *testing.T, c *cluster.Cluster) {
			must(t, c.Nodes[1].Start())
		}, "the last value"},
		"the operator accepts the risk": {func(t *testing.T, c *cluster.Cluster) {
			waitForExitCode(t, c.Coordinators, 0, []string{"end of the WAL", "Recovered 1"}, "recover", "partition", "--all", "--allow-data-loss", "--yes")
			mustRun(t, c.Coordinators, "settings", "set", "min-in-sync", "1")
		}, "the first value"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := start(t, cluster.Options{Nodes: 3, Partitions: 1})
			n1 := c.Nodes[0]
			user := newClient(t, client.Config{}, n1)
			for _, value := range []string{"the first value", "the last value"} {
				_, err := user.Put(t.Context(), "key", []byte(value))
				must(t, err)
			}
			waitForReplicas(t, c)

			killAll(t, c.Coordinators...) // so no failover decides which nodes stay in sync
			killAll(t, c.Nodes...)
			zeroWALFrom(t, n1, "the last value")
			for _, m := range append(slices.Clone(c.Coordinators), n1) {
				must(t, m.Start())
			}
			waitForExitCode(t, c.Coordinators, 6, []string{"n1 has restarted, and waits", "--allow-data-loss"}, "status")

			test.endWait(t, c)
			waitUntil(t, time.Minute, "the key is served", func() error {
				v, err := user.Get(t.Context(), "key")
				if err == nil && string(v.Data) != test.want {
					t.Fatalf("got %q, want %q", v.Data, test.want)
				}
				return err
			})
		})
	}
}

// zeroWALFrom overwrites a node's WAL with zeros, from a value to its end.
func zeroWALFrom(t *testing.T, n *cluster.Member, value string) {
	t.Helper()
	editWALFrom(t, n, value, func(rest []byte) { clear(rest) })
}

// editWALFrom changes the last segment of a node's WAL, from a value to its end.
func editWALFrom(t *testing.T, n *cluster.Member, value string, edit func(rest []byte)) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.Data, "wal", "*.wal"))
	must(t, err)
	path := slices.Max(files)
	content, err := os.ReadFile(path)
	must(t, err)

	at := bytes.Index(content, []byte(value))
	if at < 0 {
		t.Fatalf("%s lacks %q", path, value)
	}
	edit(content[at:])
	must(t, os.WriteFile(path, content, 0o600))
}

func TestOneIntactReplicaRepairsTwo(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: 1, NodeFlags: []string{
		"--memtable-size", "64KiB", "--wal-retention", "64KiB", "--scrub-rate", "1GiB",
	}})
	user := newClient(t, client.Config{}, c.Nodes...)
	written := writeKeys(t, c, "before")
	for i := range 200 {
		_, err := user.Put(t.Context(), fmt.Sprint("key-", i), make([]byte, 1000))
		must(t, err)
	}
	waitForReplicas(t, c)

	files := []string{corruptFile(t, c.Nodes[0]), corruptFile(t, c.Nodes[1])}
	for i, file := range files {
		waitUntil(t, time.Minute, "the file is in quarantine", func() error { return isQuarantined(c.Nodes[i], file) })
	}

	waitForReplicas(t, c)
	checkKeys(t, c, append(written, writeKeys(t, c, "after")...))
}
