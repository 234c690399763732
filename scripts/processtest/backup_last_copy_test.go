package processtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func TestLastCopyIsSaved(t *testing.T) {
	nightlyOnly(t)
	t.Parallel()
	const keys = 20
	export := func(t *testing.T, at []*cluster.Member, wantCode int, flags ...string) int {
		t.Helper()
		code, out := holdfast(t, at, append([]string{"export", "--prefix", "k/"}, flags...)...)
		if code != wantCode || strings.Contains(out, `{"end":true}`) != (code == 0) {
			t.Fatalf("export: got exit code %d, want %d:\n%s", code, wantCode, out)
		}
		return strings.Count(out, `{"key":`)
	}

	withOneNode := func(t *testing.T, factor string) []*cluster.Member {
		t.Helper()
		c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4})
		mustRun(t, c.Nodes, "moves", "throttle", "0")
		mustRun(t, c.Nodes, "settings", "set", "replication-factor", factor)
		for i := range keys {
			mustRun(t, c.Nodes, "put", fmt.Sprint("k/", i), "v")
		}
		killAll(t, c.Nodes[1:]...)
		return c.Nodes[:1]
	}

	t.Run("whole", func(t *testing.T) {
		t.Parallel()
		last := withOneNode(t, "3")
		dir := t.TempDir()
		runBackup(t, last, 1, "no initialized repository", "create", dir)
		runBackup(t, nil, 0, "is ready", "init", dir)
		runBackup(t, last, 0, "captures the cluster", "create", dir)
		runBackup(t, nil, 0, fmt.Sprint(keys, " keys"), "verify", dir)
		if got := export(t, last, 0); got != keys {
			t.Errorf("got %d keys, want %d", got, keys)
		}
	})

	t.Run("partial", func(t *testing.T) {
		t.Parallel()
		last := withOneNode(t, "1")
		dir := newRepository(t)
		runBackup(t, last, 6, "a is partial", "create", dir, "--name", "a", "--partial")
		runBackup(t, nil, 0, "missing_partitions", "list", dir, "--json")
		runBackup(t, nil, 6, "a is partial", "verify", dir)
		saved := export(t, last, 6, "--partial")
		if saved == 0 || saved == keys {
			t.Errorf("got %d exported keys of %d, want some but not all", saved, keys)
		}

		c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2})
		runBackup(t, c.Nodes, 3, "add --partial", "restore", dir, "a")
		runBackup(t, c.Nodes, 0, "Restored", "restore", dir, "a", "--partial")
		if got := export(t, c.Nodes, 0); got != saved {
			t.Errorf("got %d restored keys, want the %d exported ones", got, saved)
		}
	})
}
