package partitionfile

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

// Meta is the meta record of a partition's file. Its encoding:
//
//	version      1        metaVersion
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
type Meta struct {
	Store      partition.StoreID
	Partition  partition.ID
	Lineage    uint32
	Generation uint64
	Applied    entry.Position   // the last entry in the file
	LoggedTime entry.LoggedTime // the partition's logged time as of Applied
	Hash       uint64           // rolling hash of the entries up to Applied
	LogEnd     uint64           // index of a batch that the shared log had reached
	Stats      DataStats        // the file counts these itself
	sums       bucketSums
}

const metaVersion = 5

func (m *Meta) encode() []byte {
	b := []byte{metaVersion}
	b = binary.LittleEndian.AppendUint64(b, uint64(m.Store))
	b = binary.AppendUvarint(b, uint64(m.Partition))
	b = binary.LittleEndian.AppendUint32(b, m.Lineage)
	b = binary.AppendUvarint(b, m.Generation)
	b = disk.AppendPosition(b, m.Applied)
	b = binary.AppendUvarint(b, uint64(m.LoggedTime))
	b = binary.LittleEndian.AppendUint64(b, m.Hash)
	b = binary.AppendUvarint(b, m.LogEnd)
	for _, sum := range m.sums {
		b = binary.LittleEndian.AppendUint64(b, sum)
	}
	b = binary.AppendUvarint(b, uint64(m.Stats.Keys))
	b = binary.AppendUvarint(b, uint64(m.Stats.Bytes))
	return disk.AppendChecksum(b, 0)
}

func decodeMeta(b []byte) (Meta, error) {
	const what = "partition file's meta record"
	body, err := disk.VerifyChecksum(b, what)
	if err != nil {
		return Meta{}, err
	}
	r := codec.NewReader(what, disk.ErrCorrupt, body)
	if v := r.Byte("version"); r.Err() == nil && v != metaVersion {
		return Meta{}, fmt.Errorf("%s: %w: it has version %d, this program knows %d; start the version that wrote it, or start the node with an empty directory, and the other nodes fill it",
			what, disk.ErrUnsupportedFormat, v, metaVersion)
	}
	m := Meta{Store: partition.StoreID(r.Uint64("store"))}
	m.Partition = disk.ReadPartition(&r)
	m.Lineage = r.Uint32("lineage")
	m.Generation = r.Uvarint("generation")
	m.Applied = disk.ReadPosition(&r)
	m.LoggedTime = entry.LoggedTime(r.Uvarint("logged time"))
	m.Hash = r.Uint64("hash")
	m.LogEnd = r.Uvarint("log end")
	for kind := range m.sums {
		m.sums[kind] = r.Uint64("sum")
	}
	m.Stats = DataStats{Keys: int64(r.Uvarint("keys")), Bytes: int64(r.Uvarint("bytes"))}
	return m, r.End()
}

func putMeta(tx *bbolt.Tx, m *Meta) error {
	b, err := tx.CreateBucketIfNotExists(metaBucket)
	if err != nil {
		return err
	}
	return b.Put(metaKey, m.encode())
}
