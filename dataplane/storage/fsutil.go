package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// syncFile makes a file's content durable, including the writes of earlier processes.
func syncFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return disk.JoinClose(err, f)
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
		return disk.JoinClose(err, f)
	}
	if _, err := f.WriteAt(content, from); err != nil {
		return disk.JoinClose(disk.MarkTransient(err), f)
	}
	if err := f.Sync(); err != nil {
		return disk.JoinClose(err, f)
	}
	return f.Close()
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
