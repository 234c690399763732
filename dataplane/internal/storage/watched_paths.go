package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// watchedPath identifies a file or directory that must stay at its path.
type watchedPath struct {
	path string
	info os.FileInfo
}

func (e *Engine) recordWatchedPaths() error {
	for _, name := range []string{"lock", "wal", "partitions"} {
		path := filepath.Join(e.options.Dir, name)
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		e.disk.watchedPaths = append(e.disk.watchedPaths, watchedPath{path, info})
	}
	return nil
}

// checkWatchedPaths returns an error if the data directory was removed, moved or replaced. Open
// files would still work, but the next start would not find what was written to these files.
func (e *Engine) checkWatchedPaths() error {
	for _, f := range e.disk.watchedPaths {
		info, err := os.Stat(f.path)
		if errors.Is(err, os.ErrNotExist) || (err == nil && !os.SameFile(f.info, info)) {
			return fmt.Errorf("data directory %s: %s was removed or replaced while the node runs",
				e.options.Dir, f.path)
		}
	}
	return nil
}
