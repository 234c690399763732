package disk

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// JoinClose closes c, and returns err together with the error of Close.
func JoinClose(err error, c io.Closer) error { return errors.Join(err, c.Close()) }

// SyncDir makes the names in a directory durable.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return JoinClose(d.Sync(), d)
}

// MakeDir creates a directory and its parents, if they are missing, and syncs their names.
func MakeDir(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) {
		if err := MakeDir(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// Create creates a file of size zeros, in place of any file at the path, and reserves the file's disk
// space. Create syncs nothing. If the space cannot be reserved, Create removes the file.
func Create(path string, size int64) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_RDWR, 0o600)
	if err != nil || size == 0 {
		return f, err
	}
	if err = reserveBlocks(f.Fd(), size); err != nil {
		err = &fs.PathError{Op: "allocate", Path: path, Err: err}
	} else {
		err = f.Truncate(size)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(path))
	}
	return f, nil
}

// WriteFileAtomic replaces a file's content. After a crash the file has all of the old content or
// all of the new. Once WriteFileAtomic has returned nil, the file has the new content.
func WriteFileAtomic(path string, content []byte) error {
	temporary := path + ".tmp"
	f, err := os.OpenFile(temporary, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if _, err := f.Write(content); err != nil {
		return JoinClose(err, f)
	}
	if err := JoinClose(f.Sync(), f); err != nil {
		return err
	}
	if err := os.Rename(temporary, path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}
