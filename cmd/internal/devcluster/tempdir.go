package devcluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofrs/flock"
)

const (
	unlockedDirPrefix = "holdfast-new-" // the name of a temporary directory before it is locked
	lockedDirPrefix   = "holdfast-dev-"
	lockFile          = "lock" // a running cluster holds a lock on this file
)

// CreateTempDir creates a data directory for a cluster that is deleted when it exits. Call remove
// then. It also deletes the temporary directories of clusters that were killed.
func CreateTempDir(parent string) (dir string, remove func() error, err error) {
	removeStaleDirs(parent)
	fresh, err := os.MkdirTemp(parent, unlockedDirPrefix)
	if err != nil {
		return "", nil, err
	}
	lock := flock.New(filepath.Join(fresh, lockFile))
	if err := lock.Lock(); err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(fresh))
	}
	dir = filepath.Join(parent, lockedDirPrefix+strings.TrimPrefix(filepath.Base(fresh), unlockedDirPrefix))
	if err := os.Rename(fresh, dir); err != nil {
		return "", nil, errors.Join(err, lock.Unlock(), os.RemoveAll(fresh))
	}
	return dir, func() error { return errors.Join(os.RemoveAll(dir), lock.Unlock()) }, nil
}

// removeStaleDirs deletes directories whose lock is free. Directories that it cannot delete, such
// as those of other users, stay.
func removeStaleDirs(parent string) {
	found, _ := filepath.Glob(filepath.Join(parent, lockedDirPrefix+"*"))
	for _, dir := range found {
		path := filepath.Join(dir, lockFile)
		if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
			continue
		}
		lock := flock.New(path)
		if free, err := lock.TryLock(); err == nil && free {
			_ = os.RemoveAll(dir)
			_ = lock.Unlock()
		}
	}
}
