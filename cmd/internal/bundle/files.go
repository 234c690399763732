package bundle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// Owner is a user and a group.
type Owner struct{ UID, GID int }

// file is a file to write. Unless it is public, only its owner can read it, or enter a directory that is created for it.
type file struct {
	path     string
	content  []byte
	owner    *Owner // nil means the user of this process
	isPublic bool
	replace  bool // the file may exist
}

// writeAll writes all files, or none: after an error, it undoes what it has done.
func writeAll(files []file) error {
	for _, f := range files {
		if _, err := os.Lstat(f.path); err == nil && !f.replace {
			return fmt.Errorf("%s exists already, so nothing was written: move it away, or delete it", f.path)
		}
	}
	var undo undoLog
	for _, f := range files {
		if err := f.write(&undo); err != nil {
			if undoErr := undo.run(); undoErr != nil {
				return errors.Join(err, undoErr)
			}
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}
	return nil
}

// undoLog has a function for each change, which reverts it.
type undoLog []func() error

func (u *undoLog) created(path string) { *u = append(*u, func() error { return os.Remove(path) }) }

func (u *undoLog) run() error {
	var errs []error
	for _, revert := range slices.Backward(*u) {
		errs = append(errs, revert())
	}
	return errors.Join(errs...)
}

func (f file) write(undo *undoLog) error {
	if err := f.makeDir(filepath.Dir(f.path), undo); err != nil {
		return err
	}
	old := f
	var err error
	if f.replace {
		if old.content, err = readRegular(f.path); err != nil {
			return err
		}
		*undo = append(*undo, old.rename)
		return f.rename()
	}
	// The empty file takes the name, because a rename would replace a file that another process has created meanwhile.
	empty, err := os.OpenFile(f.path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	undo.created(f.path)
	return errors.Join(empty.Close(), f.rename())
}

// readRegular reads a file that is not a symbolic link. The servers' user owns their directories. With a link, that user
// could make root read any file, and a rollback would leave a copy of it.
func readRegular(path string) ([]byte, error) {
	want, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}
	errIrregular := fmt.Errorf("%s is a link or a special file: want a regular file", path)
	if !want.Mode().IsRegular() {
		return nil, errIrregular
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if got, err := f.Stat(); err != nil || !os.SameFile(got, want) { // the file was replaced after Lstat
		return nil, cmp.Or(err, errIrregular)
	}
	return io.ReadAll(f)
}

// rename writes a temporary file, and gives it the file's name. So a server never reads half a file.
func (f file) rename() error {
	temporary, err := os.CreateTemp(filepath.Dir(f.path), ".holdfast-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temporary.Name()) }() // the file is left only after an error
	if f.isPublic {
		err = temporary.Chmod(0o644)
	}
	if err == nil && f.owner != nil {
		err = temporary.Chown(f.owner.UID, f.owner.GID)
	}
	if err != nil {
		return errors.Join(err, temporary.Close())
	}
	return datadir.WriteAndRename(context.Background(), temporary, f.path, f.content)
}

// makeDir creates the file's directory and its parents, if they are missing.
func (f file) makeDir(dir string, undo *undoLog) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
		return err
	}
	if err := f.makeDir(filepath.Dir(dir), undo); err != nil {
		return err
	}
	err := os.Mkdir(dir, 0o700)
	if err != nil {
		return err
	}
	undo.created(dir)
	if f.isPublic {
		err = os.Chmod(dir, 0o755) //nolint:gosec // the servers' user must reach its directories, whatever the umask is
	}
	if err == nil && f.owner != nil {
		err = os.Chown(dir, f.owner.UID, f.owner.GID)
	}
	return errors.Join(err, datadir.SyncDir(filepath.Dir(dir)))
}
