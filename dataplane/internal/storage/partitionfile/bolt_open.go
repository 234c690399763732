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

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// bbolt maps a file into memory, and replaces the map when the file outgrows it. To do so it waits for all readers
// and blocks new ones, which is unacceptable while a snapshot reads for minutes. Each file is therefore given one map
// that it is unlikely to outgrow. A map takes address space, not memory.

const (
	minMapSize = 8 << 20 // a file's smallest memory map, however many partitions share the address space
	noMaxSize  = 0       // this bbolt.DB.MaxSize means no limit
	// GrowStep is how much a file grows at a time, in bytes.
	GrowStep = 256 << 10
)

// FitAddressSpace halves size until the system grants twice as many addresses. Maps that took all
// addresses would leave none for the heap, and Go would terminate the process.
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
		Timeout:         time.Second,
		FreelistType:    bbolt.FreelistArrayType,
		InitialMmapSize: mapSize,
		PageSize:        NewFilePageSize, // an existing file keeps its own
		NoStatistics:    true,
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			if handle, err = os.OpenFile(name, flag, mode); err != nil {
				return nil, err
			}
			disk.ExpectRandomReads(handle)
			return handle, loadFreelist(handle)
		},
	})
	if err != nil {
		return nil, handle, classifyOpenError(err)
	}

	db.AllocSize = GrowStep
	db.NoSync = datadir.SkipsSyncs()
	return db, handle, nil
}

// loadFreelist brings the newest freelist into the page cache with one request. Otherwise bbolt.Open would take a page
// fault for each 2 MiB of free space. It fails only for a count that would make bbolt run out of memory, because
// other damage to the list leaves the file readable.
func loadFreelist(file *os.File) error {
	if pageSize, found := recordedPageSize(file); found {
		r := pageReader{file: file, pageSize: pageSize}
		if _, err := r.readNewestFreelist(); errors.Is(err, errFreelistExceedsFile) {
			return errFreelistExceedsFile
		}
	}
	return nil
}

// classifyOpenError marks an error of opening a file with disk.ErrCorrupt if the file's content is the
// cause, and with disk.ErrTransient otherwise.
func classifyOpenError(err error) error {
	var errno syscall.Errno
	switch {
	case errors.Is(err, bboltErrors.ErrTimeout):
		return fmt.Errorf("%w: another process has locked it", disk.ErrTransient)
	case errors.As(err, &errno) && errno != syscall.EIO && errno != syscall.EBADMSG:
		// Of the system's errors, only EIO and EBADMSG (a failed checksum of the file system) concern the content.
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	return fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
}

// limitGrowth keeps the next commit within the first memory map while a snapshot is open: the
// commit fails with ErrMaxSizeReached instead of waiting for the snapshot. The caller holds the
// write lock, so no snapshot begins before the commit has ended.
func (f *File) limitGrowth() {
	if f.HasSnapshots() {
		f.db.MaxSize = f.mapSize
	} else {
		f.db.MaxSize = noMaxSize
	}
}
