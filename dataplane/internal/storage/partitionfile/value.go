package partitionfile

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// A stored value, the value of a key in the data bucket:
//
//	sequence        8  of the entry that set the value; its two highest bits are the flags
//	expires         8  only with expiresFlag: the logged time at which the value expires
//	format          2  only with formatFlag: its length, then the format (entry.Format)
//	head checksum   4  of the key and the fields before this one
//	value checksum  4  of the key, the fields before the head checksum, and the value
//	value              the rest
//
// bbolt checks only its two meta pages, so every item has its own checksum. The head checksum
// lets Lookup verify a version without reading the value. Below, the head is the fields before the checksums, and the
// header is the head together with both checksums.
const (
	sequenceSize     = 8
	expiresSize      = 8
	formatLengthSize = 2
	checksumsSize    = 2 * crc32.Size

	valueHeaderSize    = sequenceSize + checksumsSize
	maxValueHeaderSize = valueHeaderSize + expiresSize + formatLengthSize + 2*entry.MaxFormatField + 1

	expiresFlag = 1 << 63
	formatFlag  = 1 << 62
)

// storedSize returns an upper bound for the size of a stored value.
func storedSize(v entry.Version, value []byte) int {
	return valueHeaderSize + expiresSize + formatLengthSize + len(v.Format) + len(value)
}

// appendValue appends a stored value to dst. The key is not stored, but the checksums cover it.
func appendValue(dst, key []byte, v entry.Version, value []byte) []byte {
	start := len(dst)
	sequenceAndFlags := v.Sequence
	if v.Expires != Never {
		sequenceAndFlags |= expiresFlag
	}
	if v.Format != "" {
		sequenceAndFlags |= formatFlag
	}

	dst = binary.LittleEndian.AppendUint64(dst, sequenceAndFlags)
	if v.Expires != Never {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(v.Expires))
	}
	if v.Format != "" {
		dst = binary.LittleEndian.AppendUint16(dst, uint16(len(v.Format)))
		dst = append(dst, v.Format...)
	}

	headChecksum := disk.ExtendChecksum(disk.Checksum(key), dst[start:])
	valueChecksum := disk.ExtendChecksum(headChecksum, value)
	dst = binary.LittleEndian.AppendUint32(dst, headChecksum)
	dst = binary.LittleEndian.AppendUint32(dst, valueChecksum)
	return append(dst, value...)
}

// valueLength returns the length of the value in a stored value, without its header. The result is
// undefined if the header is corrupt.
func valueLength(stored []byte) int {
	size, _ := headSize(stored)
	return len(stored) - size - checksumsSize
}

// headSize returns the size of the fields before the head checksum. It returns false if stored is too
// short for these fields and the checksums.
func headSize(stored []byte) (int, bool) {
	size := sequenceSize
	if len(stored) < valueHeaderSize {
		return size, false
	}

	flags := binary.LittleEndian.Uint64(stored)
	if flags&expiresFlag != 0 {
		size += expiresSize
	}
	if flags&formatFlag != 0 {
		if len(stored) < size+formatLengthSize {
			return size, false
		}
		size += formatLengthSize + int(binary.LittleEndian.Uint16(stored[size:]))
	}
	return size, len(stored) >= size+checksumsSize
}

// decodeVersion verifies the header of a stored value and returns its version.
func decodeVersion(key, stored []byte) (entry.Version, error) {
	v, _, err := decodeValueHeader(key, stored)
	return v, err
}

// decodeValueHeader is like decodeVersion, but also returns the size of the fields before the head checksum.
func decodeValueHeader(key, stored []byte) (v entry.Version, size int, err error) {
	corrupt := func() (entry.Version, int, error) {
		return entry.Version{}, 0, fmt.Errorf("version of key %q: %w: wrong checksum", key, disk.ErrCorrupt)
	}
	size, ok := headSize(stored)
	if !ok {
		return corrupt()
	}
	headChecksum := disk.ExtendChecksum(disk.Checksum(key), stored[:size])
	if headChecksum != binary.LittleEndian.Uint32(stored[size:]) {
		return corrupt()
	}

	sequenceAndFlags := binary.LittleEndian.Uint64(stored)
	rest := stored[sequenceSize:size]
	v.Sequence = sequenceAndFlags &^ (expiresFlag | formatFlag)
	if sequenceAndFlags&expiresFlag != 0 {
		v.Expires = entry.LoggedTime(binary.LittleEndian.Uint64(rest))
		rest = rest[expiresSize:]
		if v.Expires == Never {
			return corrupt() // appendValue sets the flag only for a value that expires
		}
	}
	if sequenceAndFlags&formatFlag != 0 {
		v.Format = entry.Format(rest[formatLengthSize:])
		if !entry.IsValidFormatSize(uint64(len(v.Format))) {
			return corrupt()
		}
	}
	return v, size, nil
}

// decodeValue verifies a stored value and returns the value, which aliases stored.
func decodeValue(key, stored []byte) (value []byte, v entry.Version, err error) {
	v, size, err := decodeValueHeader(key, stored)
	if err != nil {
		return nil, v, err
	}
	if value, err = verifyValue(key, stored, size); err != nil {
		return nil, entry.Version{}, err
	}
	return value, v, nil
}

// verifyValue is the rest of decodeValue, after decodeValueHeader has verified the head checksum and returned the size.
func verifyValue(key, stored []byte, size int) (value []byte, err error) {
	headChecksum := binary.LittleEndian.Uint32(stored[size:])
	value = stored[size+checksumsSize:]
	if disk.ExtendChecksum(headChecksum, value) != binary.LittleEndian.Uint32(stored[size+crc32.Size:]) {
		return nil, fmt.Errorf("value of key %q: %w: wrong checksum", key, disk.ErrCorrupt)
	}
	return value, nil
}
