package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// bbolt maps a file into memory, and replaces the map when the file outgrows it. For that it
// waits for all readers and blocks new ones, but a snapshot reads for minutes. So each file gets
// one map that it is not likely to outgrow. A map takes addresses, not memory.

const (
	minMapSize = 8 << 20
	// fileGrowStep is how much a file grows at a time, in bytes.
	fileGrowStep = 1 << 20
)

// mapSize returns the size of a file's memory map: one partition's share of the address space.
func (e *Engine) mapSize() int64 {
	partitions := cmp.Or(e.identity.get().Settings.Partitions, partition.MaxPartitions) // 0 before BindCluster
	return max(minMapSize, e.options.AddressSpace/int64(partitions))
}

// fitAddressSpace halves size until the system grants twice as many addresses. Maps that took all
// of them would leave none for the heap, and Go would end the process.
func fitAddressSpace(size int64) int64 {
	for ; size >= 2*minMapSize; size /= 2 {
		if probe, err := unix.Mmap(-1, 0, int(2*size), unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON); err == nil {
			_ = unix.Munmap(probe) // fails only for addresses that are not mapped
			break
		}
	}
	return size
}

// openBolt opens a bbolt file with a memory map of at least mapSize bytes, and creates it if it
// does not exist. handle is bbolt's descriptor.
func openBolt(path string, mapSize int) (db *bbolt.DB, handle *os.File, err error) {
	defer func() {
		if db == nil && handle != nil { // bbolt has closed the handle, unless it panicked over a corrupt page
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
	db.AllocSize = fileGrowStep
	return db, handle, nil
}

// classifyOpenError marks an error of opening a file with ErrCorrupt if the file's content is the
// cause, and with disk.ErrTransient otherwise.
func classifyOpenError(err error) error {
	var errno syscall.Errno
	switch {
	case errors.Is(err, bboltErrors.ErrTimeout):
		return fmt.Errorf("%w: another process has locked it", disk.ErrTransient)
	case errors.As(err, &errno) && errno != syscall.EIO && errno != syscall.EBADMSG:
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// limitGrowth keeps the next commit within the first memory map while a snapshot is open: the
// commit fails with ErrMaxSizeReached instead of waiting for the snapshot. The caller holds the
// handle's fileMu, so no snapshot begins before the commit has ended.
func (f *partitionFile) limitGrowth() {
	f.db.MaxSize = f.mapSize
	if f.hasNoSnapshots() {
		f.db.MaxSize = 0 // no limit
	}
}
