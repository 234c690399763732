package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// OpenDirect returns nil: only Linux has O_DIRECT.
func OpenDirect(*os.File) *os.File { return nil }

// DropPageCache does nothing.
func DropPageCache(*os.File) {}

// SyncData is a full sync on macOS, where only F_FULLFSYNC, which File.Sync uses, flushes the drive's cache.
func SyncData(f *os.File) error { return f.Sync() }

// reserveBlocks reserves disk space for the first size bytes of an empty file, if the file system can.
func reserveBlocks(fd uintptr, size int64) error {
	request := &unix.Fstore_t{Flags: unix.F_ALLOCATEALL, Posmode: unix.F_PEOFPOSMODE, Length: size}
	err := unix.FcntlFstore(fd, unix.F_PREALLOCATE, request)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// ExpectRandomReads does nothing on macOS.
func ExpectRandomReads(*os.File) {}

// MissingPages reports no page as missing on macOS, so a reader waits for the disk in a page fault.
func MissingPages(uintptr, int) uint32 { return 0 }

// CheckPageCacheQueries returns nil, because MissingPages makes no system call on macOS.
func CheckPageCacheQueries() error { return nil }

// DropPages does nothing on macOS.
func DropPages(*os.File, int64, int64) {}

// BlockSize returns the unit of the counts of blocks, in bytes.
func BlockSize(s *unix.Statfs_t) uint64 { return uint64(s.Bsize) }

// MachineMemory returns 0, which means unknown.
func MachineMemory() int64 { return 0 }
