package storage

import (
	"os"
	"path/filepath"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// reserveFile takes disk space that is freed when the disk is full: enough for one file of the log and
// the other files that a start writes. So a node can start on a full disk, and deletes still work.
const reserveFile = "reserve"

func (o *Options) reservePath() string { return filepath.Join(o.Dir, reserveFile) }

// ensureReserve creates the reserve if it does not exist.
func (e *Engine) ensureReserve() error {
	e.disk.reserveMu.Lock()
	defer e.disk.reserveMu.Unlock()
	path := e.options.reservePath()
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	f, err := disk.Create(path, e.options.reserveFileBytes)
	if err != nil {
		return err
	}
	return f.Close()
}

// releaseReserve removes the reserve. It returns false if there was none.
func (e *Engine) releaseReserve() bool {
	e.disk.reserveMu.Lock()
	defer e.disk.reserveMu.Unlock()
	if err := os.Remove(e.options.reservePath()); err != nil {
		return false
	}
	_ = disk.SyncDir(e.options.Dir) // some file systems free the blocks only then
	e.options.Logger.Warn("disk full: reserve file removed to make room for the log", "file", e.options.reservePath())
	return true
}
