package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// TestLockedFileIsNotLost opens a directory with a partition file that cannot be opened for a
// reason outside its content. Open must fail, and the replica must be there once the reason is
// gone.
func TestLockedFileIsNotLost(t *testing.T) {
	t.Parallel()
	origin := smallOptions(t.TempDir())
	f := open(t, origin)
	f.write(1, f.CreatePartition(1, lineage), puts(1, 20, 40)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	f.close()
	for what, block := range map[string]func(t *testing.T, path string) (undo func() error){
		"another process has locked it": func(t *testing.T, path string) func() error {
			db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			return db.Close
		},
		"too many levels of symbolic links": func(t *testing.T, path string) func() error {
			if err := errors.Join(os.Rename(path, path+".away"), os.Symlink(path, path)); err != nil {
				t.Fatal(err)
			}
			return func() error { return os.Rename(path+".away", path) }
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			dir := crashImage(t, origin.Dir)
			path := partitionPath(filepath.Join(dir, "partitions"), 1)
			undo := block(t, path)
			if e, err := Open(smallOptions(dir)); err == nil || isCorruption(err) {
				t.Errorf("open returns %v, want an error that is not ErrCorrupt", err)
				if err == nil {
					_ = e.Close()
				}
			}
			if err := undo(); err != nil {
				t.Fatal(err)
			}
			if got := open(t, smallOptions(dir)).recovered(1).Applied.Sequence; got != 20 {
				t.Errorf("recovered entries up to %d, want 20", got)
			}
		})
	}
}

func TestClassifyOpenError(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err     error
		corrupt bool
	}{
		{&fs.PathError{Op: "open", Err: syscall.EACCES}, false},
		{&fs.PathError{Op: "open", Err: syscall.EMFILE}, false},
		{syscall.ENOMEM, false},
		{bboltErrors.ErrTimeout, false},
		{&fs.PathError{Op: "read", Err: syscall.EIO}, true},
		{bboltErrors.ErrInvalid, true},
		{bboltErrors.ErrChecksum, true},
		{errors.New("file size too small 12"), true},
	} {
		if err := classifyOpenError(c.err); isCorruption(err) != c.corrupt || errors.Is(err, disk.ErrTransient) == c.corrupt || !errors.Is(err, c.err) && c.err != bboltErrors.ErrTimeout {
			t.Errorf("%v is classified as %v, want corruption: %v", c.err, err, c.corrupt)
		}
	}
}
