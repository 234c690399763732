package storage

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// diskCheckInterval is the time between measurements of the free space. A disk that writes
	// 200 MB/s fills a twentieth of the default reserve in that time.
	diskCheckInterval = 100 * time.Millisecond
	// ampleSpace is the free space above the reserve that snapshots and compactions cannot fill in an idlePollInterval.
	ampleSpace = 2 << 30
	// noSpaceDuration is how long the disk counts as full after a write failed for lack of space,
	// whatever the measured free space is: the measurement does not include quotas. Failed writes are retried
	// more often, so a disk that stays full keeps counting as full.
	noSpaceDuration = 3 * flushRetryDelay
	// minFreeInodes is the number of free inodes below which the disk counts as full.
	minFreeInodes = 1000
)

// diskMonitor holds the measured state of the data directory's disk.
type diskMonitor struct {
	free         atomic.Int64              // free bytes
	size         atomic.Int64              // bytes of the file system
	usage        atomic.Pointer[DiskUsage] // nil before the first measurement
	full         atomic.Bool               // measureDisk has found too little free space
	lastNoSpace  atomic.Pointer[time.Time] // when a write last failed for lack of space
	reserveMu    sync.Mutex                // the engine holds reserveMu while it creates or removes the reserve file
	watchedPaths []watchedPath
}

// DiskFull reports whether the disk has less free space than Options.DiskReserve. The caller should then reject
// writes. It may accept deletes, which take little space and allow compactions to free more.
func (e *Engine) DiskFull() bool { return e.disk.full.Load() || e.hasRunOutOfSpace() }

// DiskExhausted reports whether a full disk has also used up most of its reserve. The caller should leave the rest to
// deletes and compactions.
func (e *Engine) DiskExhausted() bool {
	if !e.DiskFull() {
		return false
	}
	freeAfterCompaction := e.DiskFree() + e.compactor.unfinishedBytes.Load()
	return e.hasRunOutOfSpace() || freeAfterCompaction < e.options.DiskReserve/8
}

// hasRunOutOfSpace reports whether a write has recently failed for lack of space.
func (e *Engine) hasRunOutOfSpace() bool {
	lastNoSpace := e.disk.lastNoSpace.Load()
	return lastNoSpace != nil && time.Since(*lastNoSpace) < noSpaceDuration
}

// DiskSpaceLow reports whether the disk has less free space than Options.DiskResume.
func (e *Engine) DiskSpaceLow() bool { return e.DiskFree() < e.options.DiskResume }

// DiskSpare returns how many bytes can be written before DiskSpaceLow holds. It is negative if that already holds.
func (e *Engine) DiskSpare() int64 { return e.DiskFree() - max(0, e.options.DiskResume) }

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
	return int64(s.Bavail * disk.BlockSize(s))
}

// DiskFree returns the free bytes on the disk of the data directory, as last measured. The retained logs count as
// free space, because they are removed when the disk fills.
func (e *Engine) DiskFree() int64 { return e.disk.free.Load() }

// DiskSize returns the size of the data directory's file system in bytes, or 0 if it is not known yet. The engine
// measures the size every fileBytesInterval, because an operator may enlarge a volume. Free space that only root
// may use does not count, so the used share is the one that df shows.
func (e *Engine) DiskSize() int64 { return e.disk.size.Load() }

func (e *Engine) measureDiskSize() {
	var s unix.Statfs_t
	if err := unix.Statfs(e.options.Dir, &s); err != nil {
		return // a disk that does not work fails the next write
	}
	usedBlocks := s.Blocks - s.Bfree
	e.disk.size.Store(int64((usedBlocks + s.Bavail) * disk.BlockSize(&s)))
}

