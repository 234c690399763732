package storage

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// A WAL batch is what one group commit writes, and its payload is a sequence of records. Each record consists of the
// length of its body (4 bytes) and the body. The body contains the kind (1 byte), the partition (uvarint) for kinds
// below checkpointRecord, and the fields listed for each kind below. A number after a field is its size in bytes.
const recordHeaderSize = 4

type recordKind uint8

const (
	// entryRecord is an entry of the partition's log. The entry replaces all entries from its sequence
	// on. Fields: lineage 4, the entry as package entry encodes it.
	entryRecord recordKind = iota + 1
	// adoptedRecord states that the replica has adopted an epoch, its configuration and its lineage, or has been
	// marked as corrupt. Fields: lineage 4, epoch uvarint, configuration (see appendConfiguration), mark 1.
	adoptedRecord
	// createdRecord begins an empty replica. Earlier records of the partition are void. Fields:
	// lineage 4, generation uvarint.
	createdRecord
	// installedRecord begins a replica with the file of a received snapshot. Earlier entries of the
	// partition are void, but the adopted epoch, its configuration and the mark stay. Fields: lineage 4,
	// generation uvarint, position of the snapshot.
	installedRecord
	// droppedRecord ends the replica. Fields: generation uvarint.
	droppedRecord
	// flushedRecord states that the partition's file exists and contains all entries up to a position.
	// Fields: generation uvarint, that position.
	flushedRecord
	// copyRecord repeats an unflushed entry at the end of the WAL, so that older segments can be removed (see
	// rewrite.go). A copy replaces no entry. Fields: as for entryRecord.
	copyRecord
	// checkpointRecord contains the state of all replicas that results from the earlier records. A checkpoint is
	// the first record of every WAL segment. Fields: count uvarint, replicas (see replicaMeta).
	checkpointRecord
	// idleRecord is appended to an idle WAL, so that corruption of the preceding batch cannot be mistaken for an
	// unfinished write. It has no fields.
	idleRecord
	// partRecord carries a piece of an encoded entryRecord, header included. The entry takes effect with its last
	// part, and other records may lie in between. Fields: offset in the whole uvarint, length uvarint, bytes.
	partRecord
)

func (k recordKind) hasPartition() bool { return k < checkpointRecord }

// record is one record of the WAL. The kind determines which fields are set.
type record struct {
	kind          recordKind
	partition     partition.ID
	lineage       uint32
	generation    uint64
	epoch         partition.Epoch
	configuration *partition.Configuration // the configuration of epoch; nil if it is unknown
	mark          partition.Mark           // whether the replica is known to be corrupt
	applied       entry.Position           // the last entry in the flushed or installed file
	entry         *entry.Entry
	replicas      []replicaMeta // the content of a checkpoint
	offset        uint64        // where part begins in the whole record
	part          []byte
}

// reserveBatchHeader appends space for the header of a batch.
func reserveBatchHeader(dst []byte) []byte { return append(dst, make([]byte, wal.HeaderSize)...) }

// appendRecord appends a record with its header.
func appendRecord(dst []byte, r *record) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, recordHeaderSize)...)
	dst = r.appendBody(dst)
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-recordHeaderSize))
	return dst
}

func (r *record) appendBody(dst []byte) []byte {
	dst = append(dst, byte(r.kind))
	if r.kind.hasPartition() {
		dst = binary.AppendUvarint(dst, uint64(r.partition))
	}

	switch r.kind {
	case entryRecord, copyRecord:
		dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
		dst = r.entry.AppendTo(dst)
	case adoptedRecord:
		dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
		dst = binary.AppendUvarint(dst, uint64(r.epoch))
		dst = appendConfiguration(dst, r.configuration)
		dst = append(dst, byte(r.mark))
	case createdRecord:
		dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
		dst = binary.AppendUvarint(dst, r.generation)
	case installedRecord:
		dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
		dst = binary.AppendUvarint(dst, r.generation)
		dst = disk.AppendPosition(dst, r.applied)
	case droppedRecord:
		dst = binary.AppendUvarint(dst, r.generation)
	case flushedRecord:
		dst = binary.AppendUvarint(dst, r.generation)
		dst = disk.AppendPosition(dst, r.applied)
	case checkpointRecord:
		dst = binary.AppendUvarint(dst, uint64(len(r.replicas)))
		for i := range r.replicas {
			dst = r.replicas[i].appendTo(dst)
		}
	case partRecord:
		dst = binary.AppendUvarint(dst, r.offset)
		dst = codec.AppendString(dst, r.part)
	case idleRecord: // the record has no fields
	}
	return dst
}

// decodeRecord decodes the record at the start of b. Its entry aliases b.
func decodeRecord(b []byte) (rec record, rest []byte, err error) {
	if len(b) < recordHeaderSize {
		return rec, nil, fmt.Errorf("WAL record: %w: truncated to %d bytes", ErrCorrupt, len(b))
	}
	length := binary.LittleEndian.Uint32(b)
	b = b[recordHeaderSize:]
	if uint64(length) > uint64(len(b)) {
		return rec, nil, fmt.Errorf("WAL record: %w: it exceeds its batch", ErrCorrupt)
	}

	if err := rec.decodeBody(b[:length]); err != nil {
		return rec, nil, err
	}
	return rec, b[length:], nil
}

