package powerfs

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

// MountForTest mounts a file system until the test ends. It skips the test without root or
// /dev/fuse.
func MountForTest(t *testing.T) *FS {
	t.Helper()
	f, err := Mount(t.TempDir())
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		t.Skipf("needs root and /dev/fuse: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
		if left, err := os.ReadDir(f.backing); err != nil || len(left) > 0 {
			t.Errorf("%d files are left in the backing directory, %v; want none", len(left), err)
		}
	})
	return f
}
