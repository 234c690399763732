package faultfiles

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// DiskDir is t.TempDir for files that must be able to leave the page cache. scripts/check/test.sh keeps the usual temporary
// directories in memory.
func DiskDir(t testing.TB) string {
	t.Helper()
	for _, parent := range []string{os.TempDir(), "/var/tmp"} {
		var fs unix.Statfs_t
		if unix.Statfs(parent, &fs) != nil || fs.Type == unix.TMPFS_MAGIC {
			continue
		}
		if dir, err := os.MkdirTemp(parent, "holdfast-test-"); err == nil {
			t.Cleanup(func() { _ = os.RemoveAll(dir) })
			return dir
		}
	}
	t.Skip("no temporary directory is on a disk")
	return ""
}
