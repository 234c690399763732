package storage

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
	"github.com/holdfast-io/holdfast/partition"
)

// The payload of a batch of the shared log is a sequence of records; a batch is what one group commit
// writes. A record is the length of its body (4 bytes) and the body. The body is the kind (1 byte),
// the partition (uvarint) for kinds below checkpointRecord, and the fields listed at each kind.
const recordHeaderSize = 4

type recordKind uint8

const (
	// entryRecord is an entry of the partition's log. It replaces all entries from its sequence
	// on. Fields: lineage 4, the entry as package entry encodes it.
	entryRecord recordKind = iota + 1
	// adoptedRecord says that the replica has adopted an epoch, its configuration and its
	// lineage. Fields: lineage 4, epoch uvarint, configuration (see appendConfiguration).
	adoptedRecord
	// createdRecord begins an empty replica. Earlier records of the partition are void. Fields:
	// lineage 4, generation uvarint.
	createdRecord
	// installedRecord begins a replica with the file of a received snapshot. Earlier entries of the
	// partition are void, but the adopted epoch and its configuration stay. Fields: lineage 4,
	// generation uvarint, position of the snapshot.
	installedRecord
	// droppedRecord ends the replica. Fields: generation uvarint.
	droppedRecord
	// flushedRecord says that the partition's file exists and has all entries up to a position.
	// Fields: generation uvarint, that position.
	flushedRecord
	// copyRecord repeats an entry that the partition's log has, for a rewrite. It replaces no
	// entry. Fields: as for entryRecord.
	copyRecord
	// checkpointRecord has the state of all replicas, as all records before it describe it. It is
	// the first record of every log interval. Fields: count uvarint, replicas (see replicaMeta).
	checkpointRecord
	// idleRecord has no fields. It is written when the log is idle. A corrupt batch before it is
	// then not mistaken for an unfinished write.
	idleRecord
)

func (k recordKind) hasPartition() bool { return k < checkpointRecord }

// record is one record of the log. The kind determines which fields are set.
type record struct {
	kind          recordKind
	partition     partition.ID
	lineage       uint32
	generation    uint64
	epoch         partition.Epoch
	configuration *partition.Configuration // of epoch; nil if unknown
	applied       entry.Position
	entry         *entry.Entry
	replicas      []replicaMeta
}

// beginBatch appends space for the header of a batch.
func beginBatch(dst []byte) []byte { return append(dst, make([]byte, sharedlog.HeaderSize)...) }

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
	case createdRecord:
		dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
		dst = binary.AppendUvarint(dst, r.generation)
	case installedRecord:
		dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
		dst = binary.AppendUvarint(dst, r.generation)
		dst = appendPosition(dst, r.applied)
	case droppedRecord:
		dst = binary.AppendUvarint(dst, r.generation)
	case flushedRecord:
		dst = binary.AppendUvarint(dst, r.generation)
		dst = appendPosition(dst, r.applied)
	case checkpointRecord:
		dst = binary.AppendUvarint(dst, uint64(len(r.replicas)))
		for i := range r.replicas {
			dst = r.replicas[i].appendTo(dst)
		}
	case idleRecord:
	}
	return dst
}

// decodeRecord decodes the record at the start of b. Its entry aliases b.
func decodeRecord(b []byte) (rec record, rest []byte, err error) {
	if len(b) < recordHeaderSize {
		return rec, nil, fmt.Errorf("log record: %w: truncated to %d bytes", ErrCorrupt, len(b))
	}
	length := binary.LittleEndian.Uint32(b)
	b = b[recordHeaderSize:]
	if uint64(length) > uint64(len(b)) {
		return rec, nil, fmt.Errorf("log record: %w: it exceeds its batch", ErrCorrupt)
	}
	if err := rec.decodeBody(b[:length]); err != nil {
		return rec, nil, err
	}
	return rec, b[length:], nil
}

func (r *record) decodeBody(body []byte) error {
	b := codec.NewReader("log record", ErrCorrupt, body)
	r.kind = recordKind(b.Byte("kind"))
	if r.kind.hasPartition() {
		r.partition = readPartition(&b)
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
	case createdRecord:
		r.lineage = b.Uint32("lineage")
		r.generation = b.Uvarint("generation")
	case installedRecord:
		r.lineage = b.Uint32("lineage")
		r.generation = b.Uvarint("generation")
		r.applied = readPosition(&b)
	case droppedRecord:
		r.generation = b.Uvarint("generation")
	case flushedRecord:
		r.generation = b.Uvarint("generation")
		r.applied = readPosition(&b)
	case checkpointRecord:
		for range b.Count(minReplicaMetaSize, "replicas") {
			r.replicas = append(r.replicas, decodeReplicaMeta(&b))
		}
	case idleRecord:
	default:
		b.Fail("kind") // a later version would have another formatVersion in store.json
	}
	return b.End()
}

// decodeEntry decodes the entry that ends the record.
func (r *record) decodeEntry(b *codec.Reader) error {
	e, rest, err := entry.DecodeEntry(b.Rest())
	if err != nil {
		return fmt.Errorf("log record: %w: %w", ErrCorrupt, err)
	}
	r.entry = &e
	b.Bytes(uint64(len(b.Rest())-len(rest)), "entry")
	return b.End()
}
