package partitionfile

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// A commit on a full disk may be retried, unless the memory map shows the meta page of the failed commit.
func TestFailedCommitIsRetriedOnlyIfInvisible(t *testing.T) {
	t.Parallel()
	for name, visible := range map[string]bool{"visible": true, "invisible": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
			if err != nil {
				t.Skipf("needs /dev/full: %v", err)
			}
			defer full.Close()

			f := newTestFile(t, put(1, "key", "old"))
			cache := newTestFile(t, put(1, "key", "old"))
			if visible {
				cache.flush(put(2, "key", "new"))
			}

			// The file takes the content of cache, and all later writes fail on /dev/full.
			err = f.update(func(*mappedTx) error {
				_, err := f.handle.WriteAt(readFile(t, cache.path), 0)
				return errors.Join(err, unix.Dup2(int(full.Fd()), int(f.handle.Fd())))
			})
			if !errors.Is(err, syscall.ENOSPC) || disk.IsCorrupt(err) {
				t.Errorf("got %v, want ENOSPC without ErrCorrupt", err)
			}
			if isTransient := errors.Is(err, disk.ErrTransient); isTransient == visible {
				t.Errorf("%v is transient: %t, want %t", err, isTransient, !visible)
			}
		})
	}
}
