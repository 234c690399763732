package storage

import (
	"encoding/binary"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

var metaKey = []byte("meta")

// fileMeta is the meta record of a partition's file. Its encoding:
//
//	version      1        fileMetaVersion
//	store        8        store ID
//	partition    uvarint
//	lineage      4
//	generation   uvarint
//	applied      uvarint  sequence
//	             uvarint  epoch
//	logged time  uvarint
//	hash         8
//	log end      uvarint
//	sums         5 × 8    in the order of bucketKind
//	keys, bytes  uvarint each
//	checksum     4        of everything before it
type fileMeta struct {
	store      partition.StoreID
	partition  partition.ID
	lineage    uint32
	generation uint64
	applied    entry.Position   // the last entry in the file
	loggedTime entry.LoggedTime // as of applied
	hash       uint64           // rolling hash of the entries up to applied
	logEnd     uint64           // index of a batch that the log had reached
	sums       bucketSums
	stats      dataStats
}

const fileMetaVersion = 5

func (m *fileMeta) encode() []byte {
	b := []byte{fileMetaVersion}
	b = binary.LittleEndian.AppendUint64(b, uint64(m.store))
	b = binary.AppendUvarint(b, uint64(m.partition))
	b = binary.LittleEndian.AppendUint32(b, m.lineage)
	b = binary.AppendUvarint(b, m.generation)
	b = appendPosition(b, m.applied)
	b = binary.AppendUvarint(b, uint64(m.loggedTime))
	b = binary.LittleEndian.AppendUint64(b, m.hash)
	b = binary.AppendUvarint(b, m.logEnd)
	for _, sum := range m.sums {
		b = binary.LittleEndian.AppendUint64(b, sum)
	}
	b = binary.AppendUvarint(b, uint64(m.stats.keys))
	b = binary.AppendUvarint(b, uint64(m.stats.bytes))
	return disk.AppendChecksum(b, 0)
}

func decodeFileMeta(b []byte) (fileMeta, error) {
	const what = "partition file's meta record"
	body, err := disk.VerifyChecksum(b, what)
	if err != nil {
		return fileMeta{}, err
	}
	r := codec.NewReader(what, ErrCorrupt, body)
	if v := r.Byte("version"); r.Err() == nil && v != fileMetaVersion {
		return fileMeta{}, fmt.Errorf("%s: %w: it has version %d, this program knows %d; start the version that wrote it, or start the node with an empty directory, and the other nodes fill it",
			what, ErrUnsupportedFormat, v, fileMetaVersion)
	}
	m := fileMeta{store: partition.StoreID(r.Uint64("store"))}
	m.partition = readPartition(&r)
	m.lineage = r.Uint32("lineage")
	m.generation = r.Uvarint("generation")
	m.applied = readPosition(&r)
	m.loggedTime = entry.LoggedTime(r.Uvarint("logged time"))
	m.hash = r.Uint64("hash")
	m.logEnd = r.Uvarint("log end")
	for kind := range m.sums {
		m.sums[kind] = r.Uint64("sum")
	}
	m.stats = dataStats{keys: int64(r.Uvarint("keys")), bytes: int64(r.Uvarint("bytes"))}
	return m, r.End()
}

func putMeta(tx *bbolt.Tx, m *fileMeta) error {
	b, err := tx.CreateBucketIfNotExists(metaBucket)
	if err != nil {
		return err
	}
	return b.Put(metaKey, m.encode())
}