// SpaceForSnapshot returns how many bytes are available to a partition's snapshot of the given size, or a negative
// number if there are none. Like a compaction, a snapshot may use most of the reserve if it frees at least a fifth of
// the file that it replaces.
func (e *Engine) SpaceForSnapshot(id partition.ID, bytes int64) int64 {
	reserve := max(0, e.options.DiskReserve)
	isReplacedBySmaller := func(f FileSize) bool { return f.Partition == id && bytes < f.Bytes/5*4 }

	switch {
	case slices.ContainsFunc(e.DiskUsage().Files, isReplacedBySmaller):
		return e.DiskFree() - reserve/lastResortKeepFreeDivisor
	case e.DiskFull():
		return -1
	}
	return e.DiskFree() - reserve
}

// DiskUsage is the disk space that the engine's files take. It is immutable.
type DiskUsage struct {
	Preserved int        // the number of partitions with a preserved copy in the quarantine
	Files     []FileSize // the partition files, the largest first
	FileBytes int64      // the sum of Files
	OwnBytes  int64      // FileBytes, the WAL, the quarantine and the reserve file
}

// FileSize is the size of a partition's file.
type FileSize struct {
	Partition partition.ID
	Bytes     int64
}

// DiskUsage returns the last measurement. It is at most fileBytesInterval old.
func (e *Engine) DiskUsage() DiskUsage {
	if u := e.disk.usage.Load(); u != nil {
		return *u
	}
	return DiskUsage{}
}

// The engine measures its files every fileBytesInterval, and every busyFileBytesInterval while it writes.
const (
	fileBytesInterval     = 5 * time.Second
	busyFileBytesInterval = time.Second
)

func (e *Engine) measureUsage() *DiskUsage {
	u := &DiskUsage{}
	for _, f := range e.currentFiles() {
		size, _ := f.Size() // a file that was closed meanwhile counts as 0
		u.Files = append(u.Files, FileSize{f.Meta().Partition, size})
		u.FileBytes += size
	}
	slices.SortFunc(u.Files, func(a, b FileSize) int { return cmp.Compare(b.Bytes, a.Bytes) })

	quarantined, _ := e.QuarantinedFiles() // Open has logged a directory that cannot be read
	u.Preserved = countPreservedPartitions(quarantined)

	u.OwnBytes = u.FileBytes + e.retention.bytes() + totalBytes(quarantined)
	if info, err := os.Stat(e.options.reservePath()); err == nil {
		u.OwnBytes += info.Size()
	}
	return u
}

func countPreservedPartitions(files []QuarantinedFile) int {
	preserved := map[partition.ID]bool{}
	for _, f := range files {
		if f.Preserved {
			preserved[f.Partition] = true
		}
	}
	return len(preserved)
}

// noteDiskFull records that a write failed for lack of space.
func (e *Engine) noteDiskFull() {
	now := time.Now()
	e.disk.lastNoSpace.Store(&now)
}

// watchDisk measures the free space, checks that the data directory is still there, and recreates
// the reserve file. It returns when quit is closed.
func (e *Engine) watchDisk(quit <-chan struct{}) {
	upkeep := diskUpkeep{engine: e}
	for {
		idleEnded := e.writer.whileIdle()
		checkInterval, filesInterval := e.diskIntervals(idleEnded != nil /* isIdle */)

		select {
		case <-quit:
			return
		case <-idleEnded: // writes have resumed, so measure the free space at once
		case now := <-time.After(checkInterval):
			upkeep.measureFilesIfDue(now, filesInterval)
			upkeep.restoreReserveIfDue(now)
		}

		if err := e.checkWatchedPaths(); err != nil {
			e.fail(err)
			return
		}
		e.measureDisk()
	}
}

// diskUpkeep schedules the work that watchDisk does not repeat at every check.
type diskUpkeep struct {
	engine          *Engine
	filesMeasuredAt time.Time
	reserveRetryAt  time.Time
}

// measureFilesIfDue measures the files and the disk, and trims the quarantine, at most once per interval.
func (u *diskUpkeep) measureFilesIfDue(now time.Time, interval time.Duration) {
	if now.Sub(u.filesMeasuredAt) < interval {
		return
	}
	u.filesMeasuredAt = now

	e := u.engine
	e.disk.usage.Store(e.measureUsage())
	e.measureDiskSize()
	e.enforceQuarantineLimit()
}

