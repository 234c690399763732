package coordinator_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// pageSize is the OS page size, which bbolt uses for its file.
var pageSize = os.Getpagesize()

// damage overwrites some pages of a file with garbage, up to the end if there is no second number.
func damage(t *testing.T, path string, fromPage int, toPage ...int) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}

	end := int(info.Size())
	if len(toPage) > 0 {
		end = toPage[0] * pageSize
	}
	garbage := make([]byte, end-fromPage*pageSize)
	for i := range garbage {
		garbage[i] = 0xA5
	}
	if _, err := f.WriteAt(garbage, int64(fromPage*pageSize)); err != nil {
		t.Fatal(err)
	}
}

// A damaged or truncated log is an error. It does not crash the process, although bbolt and Raft panic.
func TestDamagedLogIsRejected(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(t *testing.T, path string){
		"all pages":             func(t *testing.T, path string) { damage(t, path, 0) },
		"all but the first two": func(t *testing.T, path string) { damage(t, path, 2) },
		"truncated": func(t *testing.T, path string) {
			if err := os.Truncate(path, int64(2*pageSize)); err != nil {
				t.Fatal(err)
			}
		},
		"the snapshots": func(t *testing.T, path string) {
			states, err := filepath.Glob(filepath.Join(filepath.Dir(path), "snapshots", "*", "state.bin"))
			if err != nil || len(states) == 0 {
				t.Fatalf("no snapshots: %v", err)
			}
			for _, state := range states {
				if err := os.Truncate(state, 1); err != nil {
					t.Fatal(err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				config := embedded(t, 1)
				config.SnapshotEntries = 2
				config.Timings.RaftSnapshotInterval = 5 * time.Millisecond
				c, err := coordinator.Start(t.Context(), config)
				if err != nil {
					t.Fatal(err)
				}
				coordinatortest.Eventually(t, "a snapshot", func() bool {
					states, err := filepath.Glob(filepath.Join(config.DataDir, "snapshots", "*[0-9]", "state.bin"))
					return err == nil && len(states) > 0
				})

				if err := c.Close(context.Background()); err != nil {
					t.Fatal(err)
				}

				spoil(t, filepath.Join(config.DataDir, "raft.db"))
				if _, err := coordinator.Start(t.Context(), config); !errors.Is(err, coordinator.ErrDataDirDamaged) ||
					(!strings.Contains(err.Error(), "raft.db") && !strings.Contains(err.Error(), "snapshots")) {
					t.Errorf("got error %v, want one that names the damaged file", err)
				} else {
					t.Log(err)
				}
			})
		})
	}
}

// Whichever page of the log is damaged, the coordinator either does not need it, or reports the damage.
func TestAnyDamagedPage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := embedded(t, 1)
		c, err := coordinator.Start(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		coordinatortest.Eventually(t, "the coordinator to be ready", func() bool { return c.Ready() == nil })
		if err := c.Close(context.Background()); err != nil {
			t.Fatal(err)
		}

		info, err := os.Stat(filepath.Join(config.DataDir, "raft.db"))
		if err != nil {
			t.Fatal(err)
		}

		rejected := 0
		intact := os.DirFS(config.DataDir)
		for page := range int(info.Size()) / pageSize {
			config.DataDir = t.TempDir()
			if err := os.CopyFS(config.DataDir, intact); err != nil {
				t.Fatal(err)
			}
			damage(t, filepath.Join(config.DataDir, "raft.db"), page, page+1)

			started, err := coordinator.Start(t.Context(), config)
			if err != nil {
				rejected++
				continue
			}
			coordinatortest.Eventually(t, "the coordinator to be ready or to stop", func() bool { return started.Ready() == nil || started.Err() != nil })
			if started.Err() != nil {
				rejected++
			}
			_ = started.Close(t.Context())
		}

		if rejected == 0 {
			t.Error("no damage was noticed")
		}
	})
}

// If the log is damaged while the coordinator runs, the coordinator stops, and the process keeps running.
func TestDamageWhileCoordinatorRuns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		config := embedded(t, 1)
		c, err := coordinator.Start(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		coordinatortest.Eventually(t, "the coordinator to be ready", func() bool { return c.Ready() == nil })
		damage(t, filepath.Join(config.DataDir, "raft.db"), 2)
		<-c.Done() // the leader writes a probe every 500 ms
		if err := c.Err(); err == nil || !strings.Contains(err.Error(), "raft.db is damaged") {
			t.Errorf("got error %v, want one that the file is damaged", err)
		}
		if err := c.Close(t.Context()); err != nil {
			t.Log(err)
		}
	})
}
