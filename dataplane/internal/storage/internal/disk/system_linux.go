package disk

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// OpenDirect opens a file again with O_DIRECT, because the page cache would hide corruption on the disk.
// OpenDirect returns nil if the file system does not support O_DIRECT.
func OpenDirect(f *os.File) *os.File {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil
	}

	var direct *os.File
	var openErr error
	err = raw.Control(func(fd uintptr) {
		// The path under /proc always leads to this file. Another file may have taken its name.
		direct, openErr = os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), os.O_RDONLY|unix.O_DIRECT, 0)
	})
	if err != nil || openErr != nil {
		return nil
	}
	return direct
}

// DropPageCache asks the system to drop a file's synced pages from the page cache.
func DropPageCache(f *os.File) { DropPages(f, 0, 0) }

// DropPages is like DropPageCache, for a range of bytes. Size 0 means the rest of the file. Errors are ignored,
// because the call is only a hint.
func DropPages(f *os.File, from, size int64) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.Fadvise(int(fd), from, size, unix.FADV_DONTNEED) })
	}
}

// SyncData makes a file's written bytes durable, along with the metadata required to read them (fdatasync(2)).
// The caller must not close the file during the call.
func SyncData(f *os.File) error {
	for {
		err := unix.Fdatasync(int(f.Fd()))
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EINTR) {
			// MarkTransient recognizes a failed sync by this operation name, which File.Sync uses too.
			return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
		}
	}
}

// reserveBlocks reserves disk space for the first size bytes of a file, if the file system can.
func reserveBlocks(fd uintptr, size int64) error {
	for {
		switch err := unix.Fallocate(int(fd), 0 /* mode */, 0 /* offset */, size); {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, errors.ErrUnsupported):
			return nil
		default:
			return err
		}
	}
}

// ExpectRandomReads makes a read of the file fetch only the pages that it asks for. It also turns off the access
// time, because its update may wait for the file system's journal. Both are hints.
func ExpectRandomReads(f *os.File) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.Fadvise(int(fd), 0, 0, unix.FADV_RANDOM)
			_, _ = unix.FcntlInt(fd, unix.F_SETFL, unix.O_NOATIME)
		})
	}
}

// MissingPages returns a bit for each of at most 32 mapped pages that is not in the page cache (mincore(2)). The
// lowest bit is for the page at the address. If the system cannot tell, no page counts as missing.
func MissingPages(address uintptr, pages int) (missing uint32) {
	var buffer [32]byte
	states := buffer[:pages]
	length := uintptr(pages * os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, address, length, uintptr(unsafe.Pointer(&buffer)))
	if errno != 0 {
		return 0
	}

	for i, state := range states {
		if state&1 == 0 { // mincore sets the lowest bit for a resident page
			missing |= 1 << i
		}
	}
	return missing
}

// CheckPageCacheQueries returns an error if the system rejects the call on which MissingPages relies.
func CheckPageCacheQueries() error {
	const emptyRange = 0 // its query succeeds unless the call itself is denied
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, 0, emptyRange, 0); errno != 0 {
		return os.NewSyscallError("mincore", errno)
	}
	return nil
}

// BlockSize returns the unit of the counts of blocks, in bytes. Bsize is only the best size of a transfer, which is 256
// times as large on virtiofs.
func BlockSize(s *unix.Statfs_t) uint64 { return uint64(cmp.Or(s.Frsize, s.Bsize)) }

// MachineMemory returns the size of the machine's memory in bytes; 0 if it is unknown.
func MachineMemory() int64 {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // info stays zero after an error
	return int64(info.Totalram) * int64(info.Unit)
}