// restoreReserveIfDue recreates the reserve file once there is room for it. The node works without that file, so a
// failure only leads to a later retry.
func (u *diskUpkeep) restoreReserveIfDue(now time.Time) {
	if u.engine.DiskFull() || !now.After(u.reserveRetryAt) {
		return
	}
	if err := u.engine.ensureReserve(); err != nil {
		u.reserveRetryAt = now.Add(noSpaceDuration)
	}
}

// diskIntervals returns how often watchDisk checks the free space, and how often it measures the files.
func (e *Engine) diskIntervals(isIdle bool) (check, files time.Duration) {
	hasAmpleSpace := !e.DiskFull() && e.DiskFree()-e.options.DiskReserve > ampleSpace
	switch {
	case !isIdle:
		return diskCheckInterval, busyFileBytesInterval
	case hasAmpleSpace:
		return idlePollInterval, fileBytesInterval
	default: // snapshots and compactions can fill the disk even while the WAL is idle
		return diskCheckInterval, fileBytesInterval
	}
}

// onWALBlocked handles a WAL write that failed for lack of space or another resource. The WAL
// writer retries the write after wait. If the disk is full, removing the reserve file makes room for that retry.
func (e *Engine) onWALBlocked(wait time.Duration, err error) {
	if disk.IsFull(err) {
		e.noteDiskFull()
		e.releaseReserve()
	}
	isFirstRetry := wait == minWALRetryDelay
	if isFirstRetry {
		e.options.Logger.Warn("WAL write failed; retrying, and all writes wait for it", "err", err)
	}
}

// measureDisk measures the free space, limits the retained logs accordingly, and decides whether the disk is full. It
// is not safe for concurrent use.
func (e *Engine) measureDisk() {
	free, err := e.options.FreeSpace(e.options.Dir)
	if err != nil {
		return // a disk that does not work fails the next write
	}
	free = e.limitRetainedLogs(free)
	e.disk.free.Store(free)

	needed := e.options.DiskReserve
	if e.disk.full.Load() {
		needed = e.options.DiskResume // without this gap, a temporary file could switch writes on and off
	}
	// An unfinished compaction frees at least as much space as it takes.
	full := free+e.compactor.unfinishedBytes.Load() < needed
	if wasFull := e.disk.full.Swap(full); wasFull == full {
		return
	}

	if full {
		e.options.Logger.Warn("disk nearly full, or out of inodes; this node stores no PUTs until enough space is free",
			"free", free, "reserve", e.options.DiskReserve, "resume", e.options.DiskResume)
	} else {
		e.options.Logger.Info("disk has free space again; writes are accepted", "free", free)
	}
}

// reserveFile occupies space that is released when the disk is full: enough for one WAL segment and the other files
// written at startup. It allows a node to start on a full disk and to keep accepting deletes.
const reserveFile = "reserve"

func (o *Options) reservePath() string { return filepath.Join(o.Dir, reserveFile) }

// ensureReserve creates the reserve file if it does not exist.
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

// releaseReserve removes the reserve file. It returns false if the file is missing or cannot be removed.
func (e *Engine) releaseReserve() bool {
	e.disk.reserveMu.Lock()
	defer e.disk.reserveMu.Unlock()
	if err := os.Remove(e.options.reservePath()); err != nil {
		return false
	}
	_ = datadir.SyncDir(e.options.Dir) // some file systems free the blocks only at this sync
	e.options.Logger.Warn("disk full: reserve file removed to free space for the WAL", "file", e.options.reservePath())
	return true
}

// isRetriableWithSpace reports whether an operation has failed on a full disk, and is safe to retry.
func isRetriableWithSpace(err error) bool {
	return errors.Is(err, disk.ErrTransient) && disk.IsFull(err)
}
