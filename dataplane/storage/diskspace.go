package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

const (
	// diskCheckInterval is the time between measurements of the free space. A disk that writes
	// 200 MB/s fills a twentieth of the default reserve in that time.
	diskCheckInterval = 100 * time.Millisecond
	// noSpaceDuration is how long the disk counts as full after a write failed for lack of space,
	// whatever the measured free space is: it does not include quotas. Failed writes are retried
	// more often, so a disk that stays full keeps counting as full.
	noSpaceDuration = 3 * flushRetryDelay
	// minFreeInodes is the number of free inodes below which the disk counts as full.
	minFreeInodes = 1000
)

// diskMonitor has the measured state of the data directory's disk.
type diskMonitor struct {
	space        diskSpace                 // used by Open, then by watchDisk
	free         atomic.Int64              // bytes
	files        atomic.Int64              // bytes of all partition files
	full         atomic.Bool               // the last result of space
	lastNoSpace  atomic.Pointer[time.Time] // when a write last failed for lack of space
	reserveMu    sync.Mutex                // held while the reserve file is created or removed
	watchedPaths []watchedPath
}

// diskSpace decides whether the disk is nearly full: from below reserve until resume is free
// again. Without the gap, a temporary file could switch writes on and off.
type diskSpace struct {
	reserve, resume int64 // bytes
	full            bool
}

// update takes the free bytes and reports whether the disk is nearly full.
func (s *diskSpace) update(free int64) bool {
	if s.full {
		s.full = free < s.resume
	} else {
		s.full = free < s.reserve
	}
	return s.full
}

// FreeSpace returns the bytes that an unprivileged process can still write to the disk of dir. It
// returns 0 if the disk is out of inodes.
func FreeSpace(dir string) (int64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, err
	}
	return availableBytes(&s), nil
}

func availableBytes(s *unix.Statfs_t) int64 {
	if s.Files > 0 && s.Ffree < minFreeInodes { // Files is 0 on file systems without a limit
		return 0
	}
	return int64(s.Bavail * uint64(s.Bsize))
}

// DiskFull reports whether the disk has less free space than Options.DiskReserve. The caller
// should refuse writes. It may accept deletes: they take little space, and compactions then free
// more.
func (e *Engine) DiskFull() bool {
	lastNoSpace := e.disk.lastNoSpace.Load()
	return e.disk.full.Load() || lastNoSpace != nil && time.Since(*lastNoSpace) < noSpaceDuration
}

// DiskFree returns the free bytes on the disk of the data directory, as last measured.
func (e *Engine) DiskFree() int64 { return e.disk.free.Load() }

// FileBytes returns the size of all partition files. It is measured every fileBytesInterval.
func (e *Engine) FileBytes() int64 { return e.disk.files.Load() }

const fileBytesInterval = 5 * time.Second

// noteDiskFull records that a write failed for lack of space.
func (e *Engine) noteDiskFull() {
	now := time.Now()
	e.disk.lastNoSpace.Store(&now)
}

// watchDisk measures the free space, checks that the data directory is still there, and recreates
// the disk reserve. It returns when quit is closed.
func (e *Engine) watchDisk(quit <-chan struct{}) {
	tick := time.NewTicker(diskCheckInterval)
	defer tick.Stop()
	var reserveRetry, filesMeasured time.Time
	for {
		select {
		case <-quit:
			return
		case now := <-tick.C:
			if now.Sub(filesMeasured) >= fileBytesInterval {
				filesMeasured = now
				e.disk.files.Store(max(0, e.storedBytes(e.partitionIDs())-e.retention.bytes()))
			}
			if !e.DiskFull() && now.After(reserveRetry) && e.ensureReserve() != nil {
				reserveRetry = now.Add(noSpaceDuration)
			}
		}
		if err := e.checkWatchedPaths(); err != nil {
			e.fail(err)
			return
		}
		e.measureDisk()
	}
}

// watchedPath identifies a file or directory that must stay at its path.
type watchedPath struct {
	path string
	info os.FileInfo
}

func (e *Engine) recordWatchedPaths() error {
	for _, name := range []string{"lock", "log", "partitions"} {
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
// files would still work, but the next start would not find what was written to them.
func (e *Engine) checkWatchedPaths() error {
	for _, f := range e.disk.watchedPaths {
		info, err := os.Stat(f.path)
		if errors.Is(err, os.ErrNotExist) || err == nil && !os.SameFile(f.info, info) {
			return fmt.Errorf("data directory %s: %s was removed or replaced while the node runs", e.options.Dir, f.path)
		}
	}
	return nil
}

// onLogBlocked handles a log write that failed for lack of space or another resource. The log
// writer retries it after wait. On a full disk the reserve makes room for it.
func (e *Engine) onLogBlocked(wait time.Duration, err error) {
	if disk.IsFull(err) {
		e.noteDiskFull()
		e.releaseReserve()
	}
	if wait == minLogRetryDelay {
		e.options.Logger.Warn("log write failed; retrying, and all writes wait for it", "err", err)
	}
}

// measureDisk updates the free space. It is not safe for concurrent use.
func (e *Engine) measureDisk() {
	free, err := e.options.FreeSpace(e.options.Dir)
	if err != nil {
		return // a disk that does not work fails the next write
	}
	e.disk.free.Store(free)
	// An unfinished compaction frees at least as much space as it takes.
	full := e.disk.space.update(free + e.compactor.unfinishedBytes.Load())
	if full == e.disk.full.Swap(full) {
		return
	}
	if full {
		e.options.Logger.Warn("disk nearly full, or out of inodes; writes are refused until enough space is free", "free", free, "reserve", e.disk.space.reserve, "resume", e.disk.space.resume)
	} else {
		e.options.Logger.Info("disk has free space again; writes are accepted", "free", free)
	}
}
