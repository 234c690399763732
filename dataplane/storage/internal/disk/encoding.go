package disk

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// This file has the fields that the log's records and the partitions' files share. Fixed-size integers
// are little-endian. "uvarint" is a varint of 1 to 10 bytes in its shortest form.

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
	if len(b) < 4 {
		return nil, fmt.Errorf("%s: %w: truncated to %d bytes", what, ErrCorrupt, len(b))
	}
	body := b[:len(b)-4]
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
