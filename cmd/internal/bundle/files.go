package bundle

import (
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

// file is a file to be written. Unless it is public, only its owner can access it or the directories created for it.
type file struct {
	path     string
	content  []byte
	owner    *Owner // nil means the user of this process
	isPublic bool
	replace  bool // the file must already exist, and is overwritten
}

// writeAll writes either all files or none, by undoing its changes after an error.
func writeAll(files []file) error {
	for _, f := range files {
		if _, err := os.Lstat(f.path); err == nil && !f.replace {
			return fmt.Errorf("%s already exists, so nothing was written: move it away, or delete it", f.path)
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

// exists reports whether a path exists. In doubt it returns true, so that the caller's next step reports the error.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// undoLog collects the functions that revert the changes made so far.
type undoLog []func() error

// addCreated records a new file or directory, which a rollback removes.
func (u *undoLog) addCreated(path string) { *u = append(*u, func() error { return os.Remove(path) }) }

// addReplaced records the previous state of a file, which a rollback writes back.
func (u *undoLog) addReplaced(old file) { *u = append(*u, old.writeAtomically) }

// run reverts the changes in reverse order, so that each directory is empty when it is removed.
func (u *undoLog) run() error {
	var errs []error
	for _, revert := range slices.Backward(*u) {
		errs = append(errs, revert())
	}
	return errors.Join(errs...)
}

// write creates or replaces the file, and records in undo how to revert that.
func (f file) write(undo *undoLog) error {
	if err := f.makeDir(filepath.Dir(f.path), undo); err != nil {
		return err
	}
	if f.replace {
		return f.overwrite(undo)
	}
	return f.create(undo)
}

func (f file) overwrite(undo *undoLog) error {
	content, err := readRegular(f.path)
	if err != nil {
		return err
	}

	old := f
	old.content = content
	undo.addReplaced(old)
	return f.writeAtomically()
}

func (f file) create(undo *undoLog) error {
	// Reserve the name first, because a rename would silently replace a file that another process has just created.
	empty, err := os.OpenFile(f.path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	undo.addCreated(f.path)
	return errors.Join(empty.Close(), f.writeAtomically())
}

// readRegular reads a file but refuses to follow a symbolic link. A server's user owns its certificate directory, and
// could otherwise plant a link that makes root read any file and leave a copy of it behind during a rollback.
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

	got, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !os.SameFile(got, want) { // the file was replaced after Lstat
		return nil, errIrregular
	}
	return io.ReadAll(f)
}

// writeAtomically writes a temporary file and renames it, so that a server never reads a partial file.
func (f file) writeAtomically() error {
	temporary, err := os.CreateTemp(filepath.Dir(f.path), ".holdfast-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temporary.Name()) }() // after a successful rename, there is nothing to remove

	if f.isPublic {
		if err := temporary.Chmod(0o644); err != nil {
			return errors.Join(err, temporary.Close())
		}
	}
	if f.owner != nil {
		if err := temporary.Chown(f.owner.UID, f.owner.GID); err != nil {
			return errors.Join(err, temporary.Close())
		}
	}
	return datadir.WriteAndRename(context.Background(), temporary, f.path, f.content)
}

// makeDir creates the file's directory and its parents, if they are missing.
func (f file) makeDir(dir string, undo *undoLog) error {
	_, err := os.Stat(dir)
	if err == nil {
		return nil
	}
	parent := filepath.Dir(dir)
	isRoot := dir == parent
	if !errors.Is(err, fs.ErrNotExist) || isRoot {
		return err
	}

	if err := f.makeDir(parent, undo); err != nil {
		return err
	}

	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	undo.addCreated(dir)

	if f.isPublic {
		if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // the servers must enter it, whatever the umask
			return err
		}
	}
	if f.owner != nil {
		if err := os.Chown(dir, f.owner.UID, f.owner.GID); err != nil {
			return err
		}
	}
	return datadir.SyncDir(parent)
}
