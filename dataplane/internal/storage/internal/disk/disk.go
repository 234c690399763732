// Package disk contains what the packages of storage share: the kinds of their errors, a few encodings,
// and the creation of files and directories. It knows no format of a whole file.
package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"syscall"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

var (
	// ErrCorrupt marks data that is not what was written. The error that wraps ErrCorrupt names the
	// file.
	ErrCorrupt = errors.New("corrupt")
	// ErrUnsupportedFormat marks data that a Holdfast release with a different format wrote.
	ErrUnsupportedFormat = errors.New("written by another version of holdfast")
	// ErrClosed is returned by an operation on something that is closed.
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
	if !IsExhausted(err) || errors.Is(err, ErrTransient) {
		return err
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok && path.Op == "sync" {
		return err
	}
	return fmt.Errorf("%w: %w", ErrTransient, err)
}

// IsCorrupt reports whether an error wraps ErrCorrupt.
func IsCorrupt(err error) bool { return errors.Is(err, ErrCorrupt) }

// The WAL's records and the partitions' files share the following encodings. Fixed-size integers
// are little-endian. "uvarint" is a varint of 1 to 10 bytes in its shortest encoding.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum returns the CRC-32C of b.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// ExtendChecksum returns the CRC-32C of the bytes that sum covers, followed by b.
func ExtendChecksum(sum uint32, b []byte) uint32 { return crc32.Update(sum, castagnoli, b) }

// AppendChecksum appends the checksum of dst[start:], 4 bytes. VerifyChecksum removes the checksum.
func AppendChecksum(dst []byte, start int) []byte {
	return binary.LittleEndian.AppendUint32(dst, Checksum(dst[start:]))
}

// VerifyChecksum returns b without the checksum at its end. The error names what was read.
func VerifyChecksum(b []byte, what string) ([]byte, error) {
	if len(b) < crc32.Size {
		return nil, fmt.Errorf("%s: %w: truncated to %d bytes", what, ErrCorrupt, len(b))
	}
	body := b[:len(b)-crc32.Size]
	if binary.LittleEndian.Uint32(b[len(body):]) != Checksum(body) {
		return nil, fmt.Errorf("%s: %w: wrong checksum", what, ErrCorrupt)
	}
	return body, nil
}

// ReadPartition reads the ID of a partition (uvarint).
func ReadPartition(r *codec.Reader) partition.ID {
	v := r.Uvarint("partition")
	if v > math.MaxUint32 {
		r.Fail("partition")
	}
	return partition.ID(v)
}

// AppendPosition appends a position: sequence (uvarint), epoch (uvarint).
func AppendPosition(dst []byte, p entry.Position) []byte {
	dst = binary.AppendUvarint(dst, p.Sequence)
	return binary.AppendUvarint(dst, uint64(p.Epoch))
}

// ReadPosition reads what AppendPosition wrote.
func ReadPosition(r *codec.Reader) entry.Position {
	return entry.Position{Sequence: r.Uvarint("sequence"), Epoch: partition.Epoch(r.Uvarint("epoch"))}
}

// JoinClose closes c, and returns err together with the error of Close.
func JoinClose(err error, c io.Closer) error { return errors.Join(err, c.Close()) }

// Create creates a zero-filled file of the given size, in place of any file at the path, and reserves the file's disk
// space. Create syncs nothing. If the space cannot be reserved, Create removes the file.
func Create(path string, size int64) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if size == 0 {
		return f, nil
	}

	if err := allocate(f, size); err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(path))
	}
	return f, nil
}

// allocate reserves disk space for an empty file, and extends the file to that size.
func allocate(f *os.File, size int64) error {
	if err := reserveBlocks(f.Fd(), size); err != nil {
		return &fs.PathError{Op: "allocate", Path: f.Name(), Err: err}
	}
	return f.Truncate(size)
}
