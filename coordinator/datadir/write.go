package datadir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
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
