package wal

import (
	"bytes"
	"encoding/binary"
	"iter"
	"maps"
	"os"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Paths returns the paths of the files in the WAL's directory, by the index of their first batch. After an error, it
// still returns those that it has found.
func Paths(o Options) (map[uint64]string, error) {
	firsts, err := o.list(segmentSuffix)
	paths := map[uint64]string{}
	for _, first := range firsts {
		paths[first] = o.path(first, segmentSuffix)
	}
	return paths, err
}

// SalvagedBatch is a valid batch of a WAL that may be damaged.
type SalvagedBatch struct {
	Payload    []byte
	FollowsGap bool // the previous batch is damaged or truncated
	BeginsWAL  bool // the batch is the WAL's first, according to the start marker
}

// Salvage passes the valid batches in the given segments to yield, in order, without changing any file. paths comes
// from Paths, and reached means the same as for Open. If Options.Salt is 0, the salt in each file's header is used.
// hasEnd is false if there are signs that more batches followed the last valid one.
func Salvage(o Options, paths map[uint64]string, reached uint64, yield func(SalvagedBatch)) (hasEnd bool, err error) {
	starts, _ := o.list(startSuffix) // without a start marker, no batch begins the WAL
	last := uint64(0)                // the index of the last batch passed to yield; indexes begin at 1
	for _, first := range slices.Sorted(maps.Keys(paths)) {
		content, isReadable, err := readBlocks(paths[first])
		if err != nil {
			return false, err
		}
		salt := o.Salt
		if salt == 0 && len(content) >= segmentHeaderSize {
			salt = binary.LittleEndian.Uint64(content)
		}

		end := 0 // the offset after the last batch that this segment has yielded
		for at, h := range validBatches(content, salt) {
			if h.index <= last {
				continue
			}
			end = at + int(h.length)
			yield(SalvagedBatch{
				Payload:    content[at:end],
				FollowsGap: h.index != last+1,
				BeginsWAL:  slices.Equal(starts, []uint64{h.index}),
			})
			last = h.index
		}

		// Only the result for the last segment counts. Earlier damage shows as FollowsGap.
		_, headerErr := newSegmentReader(bytes.NewReader(content), int64(len(content)), first)
		hasEnd = isReadable && headerErr == nil && len(trimZeros(content[end:])) == 0
	}
	return hasEnd && last >= reached, nil
}

// validBatches yields the payload offset and the header of each valid batch. It gets past damage by searching for
// the salt, with which every batch begins.
func validBatches(content []byte, salt uint64) iter.Seq2[int, batchHeader] {
	return func(yield func(int, batchHeader) bool) {
		want := binary.LittleEndian.AppendUint64(nil, salt)
		for at := 0; ; at++ {
			skip := bytes.Index(content[at:], want)
			if skip < 0 {
				return
			}
			at += skip

			h, isValid := decodeBatchHeader(content[at:], salt)
			start := at + HeaderSize
			isComplete := isValid && int64(h.length) <= int64(len(content)-start)
			if !isComplete || disk.Checksum(content[start:][:h.length]) != h.checksum {
				continue
			}
			if !yield(start, h) {
				return
			}
		}
	}
}

// readBlocks returns the content of a file, with zeros for the blocks that the disk cannot read.
func readBlocks(path string) (content []byte, isReadable bool, err error) {
	const blockSize = 4096
	file, err := os.Open(path)
	if err != nil {
		return nil, false, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, false, err
	}

	content = make([]byte, info.Size())
	isReadable = true
	for at := 0; at < len(content); {
		n, err := file.ReadAt(content[at:], int64(at))
		if err == nil {
			break // ReadAt has read all the rest
		}
		isReadable = false
		at += n + blockSize // continue after the unreadable block
	}
	return content, isReadable, nil
}