func (r *record) decodeBody(body []byte) error {
	b := codec.NewReader("WAL record", ErrCorrupt, body)
	r.kind = recordKind(b.Byte("kind"))
	if r.kind.hasPartition() {
		r.partition = disk.ReadPartition(&b)
	}

	switch r.kind {
	case entryRecord, copyRecord:
		r.lineage = b.Uint32("lineage")
		if b.Err() == nil {
			return r.decodeEntry(&b)
		}
	case adoptedRecord:
		r.lineage = b.Uint32("lineage")
		r.epoch = partition.Epoch(b.Uvarint("epoch"))
		r.configuration = readConfiguration(&b, r.partition, r.epoch)
		r.mark = readMark(&b)
	case createdRecord:
		r.lineage = b.Uint32("lineage")
		r.generation = b.Uvarint("generation")
	case installedRecord:
		r.lineage = b.Uint32("lineage")
		r.generation = b.Uvarint("generation")
		r.applied = disk.ReadPosition(&b)
	case droppedRecord:
		r.generation = b.Uvarint("generation")
	case flushedRecord:
		r.generation = b.Uvarint("generation")
		r.applied = disk.ReadPosition(&b)
	case checkpointRecord:
		for range b.Count(minReplicaMetaSize, "replicas") {
			r.replicas = append(r.replicas, decodeReplicaMeta(&b))
		}
	case partRecord:
		r.offset = b.Uvarint("offset")
		length := b.Uvarint("part")
		r.part = b.Bytes(length, "part")
	case idleRecord: // the record has no fields
	default:
		b.Fail("kind") // this is corruption: a newer format would have raised the cluster version in store.json
	}
	return b.End()
}

// decodeEntry decodes the entry that ends the record.
func (r *record) decodeEntry(b *codec.Reader) error {
	e, rest, err := entry.DecodeEntry(b.Rest())
	if err != nil {
		return fmt.Errorf("WAL record: %w: %w", ErrCorrupt, err)
	}
	r.entry = &e

	// Skip the entry, so that End rejects any bytes after it.
	entrySize := len(b.Rest()) - len(rest)
	b.Bytes(uint64(entrySize), "entry")
	return b.End()
}

// appendConfiguration appends a configuration. Its partition and epoch are fields of the enclosing
// record.
//
//	present  1  0: there is no configuration, and nothing follows; 1: there is one
//	lineage  4
//	primary  uvarint length, node ID
//	replicas, learners, eligible, unavailable: four lists, each
//	    count  uvarint
//	    for each replica: uvarint length, node ID; store ID 8
//	min-in-sync  uvarint
func appendConfiguration(dst []byte, c *partition.Configuration) []byte {
	if c == nil {
		return append(dst, 0)
	}

	dst = append(dst, 1)
	dst = binary.LittleEndian.AppendUint32(dst, c.Lineage)
	dst = codec.AppendString(dst, c.Primary)
	for _, list := range [][]partition.Replica{c.Replicas, c.Learners, c.Eligible, c.Unavailable} {
		dst = binary.AppendUvarint(dst, uint64(len(list)))
		for _, r := range list {
			dst = codec.AppendString(dst, r.Node)
			dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Store))
		}
	}
	return binary.AppendUvarint(dst, uint64(c.MinInSync))
}

// minReplicaSize is the encoded size of a replica with an empty node ID.
const minReplicaSize = 1 + 8

// readConfiguration reads what appendConfiguration wrote. The result does not alias the buffer.
func readConfiguration(r *codec.Reader, id partition.ID, epoch partition.Epoch) *partition.Configuration {
	if !readBool(r, "configuration") {
		return nil
	}

	c := &partition.Configuration{ID: id, Epoch: epoch}
	c.Lineage = r.Uint32("lineage")
	c.Primary = partition.NodeID(r.String("primary"))
	for _, list := range []*[]partition.Replica{&c.Replicas, &c.Learners, &c.Eligible, &c.Unavailable} {
		for range r.Count(minReplicaSize, "replicas") {
			node := partition.NodeID(r.String("node"))
			store := partition.StoreID(r.Uint64("store"))
			*list = append(*list, partition.Replica{Node: node, Store: store})
		}
	}

	minInSync := r.Uvarint("min-in-sync")
	c.MinInSync = int(minInSync)
	if minInSync > math.MaxInt32 {
		r.Fail("min-in-sync")
	}
	if r.Err() != nil {
		return nil
	}
	return c
}

func readMark(r *codec.Reader) partition.Mark {
	mark := partition.Mark(r.Byte("mark"))
	if mark > partition.Diverged {
		r.Fail("mark")
	}
	return mark
}

func readBool(r *codec.Reader, field string) bool {
	v := r.Byte(field)
	if v > 1 {
		r.Fail(field)
	}
	return v == 1
}
