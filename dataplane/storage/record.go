package storage

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// The shared log is a sequence of batches; a batch is what one group commit writes. Its format:
//
//	salt      8  random number of this log, so that no value of a client can look like a batch
//	index     8  index of the batch; the batches of a log have no gaps
//	length    4  of the records, in bytes
//	checksum  4  of the 20 bytes before it
//	records      each: length of the body 4, checksum of the body 4, body
//
// The body of a record is its kind (1 byte), the partition (uvarint) for kinds below
// checkpointRecord, and the fields listed at each kind.
const (
	batchHeaderSize  = 8 + 8 + 4 + 4
	recordHeaderSize = 4 + 4
)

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

// beginBatch appends space for raft-wal's prefix and the batch header.
func beginBatch(dst []byte) []byte {
	return append(dst, make([]byte, raftLogPrefixSize+batchHeaderSize)...)
}

// finishBatch writes the header of the batch in b. b starts with the space of beginBatch and ends
// with raftLogSuffix.
func finishBatch(b []byte, salt, index uint64) {
	length := len(b) - raftLogPrefixSize - batchHeaderSize - len(raftLogSuffix)
	b = b[raftLogPrefixSize:]
	binary.LittleEndian.PutUint64(b, salt)
	binary.LittleEndian.PutUint64(b[8:], index)
	binary.LittleEndian.PutUint32(b[16:], uint32(length))
	binary.LittleEndian.PutUint32(b[20:], checksum(b[:20]))
}

// batchHeader decodes the batch header at the start of b. length is that of the records, which b
// need not have.
func batchHeader(b []byte, salt uint64) (index uint64, length int, ok bool) {
	if len(b) < batchHeaderSize || binary.LittleEndian.Uint64(b) != salt ||
		binary.LittleEndian.Uint32(b[20:]) != checksum(b[:20]) {
		return 0, 0, false
	}
	return binary.LittleEndian.Uint64(b[8:]), int(binary.LittleEndian.Uint32(b[16:])), true
}

// appendRecord appends a record with its header.
func appendRecord(dst []byte, r *record) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, recordHeaderSize)...)
	dst = r.appendBody(dst)
	body := dst[start+recordHeaderSize:]
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(body)))
	binary.LittleEndian.PutUint32(dst[start+4:], checksum(body))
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
	length, sum := binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
	b = b[recordHeaderSize:]
	if uint64(length) > uint64(len(b)) || checksum(b[:length]) != sum {
		return rec, nil, fmt.Errorf("log record: %w: wrong checksum", ErrCorrupt)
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
