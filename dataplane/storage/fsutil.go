package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
	"golang.org/x/sys/unix"
)

// joinClose closes c after an error, and returns both errors.
func joinClose(err error, c io.Closer) error { return errors.Join(err, c.Close()) }

// syncDir makes the names in a directory durable.
func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	if err := d.Sync(); err != nil {
		return joinClose(err, d)
	}
	return d.Close()
}

// syncFile makes a file's content durable, including the writes of earlier processes.
func syncFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return joinClose(err, f)
	}
	return f.Close()
}

// rewrite writes a part of a file again, with its present content, and syncs it. If an earlier process ended because
// a sync had failed, the system may have that part only in its cache, and take it for synced: another sync would
// do nothing.
func rewrite(path string, from, size int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	content := make([]byte, size)
	if _, err := f.ReadAt(content, from); err != nil {
		return joinClose(err, f)
	}
	if _, err := f.WriteAt(content, from); err != nil {
		return joinClose(markTransient(err), f)
	}
	if err := f.Sync(); err != nil {
		return joinClose(err, f)
	}
	return f.Close()
}

// makeDirDurable creates a directory and its parents, if they are missing, and syncs their names.
func makeDirDurable(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) {
		if err := makeDirDurable(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(parent)
}

// writeFileAtomic replaces a file's content. After a crash the file has all of the old content or
// all of the new. Once writeFileAtomic has returned nil, it has the new.
func writeFileAtomic(path string, content []byte) error {
	temporary := path + ".tmp"
	f, err := os.OpenFile(temporary, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if _, err := f.Write(content); err != nil {
		return joinClose(err, f)
	}
	if err := f.Sync(); err != nil {
		return joinClose(err, f)
	}
	if err := f.Close(); err != nil {
		return err
	}
	if err := os.Rename(temporary, path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// readFileInto reads a whole file into buf, and allocates if buf is too small.
func readFileInto(buf []byte, path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return buf, err
	}
	info, err := f.Stat()
	if err != nil {
		return buf, joinClose(err, f)
	}
	size := int(info.Size())
	if cap(buf) < size {
		buf = make([]byte, size)
	}
	buf = buf[:size]
	if _, err := io.ReadFull(f, buf); err != nil {
		return buf, joinClose(err, f)
	}
	return buf, f.Close()
}

func allZero(b []byte) bool {
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}

// lockDir takes the data directory's lock. It does not wait.
func lockDir(dir string) (*flock.Flock, error) {
	lock := flock.New(filepath.Join(dir, "lock"))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	}
	if !locked {
		return nil, fmt.Errorf("data directory %s is %w: stop that process first, or give this node its own directory", dir, ErrLocked)
	}
	return lock, nil
}

// lockFile calls flock(2) for an open file. how is unix.LOCK_EX|unix.LOCK_NB or unix.LOCK_UN.
func lockFile(f *os.File, how int) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var fault error
	err = raw.Control(func(fd uintptr) { fault = unix.Flock(int(fd), how) })
	return errors.Join(err, fault)
}
