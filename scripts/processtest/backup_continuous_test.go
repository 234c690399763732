package processtest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func TestContinuousBackupResumesByItself(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	keyFile := filepath.Join(t.TempDir(), "key")
	keyFlag := "--encryption-key-file=" + keyFile
	must(t, os.WriteFile(keyFile, []byte(strings.Repeat("ab", 32)), 0o600))
	keys, errKeys := backup.ReadKeys(keyFile)
	b, err := bucket.Open(dir)
	must(t, errKeys, err)
	r := backup.Repository{Bucket: b, Keys: keys}

	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 8})
	survivors := c.Nodes[1:]
	awaitNewPoint := func(wantWindows int) (last backup.Window) {
		t.Helper()
		began := time.Now()
		waitUntil(t, time.Minute, "the window includes new writes", func() error {
			survivors[0].Do(t.Context(), "PUT", "/v1/kv/k", "v")
			all, errList := r.List(t.Context())
			windows, err := r.Windows(t.Context(), all)
			if len(windows) == wantWindows {
				last = windows[wantWindows-1]
			}
			if last.Files == 0 || last.To.Before(began) {
				return errors.Join(fmt.Errorf("the windows are %v", windows), errList, err)
			}
			return nil
		})
		return last
	}

	runBackup(t, nil, 0, "", "init", dir)
	runBackup(t, c.Nodes, 0, "with changes every 1s", "schedule", "set", dir, "--every=8760h", "--changes-every=1s", keyFlag)
	awaitNewPoint(1)
	waitForExitCode(t, c.Nodes, 0, []string{"Restorable", "newest recovery point"}, "status")

	// A new lineage cannot continue the chain.
	mustRun(t, c.Nodes, "recover", "lineage")
	awaitNewPoint(2)
	waitForExitCode(t, c.Nodes, 0, []string{"No recovery point between"}, "status")

	fillForBackup(t, c, backupKeys)
	killAll(t, c.Nodes[0]) // the first node has the assignment
	awaitNewPoint(2)

	marker := filepath.Join(dir, "backups", ".repository")
	must(t, os.Remove(marker))
	mustRun(t, survivors, "put", "while", "unmounted")
	waitForExitCode(t, survivors, 6, []string{"falling behind"}, "status")
	must(t, r.Init(t.Context()))
	window := awaitNewPoint(2)

	runBackup(t, nil, 0, "  gap ", "list", dir, keyFlag)
	runBackup(t, nil, 0, "intact change files", "verify", dir, "--restore", keyFlag)
	newest, err := r.NewestChangeFile(t.Context(), window.Chain)
	must(t, err, os.Truncate(filepath.Join(dir, newest.Path()), newest.Size-1))
	runBackup(t, nil, 1, "the last good recovery point is", "verify", dir, keyFlag)
}
