package partitionfile

import (
	"encoding/binary"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// A snapshot is sent as numbered chunks. A chunk:
//
//	version   1        chunkVersion
//	number    uvarint  from 0
//	items              each: kind 1, and the fields of the kind
//	checksum  4        of everything before it
//
// The items have this order over all chunks:
//
//	itemHeader       once: partition uvarint, lineage 4, applied sequence uvarint, applied epoch uvarint,
//	                 logged time uvarint, rolling hash 8
//	itemValue        each key: length uvarint, key; length uvarint, stored value (value.go)
//	itemSession      each session: store ID 8; length uvarint, encoded session (results.go)
//	itemIdempotency  each result: length uvarint, ID; length uvarint, encoded result (results.go)
//	itemEnd          once: number of values uvarint, of sessions uvarint, of results uvarint,
//	                 sum of values 8, sum of sessions and results 8
const (
	chunkVersion    = 3
	targetChunkSize = 64 << 10 // a chunk has few bytes, so that building one does not delay requests

	noItem          = 0
	itemHeader      = 1
	itemValue       = 2
	itemSession     = 3
	itemEnd         = 4
	itemIdempotency = 5
)

// snapshotHeader identifies the state that a snapshot has.
type snapshotHeader struct {
	partition  partition.ID
	lineage    uint32
	applied    entry.Position
	loggedTime entry.LoggedTime
	hash       uint64
}

// snapshotTotals has counts and sums over all items. They show what the checksums of chunks
// cannot: that chunks of two snapshots were mixed.
type snapshotTotals struct {
	values, sessions, idempotency uint64
	valueSum                      uint64 // the sum of itemSum over all values, as in the file's meta record
	dedupSum                      uint64 // the sum of itemSum over all sessions and idempotency results
}

// add counts an item.
func (t *snapshotTotals) add(i *chunkItem) {
	switch i.kind {
	case itemValue:
		t.values++
		t.valueSum += itemSum(dataKind, i.key, i.stored)
	case itemSession:
		t.sessions++
		t.dedupSum += itemSum(dedupKind, binary.BigEndian.AppendUint64(nil, uint64(i.origin)), i.stored)
	case itemIdempotency:
		t.idempotency++
		t.dedupSum += itemSum(idempotencyKind, i.key, i.stored)
	}
}

// chunkItem is one item of a chunk. The kind determines which fields are set.
type chunkItem struct {
	kind   byte
	header snapshotHeader
	key    []byte // the key of a value, or the ID of an itemIdempotency
	stored []byte // the value in the file's bucket
	origin partition.StoreID
	totals snapshotTotals
}

func beginChunk(number uint64, capacity int) []byte {
	b := append(make([]byte, 0, capacity), chunkVersion)
	return binary.AppendUvarint(b, number)
}

func appendItem(b []byte, i *chunkItem) []byte {
	b = append(b, i.kind)
	switch i.kind {
	case itemHeader:
		b = binary.AppendUvarint(b, uint64(i.header.partition))
		b = binary.LittleEndian.AppendUint32(b, i.header.lineage)
		b = disk.AppendPosition(b, i.header.applied)
		b = binary.AppendUvarint(b, uint64(i.header.loggedTime))
		b = binary.LittleEndian.AppendUint64(b, i.header.hash)
	case itemValue, itemIdempotency:
		b = codec.AppendString(b, i.key)
		b = codec.AppendString(b, i.stored)
	case itemSession:
		b = binary.LittleEndian.AppendUint64(b, uint64(i.origin))
		b = codec.AppendString(b, i.stored)
	case itemEnd:
		b = binary.AppendUvarint(b, i.totals.values)
		b = binary.AppendUvarint(b, i.totals.sessions)
		b = binary.AppendUvarint(b, i.totals.idempotency)
		b = binary.LittleEndian.AppendUint64(b, i.totals.valueSum)
		b = binary.LittleEndian.AppendUint64(b, i.totals.dedupSum)
	}
	return b
}

// decodeChunk passes the items of a chunk to visit, in order. The items alias b. The chunk must have
// the given number.
func decodeChunk(b []byte, number uint64, visit func(*chunkItem) error) error {
	what := fmt.Sprintf("snapshot chunk %d", number)
	body, err := disk.VerifyChecksum(b, what)
	if err != nil {
		return err
	}
	r := codec.NewReader(what, disk.ErrCorrupt, body)
	if v := r.Byte("version"); r.Err() == nil && v != chunkVersion {
		return fmt.Errorf("%s: %w: it has version %d, this program knows %d; run the same version of holdfast on all nodes", what, disk.ErrUnsupportedFormat, v, chunkVersion)
	}
	if n := r.Uvarint("number"); r.Err() == nil && n != number {
		return fmt.Errorf("%s: %w: it has number %d", what, disk.ErrCorrupt, n)
	}
	for len(r.Rest()) > 0 {
		i := decodeItem(&r)
		if r.Err() != nil {
			break
		}
		if err := visit(&i); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return r.End()
}

func decodeItem(r *codec.Reader) chunkItem {
	i := chunkItem{kind: r.Byte("kind")}
	switch i.kind {
	case itemHeader:
		i.header.partition = disk.ReadPartition(r)
		i.header.lineage = r.Uint32("lineage")
		i.header.applied = disk.ReadPosition(r)
		i.header.loggedTime = entry.LoggedTime(r.Uvarint("logged time"))
		i.header.hash = r.Uint64("hash")
	case itemValue, itemIdempotency:
		i.key = readBytes(r, "key")
		i.stored = readBytes(r, "value")
		if len(i.key) == 0 {
			r.Fail("key")
		}
	case itemSession:
		i.origin = partition.StoreID(r.Uint64("origin"))
		i.stored = readBytes(r, "session")
	case itemEnd:
		i.totals = snapshotTotals{
			values: r.Uvarint("values"), sessions: r.Uvarint("sessions"), idempotency: r.Uvarint("idempotency results"),
			valueSum: r.Uint64("sum of values"), dedupSum: r.Uint64("sum of requests"),
		}
	default:
		r.Fail("kind")
	}
	return i
}

// readBytes reads a length (uvarint) and that many bytes. The result aliases the buffer.
func readBytes(r *codec.Reader, field string) []byte { return r.Bytes(r.Uvarint(field), field) }
