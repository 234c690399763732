package retained

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// segment describes an immutable file of consecutive entries. The file's name contains all fields of this struct, so
// that a node can start without opening the file. Its content is:
//
//	store ID    8
//	partition   uvarint
//	generation  uvarint
//	previous    uvarint, uvarint  sequence and epoch of the entry before the first one
//	entries                       as package entry encodes them
//	checksum    4                 of everything before
type segment struct {
	partition   partition.ID
	generation  uint64
	after, last uint64 // the sequences of the entries are after+1 to last
	size        int64  // in bytes
}

const (
	nameFormat = "%d.%d.%d-%d.%d.log" // partition.generation.after-last.size.log

	// segmentBytes limits the entries of a segment by their size in memory, so that they fit one message to a learner.
	// A larger entry gets a segment of its own.
	segmentBytes = 1 << 20
	// maxFileBytes is far more than the largest entry. It keeps a damaged name from exhausting the memory.
	maxFileBytes = 64 << 20
	// blockBytes is the unit in which file systems allocate space.
	blockBytes = 4096
)

func (s segment) name() string {
	return fmt.Sprintf(nameFormat, uint32(s.partition), s.generation, s.after, s.last, s.size)
}

// parseName is the inverse of segment.name. ok is false for a name that no segment can have.
func parseName(name string) (s segment, ok bool) {
	if _, err := fmt.Sscanf(name, nameFormat, &s.partition, &s.generation, &s.after, &s.last, &s.size); err != nil {
		return s, false
	}
	isPlausible := s.after < s.last && s.size > 0 && s.size <= maxFileBytes
	return s, isPlausible && s.name() == name
}

// diskBytes returns the size of the file, rounded up to whole blocks.
func (s segment) diskBytes() int64 { return (s.size + blockBytes - 1) / blockBytes * blockBytes }

// nextSegment returns the first entries that fill one segment, and their size in memory.
func nextSegment(entries []*entry.Entry) (first []*entry.Entry, bytes int) {
	for i, e := range entries {
		if i > 0 && bytes+e.Size() > segmentBytes {
			return entries[:i], bytes
		}
		bytes += e.Size()
	}
	return entries, bytes
}

// encode returns the content of the segment's file. It uses the memory of buffer.
func (s segment) encode(buffer []byte, store partition.StoreID, run entry.Run) []byte {
	b := binary.LittleEndian.AppendUint64(buffer[:0], uint64(store))
	b = binary.AppendUvarint(b, uint64(s.partition))
	b = binary.AppendUvarint(b, s.generation)
	b = disk.AppendPosition(b, run.Previous)
	for _, e := range run.Entries {
		b = e.AppendTo(b)
	}
	return disk.AppendChecksum(b, 0)
}

// decode verifies that content is the file of this segment, and returns its entries, which alias content.
func (s segment) decode(content []byte, store partition.StoreID) (entry.Run, error) {
	body, err := disk.VerifyChecksum(content, "segment")
	if err != nil {
		return entry.Run{}, err
	}

	r := codec.NewReader("segment", disk.ErrCorrupt, body)
	foundStore := partition.StoreID(r.Uint64("store"))
	found := segment{size: int64(len(content))}
	found.partition = disk.ReadPartition(&r)
	found.generation = r.Uvarint("generation")
	run := entry.Run{Previous: disk.ReadPosition(&r)}
	if err := r.Err(); err != nil {
		return entry.Run{}, err
	}

	for rest := r.Rest(); len(rest) > 0; {
		var e entry.Entry
		if e, rest, err = entry.DecodeEntry(rest); err != nil {
			return entry.Run{}, fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
		}
		if last := run.Last(); e.Sequence != last.Sequence+1 || e.Epoch < last.Epoch {
			return entry.Run{}, fmt.Errorf("%w: entry %d is out of order", disk.ErrCorrupt, e.Sequence)
		}
		run.Entries = append(run.Entries, &e)
	}

	found.after = run.Previous.Sequence
	found.last = run.Last().Sequence
	if found != s || foundStore != store {
		return entry.Run{}, fmt.Errorf("%w: the file is %s of store %s", disk.ErrCorrupt, found.name(), foundStore)
	}
	return run, nil
}
