package storage

import (
	"fmt"
	"path/filepath"

	"github.com/gofrs/flock"
)

const lockFile = "lock"

// lockDir takes the data directory's lock. It does not wait.
func lockDir(dir string) (*flock.Flock, error) {
	lock := flock.New(filepath.Join(dir, lockFile))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	}
	if !locked {
		return nil, fmt.Errorf("data directory %s is %w: stop that process first, or give this node its own directory",
			dir, ErrLocked)
	}
	return lock, nil
}
