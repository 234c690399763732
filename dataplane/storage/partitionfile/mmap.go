package partitionfile

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// bbolt maps a file into memory, and replaces the map when the file outgrows it. For that bbolt
// waits for all readers and blocks new ones, but a snapshot reads for minutes. So each file gets
// one map that the file is not likely to outgrow. A map takes addresses, not memory.

const (
	minMapSize = 8 << 20
	noMaxSize  = 0 // this bbolt.DB.MaxSize means no limit
	// GrowStep is how much a file grows at a time, in bytes.
	GrowStep = 1 << 20
)

// FitAddressSpace halves size until the system grants twice as many addresses. Maps that took all
// addresses would leave none for the heap, and Go would end the process.
func FitAddressSpace(size int64) int64 {
	for ; size >= 2*minMapSize; size /= 2 {
		if probe, err := unix.Mmap(-1, 0, int(2*size), unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON); err == nil {
			_ = unix.Munmap(probe) // Munmap fails only for addresses that are not mapped
			break
		}
	}
	return size
}

// openBolt opens a bbolt file with a memory map of at least mapSize bytes, and creates the file if it
// does not exist. handle is bbolt's descriptor.
func openBolt(path string, mapSize int) (db *bbolt.DB, handle *os.File, err error) {
	defer func() {
		if db == nil && handle != nil { // bbolt has closed the handle, unless bbolt panicked over a corrupt page
			_ = errors.Join(lockFile(handle, unix.LOCK_UN), handle.Close())
		}
	}()
	db, err = bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout: time.Second, FreelistType: bbolt.FreelistArrayType, InitialMmapSize: mapSize, NoStatistics: true,
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			handle, err = os.OpenFile(name, flag, mode)
			return handle, err
		},
	})
	if err != nil {
		return nil, handle, classifyOpenError(err)
	}
	db.AllocSize = GrowStep
	return db, handle, nil
}

// classifyOpenError marks an error of opening a file with disk.ErrCorrupt if the file's content is the
// cause, and with disk.ErrTransient otherwise.
func classifyOpenError(err error) error {
	var errno syscall.Errno
	switch {
	case errors.Is(err, bboltErrors.ErrTimeout):
		return fmt.Errorf("%w: another process has locked it", disk.ErrTransient)
	case errors.As(err, &errno) && errno != syscall.EIO && errno != syscall.EBADMSG:
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	return fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
}

// limitGrowth keeps the next commit within the first memory map while a snapshot is open: the
// commit fails with ErrMaxSizeReached instead of waiting for the snapshot. The caller holds the
// write lock, so no snapshot begins before the commit has ended.
func (f *File) limitGrowth() {
	f.db.MaxSize = f.mapSize
	if !f.HasSnapshots() {
		f.db.MaxSize = noMaxSize
	}
}
