package partitionfile

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

var metaKey = []byte("meta")

// Meta is the meta record of a partition's file. Its encoding:
//
//	version      1 or more, the cluster version: see partition.AppendClusterVersion
//	store        8        store ID
//	partition    uvarint
//	lineage      4
//	generation   uvarint
//	applied      uvarint  sequence
//	             uvarint  epoch
//	logged time  uvarint
//	hash         8
//	WAL end      uvarint
//	sums         4 × 8    of the first buckets, in the order of bucketKind
//	layout       8        fileLayout
//	sum          8        of the bucket twophase
//	keys, bytes  uvarint each
//	unfinished   uvarint  each: sequence, epoch, keys, bytes
//	anchor       uvarint  each of its four fields, from cluster version 5 on
//	checksum     4        of everything before it
type Meta struct {
	ClusterVersion partition.ClusterVersion // the cluster version of the file's format
	Store          partition.StoreID
	Partition      partition.ID
	Lineage        uint32
	Generation     uint64
	Applied        entry.Position   // the last entry in the file
	LoggedTime     entry.LoggedTime // the partition's logged time as of Applied
	Anchor         entry.Anchor     // the partition's anchor as of Applied
	Hash           uint64           // rolling hash of the entries up to Applied
	WALEnd         uint64           // index of a batch that the WAL had reached
	Stats          DataStats        // this package sets Stats, and ignores what the caller passes
	Unfinished     UnfinishedFlush
	sums           bucketSums
}

// UnfinishedFlush describes a flush whose last step is not in the file. The zero value means that there is none.
// During such a flush, each key that it changes has either its value as of Meta.Applied or its value as of End. The
// sums and statistics in Meta describe that mixture.
type UnfinishedFlush struct {
	End         entry.Position // the last entry of the flush
	StatsBefore DataStats      // the statistics as of Meta.Applied
}

// IsUnfinished reports whether the file contains only part of a flush.
func (m *Meta) IsUnfinished() bool { return m.Unfinished.End.Sequence > 0 }

// fileLayout distinguishes this layout of the buckets from those of builds before 0.2.0. Its position in the record
// must never change.
const fileLayout uint64 = 3

func (m *Meta) encode() []byte {
	w := codec.Walker{Out: partition.AppendClusterVersion(nil, m.ClusterVersion)}
	m.walk(&w)
	return disk.AppendChecksum(w.Out, 0)
}

func decodeMeta(b []byte) (m Meta, err error) {
	const what = "partition file's meta record"
	body, err := disk.VerifyChecksum(b, what)
	if err != nil {
		return m, err
	}
	if m.ClusterVersion, body, err = readClusterVersion(body, what); err != nil {
		return m, err
	}

	var w codec.Walker
	w.Decode(what, disk.ErrCorrupt, body)
	if layout := m.walk(&w); layout != fileLayout {
		return m, fmt.Errorf("%s: %w: an unreleased build wrote it; export the keys with that build",
			what, disk.ErrUnsupportedFormat)
	}
	return m, w.End()
}

// readClusterVersion reads the cluster version at the start of a meta record or a chunk.
func readClusterVersion(body []byte, what string) (clusterVersion partition.ClusterVersion, rest []byte, err error) {
	clusterVersion, rest, err = partition.ReadClusterVersion(body)
	if errors.As(err, new(*partition.ClusterVersionError)) {
		err = fmt.Errorf("%s: %w: %w", what, disk.ErrUnsupportedFormat, err)
	} else if err != nil {
		err = fmt.Errorf("%s: %w: %w", what, disk.ErrCorrupt, err)
	}
	return clusterVersion, rest, err
}

// walk encodes or decodes the fields between the cluster version and the checksum. It returns the record's layout.
func (m *Meta) walk(w *codec.Walker) (layout uint64) {
	codec.Fixed64(w, &m.Store, "store")
	codec.Uint(w, &m.Partition, "partition")
	codec.Fixed32(w, &m.Lineage, "lineage")
	codec.Uint(w, &m.Generation, "generation")
	codec.Uint(w, &m.Applied.Sequence, "sequence")
	codec.Uint(w, &m.Applied.Epoch, "epoch")
	codec.Uint(w, &m.LoggedTime, "logged time")
	codec.Fixed64(w, &m.Hash, "hash")
	codec.Uint(w, &m.WALEnd, "WAL end")
	if m.ClusterVersion.IsTrial() { // upgrade tests need a format that differs from the real one
		again := m.Hash
		codec.Fixed64(w, &again, "trial")
		w.Check(again == m.Hash, "trial")
	}

	// The sums are split around the layout, whose position is fixed.
	for kind := range twoPhaseKind {
		codec.Fixed64(w, &m.sums[kind], "sum")
	}
	layout = fileLayout
	codec.Fixed64(w, &layout, "layout")
	codec.Fixed64(w, &m.sums[twoPhaseKind], "sum")
	m.Stats.walk(w)

	codec.Uint(w, &m.Unfinished.End.Sequence, "sequence of the unfinished flush")
	codec.Uint(w, &m.Unfinished.End.Epoch, "epoch of the unfinished flush")
	m.Unfinished.StatsBefore.walk(w)
	w.Check(!m.IsUnfinished() || m.Unfinished.End.Sequence > m.Applied.Sequence, "end of the unfinished flush")

	if m.ClusterVersion >= entry.AnchorVersion {
		m.Anchor.Walk(w)
	}
	return layout
}

// resultTime returns the logged time by which the file's idempotency results have expired.
func (m *Meta) resultTime() entry.LoggedTime { return m.Anchor.ResultTime(m.LoggedTime) }

func (s *DataStats) walk(w *codec.Walker) {
	keys := uint64(s.Keys)
	size := uint64(s.Bytes)
	codec.Uint(w, &keys, "keys")
	codec.Uint(w, &size, "bytes")
	if w.IsDecoding {
		*s = DataStats{Keys: int64(keys), Bytes: int64(size)}
	}
}

// putMeta writes the meta record in a write transaction.
func putMeta(tx *mappedTx, m *Meta) error {
	if c := tx.cursor(metaBucket); c != nil {
		c.Get(metaKey) // load the path before bbolt follows it; see bucketWriter
	}
	b, err := tx.bolt.CreateBucketIfNotExists(metaBucket)
	if err != nil {
		return err
	}
	return b.Put(metaKey, m.encode())
}
