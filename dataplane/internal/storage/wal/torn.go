package wal

import (
	"hash/crc32"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// An invalid batch at the end of the WAL is either a torn write, which was never acknowledged, or damage to a batch
// that may have been. A disk writes each sector completely or not at all, and a batch only ever overwrites zeros. Like
// etcd, recovery therefore considers a batch torn if one of its sectors still contains nothing but zeros.
//
// A client's value may contain a sector of zeros too. To keep such a value from disguising a flipped bit, a batch
// always counts as damaged if changing a single bit would make it valid.

const sectorSize = 512

// isTornBatch reports whether the rest of a segment, which begins at a file offset and is not a valid batch, looks like
// a torn write of the batch with that index.
func isTornBatch(rest []byte, offset int64, salt, index uint64) bool {
	if len(rest) < HeaderSize {
		return true // the write was extending the file
	}

	h, isValid := decodeBatchHeader(rest, salt)
	if !isValid {
		header := rest[:HeaderSize]
		return hasZeroSector(rest, offset, HeaderSize) && !isHeaderWithFlippedBit(header, salt)
	}
	if h.index != index {
		return false // a torn write cannot produce a valid header of another batch
	}

	size := HeaderSize + int(h.length)
	if size > len(rest) {
		return true // the write was extending the file
	}
	if len(trimZeros(rest[size:])) > 0 {
		return false // a later write has begun, so this one was synced
	}
	return hasZeroSector(rest, offset, size) && !hasOneFlippedBit(rest[HeaderSize:size], h.checksum)
}

// isTornSegment is isTornBatch for a whole file without a valid batch. One sync covers its header and its first batch.
func isTornSegment(content []byte, salt, first uint64) bool {
	if len(content) < segmentHeaderSize || hasZeroSector(content, 0, segmentHeaderSize) {
		return true
	}
	if _, err := disk.VerifyChecksum(content[:segmentHeaderSize], "header"); err != nil {
		return false
	}
	return isTornBatch(content[segmentHeaderSize:], segmentHeaderSize, salt, first)
}

// hasZeroSector reports whether b, which begins at a file offset, is all zeros within one of the sectors that its
// first size bytes touch.
func hasZeroSector(b []byte, offset int64, size int) bool {
	start := 0
	for end := sectorSize - int(offset%sectorSize); start < size; end += sectorSize {
		if len(trimZeros(b[start:min(end, len(b))])) == 0 {
			return true
		}
		start = end
	}
	return false
}

// isHeaderWithFlippedBit reports whether changing one bit would make a batch header valid.
func isHeaderWithFlippedBit(header []byte, salt uint64) bool {
	for bit := range 8 * len(header) {
		repaired := slices.Clone(header)
		repaired[bit/8] ^= 1 << (bit % 8)
		if _, isValid := decodeBatchHeader(repaired, salt); isValid {
			return true
		}
	}
	return false
}

// hasOneFlippedBit reports whether changing one bit of the payload would give it the wanted checksum.
//
// A CRC is linear, so a flipped bit changes it by a value that depends only on the bit's distance from the end. Each
// step of the CRC's shift register yields that value for one more bit of distance. Other changes match by chance, with
// a probability of 0.2 % for each MiB of payload.
func hasOneFlippedBit(payload []byte, want uint32) bool {
	difference := disk.Checksum(payload) ^ want

	change := uint32(1)
	for range 8 * len(payload) {
		change = (change >> 1) ^ ((change & 1) * crc32.Castagnoli)
		if change == difference {
			return true
		}
	}
	return false
}
