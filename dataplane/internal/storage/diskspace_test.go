package storage

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

// TestDiskFull checks that the disk becomes full below DiskReserve, and free again from
// DiskResume on.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	o := smallOptions(t.TempDir())
	o.DiskReserve = 1000
	o.DiskResume = 1500
	o.FreeSpace = func(string) (int64, error) { return free.Load(), nil }
	free.Store(1000)
	f := open(t, o)
	if f.DiskFull() {
		t.Error("disk full with exactly the reserve free")
	}

	for _, c := range []struct {
		free int64
		full bool
	}{{999, true}, {1499, true}, {1500, false}, {1000, false}, {0, true}} {
		free.Store(c.free)
		waittest.Eventually(t, "the disk is measured", func() bool { return f.disk.free.Load() == c.free })
		waittest.Eventually(t, "DiskFull has changed", func() bool { return f.DiskFull() == c.full })
	}
}

func TestDiskWithoutInodesIsFull(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		files, free uint64
		want        int64
	}{{0, 0, 4096 << 10}, {10_000, 5000, 4096 << 10}, {10_000, minFreeInodes - 1, 0}} {
		if got := availableBytes(&unix.Statfs_t{Bsize: 4096, Bavail: 1 << 10, Files: c.files, Ffree: c.free}); got != c.want {
			t.Errorf("%d of %d inodes free: %d bytes available, want %d", c.free, c.files, got, c.want)
		}
	}
}

// TestRemovedDataDirectoryStopsEngine removes or replaces the data directory of a running engine.
// The engine must fail, because the next start would not find what is written now.
func TestRemovedDataDirectoryStopsEngine(t *testing.T) {
	t.Parallel()
	for what, inject := range map[string]func(dir string) error{
		"removed": removeWhileInUse,
		"moved":   func(dir string) error { return os.Rename(dir, dir+".away") },
		"its WAL removed": func(dir string) error {
			return removeWhileInUse(filepath.Join(dir, "wal"))
		},
		"replaced by a copy": func(dir string) error {
			return errors.Join(os.Rename(dir, dir+".away"), os.CopyFS(dir, os.DirFS(dir+".away")))
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			o := smallOptions(filepath.Join(t.TempDir(), "n1"))
			failed := make(chan error, 1)
			o.OnFailure = func(err error) { failed <- err }
			e, err := Open(o)
			if err != nil {
				t.Fatal(err)
			}
			waittest.Eventually(t, "the reserve exists", func() bool { // the last file that an idle engine creates
				_, err := os.Stat(filepath.Join(o.Dir, reserveFile))
				return err == nil
			})

			if err := inject(o.Dir); err != nil {
				t.Fatal(err)
			}
			select {
			case err := <-failed:
				if !strings.Contains(err.Error(), "removed or replaced") {
					t.Error(err)
				}
			case <-time.After(10 * time.Second):
				t.Error("the engine still runs after 10 s")
			}
			_ = e.Close() // Close may fail on the missing files
		})
	}
}

// removeWhileInUse removes a directory in which a running engine may create a file at any time.
func removeWhileInUse(dir string) error {
	for {
		if err := os.RemoveAll(dir); !errors.Is(err, unix.ENOTEMPTY) {
			return err
		}
	}
}
