// Package disk has what the packages of storage share: the kinds of their errors, a few encodings,
// and durable operations on files and directories. It knows no format of a whole file.
package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
)

var (
	// ErrCorrupt marks data that is not what was written. The error that wraps ErrCorrupt names the
	// file.
	ErrCorrupt = errors.New("corrupt")
	// ErrUnsupportedFormat marks data that a version of Holdfast with another format wrote.
	ErrUnsupportedFormat = errors.New("written by another version of holdfast")
	// ErrClosed is the error of an operation on something that has ended.
	ErrClosed = errors.New("storage is closed")
	// ErrTransient marks an operation that failed for a reason outside its data: no disk space,
	// memory or file descriptors, or a lock of another process. Nothing is corrupt, so the caller can
	// retry the operation.
	ErrTransient = errors.New("not possible now")
)

// IsFull reports whether an operation failed for lack of disk space.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IsExhausted reports whether the system ran out of disk space, memory or file descriptors, which
// may become free again.
func IsExhausted(err error) bool {
	for _, errno := range []syscall.Errno{
		syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE,
	} {
		if errors.Is(err, errno) {
			return true
		}
	}
	return false
}

// MarkTransient wraps an error of an exhausted resource in ErrTransient, unless a sync failed.
// After a failed sync the system may have dropped the data, and the next sync would succeed all the same.
func MarkTransient(err error) error {
	var path *fs.PathError
	if IsExhausted(err) && !errors.Is(err, ErrTransient) && !(errors.As(err, &path) && path.Op == "sync") {
		return fmt.Errorf("%w: %w", ErrTransient, err)
	}
	return err
}

// IsCorrupt reports whether an error wraps ErrCorrupt.
func IsCorrupt(err error) bool { return errors.Is(err, ErrCorrupt) }
