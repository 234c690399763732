package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// WriteFileAtomic replaces a file durably, with one that only its owner can read. After an error or a crash,
// the file contains either the old or the new content. Calls for the same path must not overlap.
func WriteFileAtomic(path string, content []byte) error {
	temporary, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return WriteAndRename(context.Background(), temporary, path, content)
}

// WriteAndRename is like WriteFileAtomic, but appends to the caller's temporary file, which must be in the
// directory of path. It closes that file, but does not remove it after an error. If ctx is done before the rename,
// path keeps its old content.
func WriteAndRename(ctx context.Context, temporary *os.File, path string, content []byte) error {
	writeErr := writeAndSync(temporary, content)
	if err := errors.Join(writeErr, temporary.Close(), ctx.Err()); err != nil {
		return err
	}

	if err := os.Rename(temporary.Name(), path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

func writeAndSync(f *os.File, content []byte) error {
	if _, err := f.Write(content); err != nil {
		return err
	}
	return Sync(f)
}

// SyncDir makes the names in a directory durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(Sync(d), d.Close())
}

// MakeDir creates a directory and any missing parents, and syncs their directory entries. Otherwise a power loss
// could remove the directory with all its files, even though the files were synced.
func MakeDir(path string) error {
	path = filepath.Clean(path)
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) && parent != path {
		if err := MakeDir(parent); err != nil {
			return err
		}
	}

	err := os.Mkdir(path, 0o700)
	existed := errors.Is(err, fs.ErrExist)
	if err != nil && !existed {
		return err
	}

	// Sync even if the directory exists, because an earlier process may have crashed before this step.
	err = SyncDir(parent)
	switch {
	case err == nil:
		return nil
	case !isOffLimits(err):
		return err
	case existed: // the operator created the directory, in a parent that is unreadable or read-only
		return nil
	default:
		// The directory is removed again, or the next call would mistake it for one that the operator created.
		advice := fmt.Errorf("create %s in advance, because this process cannot sync its parent: %w", path, err)
		return errors.Join(advice, os.Remove(path))
	}
}

// isOffLimits reports whether an error of SyncDir means that the process is not able or allowed to sync the directory.
func isOffLimits(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EINVAL)
}
