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
// the file has the old content or the new one. Calls for the same path must not overlap.
func WriteFileAtomic(path string, content []byte) error {
	temporary, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return WriteAndRename(context.Background(), temporary, path, content)
}

// WriteAndRename is WriteFileAtomic with the caller's temporary file, which must be empty and in the directory
// of path. It closes that file, and does not remove it after an error. If ctx is done before the rename, path
// keeps its old content.
func WriteAndRename(ctx context.Context, temporary *os.File, path string, content []byte) error {
	_, err := temporary.Write(content)
	if err == nil {
		err = temporary.Sync()
	}
	if err := errors.Join(err, temporary.Close(), ctx.Err()); err != nil {
		return err
	}
	if err := os.Rename(temporary.Name(), path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes the names in a directory durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// MakeDir creates a directory and its parents, if they are missing, and syncs their names. Otherwise a power loss
// could remove the directory with all its files, although these are synced.
func MakeDir(path string) error {
	path = filepath.Clean(path)
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) && parent != path {
		if err := MakeDir(parent); err != nil {
			return err
		}
	}
	err := os.Mkdir(path, 0o700)
	exists := errors.Is(err, fs.ErrExist)
	if err != nil && !exists {
		return err
	}
	err = SyncDir(parent) // even if the directory exists, an earlier process may have crashed before this step
	isOffLimits := errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EINVAL)
	switch {
	case !isOffLimits:
		return err
	case exists: // the operator has created the directory, in a parent that is unreadable or read-only
		return nil
	}
	return errors.Join(fmt.Errorf("create %s before the start, because this process cannot sync its parent: %w", path, err), os.Remove(path))
}
