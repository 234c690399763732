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

// CreateTempDir creates a temporary data directory, which the caller deletes by calling remove. It also cleans up the
// directories left behind by clusters that were killed.
func CreateTempDir(parent string) (dir string, remove func() error, err error) {
	removeStaleDirs(parent)

	// Lock the directory under a provisional name, so that another process cannot mistake it for a stale one.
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

// removeStaleDirs deletes the directories that no running cluster has locked. It skips those that it cannot delete,
// such as other users'.
func removeStaleDirs(parent string) {
	found, _ := filepath.Glob(filepath.Join(parent, lockedDirPrefix+"*"))
	for _, dir := range found {
		path := filepath.Join(dir, lockFile)
		if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
			continue // CreateTempDir did not create this directory, or it belongs to another user
		}

		lock := flock.New(path)
		if free, err := lock.TryLock(); err == nil && free {
			_ = os.RemoveAll(dir)
			_ = lock.Unlock()
		}
	}
}
