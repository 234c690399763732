package partitionfile

import (
	"errors"
	"fmt"
	"math/bits"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// The buckets of a partition's file. The last three are created only when they receive their first item.
var (
	dataBucket        = []byte("data")     // key → stored value (value.go)
	requestBucket     = []byte("requests") // origin → session (results.go)
	metaBucket        = []byte("meta")     // metaKey → meta record
	expiryBucket      = []byte("expiry")   // expiry and key → index value (index.go)
	idempotencyBucket = []byte("keyed")    // run and last ID → block of results (idempotency.go)
	twoPhaseBucket    = []byte("twophase") // transaction ID → lock or commit record (two_phase.go)
)

// bucketKind numbers the buckets that bucketSums covers: all but the meta bucket. Scrub and
// compaction read them in this order.
type bucketKind int

const (
	dataKind bucketKind = iota
	expiryKind
	dedupKind
	idempotencyKind
	twoPhaseKind
	numBuckets
)

var bucketNames = [numBuckets][]byte{dataBucket, expiryBucket, requestBucket, idempotencyBucket, twoPhaseBucket}

// bucketSums holds, for each bucket, the sum of itemSum over all its items, modulo 2^64. Every transaction that
// changes items updates the sums. A sum reveals what an item's own checksum cannot: a missing item, a duplicate, or a
// stale version.
type bucketSums [numBuckets]uint64

// verify compares the sum over the items that were read with the expected one.
func (s *bucketSums) verify(kind bucketKind, read uint64) error {
	if read != s[kind] {
		return fmt.Errorf("%w: the items of bucket %s have sum %x, want %x",
			disk.ErrCorrupt, bucketNames[kind], read, s[kind])
	}
	return nil
}

// itemSum returns what an item adds to the sum of its bucket. For a stored value, itemSum reads only the
// header, which contains checksums of the rest.
func itemSum(kind bucketKind, key, stored []byte) uint64 {
	if kind == dataKind {
		size, _ := headSize(stored)
		stored = stored[:min(len(stored), size+checksumsSize)]
	}
	return bits.RotateLeft64(xxhash.Sum64(key), 31) * (xxhash.Sum64(stored) | 1)
}

// checkItem verifies an item's own checksum and format.
func checkItem(kind bucketKind, key, stored []byte) (err error) {
	switch kind {
	case dataKind:
		_, _, err = decodeValue(key, stored)
	case expiryKind:
		_, err = decodeIndexItem(key, stored)
	case dedupKind:
		_, _, err = decodeSessionItem(key, stored)
	case idempotencyKind:
		err = decodeBlock(key, stored, nil)
	case twoPhaseKind:
		_, err = decodeTwoPhaseItem(key, stored)
	case numBuckets:
	}
	return err
}

// sumChange is the change of one key, and how much that change adds to the sum of the bucket.
type sumChange struct {
	kind  bucketKind
	key   string
	delta uint64
}

// DataStats counts the keys in the data bucket, and the bytes of keys and values.
type DataStats struct{ Keys, Bytes int64 }

// addItem adds an item with sign 1, or removes it with sign -1.
func (s *DataStats) addItem(key, stored []byte, sign int64) {
	s.Keys += sign
	s.Bytes += sign * int64(len(key)+valueLength(stored))
}

// bucketWriter writes items in one transaction and keeps the sums and statistics up to date. All writes to the
// buckets must go through it.
//
// bbolt would block on a cold page and crash on a loop, so callers must load a key before they write it, unless they
// have just read or written its leaf.
type bucketWriter struct {
	tx            *mappedTx
	buckets       [numBuckets]*bbolt.Bucket // a bucket is nil until its first use
	cursors       [numBuckets]*cursor
	hasEnd        [numBuckets]bool // loadEnd has loaded the last leaf of the bucket
	merges        merges
	footprint     footprint
	sums          bucketSums
	stats         DataStats
	recordChanges bool // the writer fills changes
	changes       []sumChange
}

// bucket returns a bucket, or nil if it does not exist.
func (w *bucketWriter) bucket(kind bucketKind) *bbolt.Bucket {
	if w.buckets[kind] == nil {
		w.cursors[kind] = w.tx.cursor(bucketNames[kind])
		w.buckets[kind] = w.tx.bolt.Bucket(bucketNames[kind])
	}
	return w.buckets[kind]
}

// ensureBucket returns a bucket, creating it if necessary.
func (w *bucketWriter) ensureBucket(kind bucketKind) (*bbolt.Bucket, error) {
	if b := w.bucket(kind); b != nil {
		return b, nil
	}
	b, err := w.tx.bolt.CreateBucket(bucketNames[kind])
	w.buckets[kind] = b
	return b, err
}

// get returns the value of a key, or nil if there is none.
func (w *bucketWriter) get(kind bucketKind, key []byte) []byte {
	w.load(kind, key)
	if b := w.bucket(kind); b != nil {
		return b.Get(key)
	}
	return nil
}

// load loads the pages that a put of a key reads. It returns the value that the key had before the transaction, or nil.
func (w *bucketWriter) load(kind bucketKind, key []byte) []byte {
	old := w.loadLeaf(kind, key)
	if c := w.cursors[kind]; c != nil && w.tx.reader != forPrefetch {
		w.footprint.addPath(c)
		w.footprint.leaf.hasOverwrite = w.footprint.leaf.hasOverwrite || old != nil
		w.footprint.addMerge(c, false)
	}
	return old
}

// loadEnd is like load, for a key that follows all others of its bucket. All such keys belong to the same leaf.
func (w *bucketWriter) loadEnd(kind bucketKind, key []byte) {
	if !w.hasEnd[kind] {
		w.hasEnd[kind] = true
		w.load(kind, key)
	}
}

func (w *bucketWriter) loadLeaf(kind bucketKind, key []byte) []byte {
	if w.bucket(kind) == nil || w.cursors[kind] == nil {
		return nil
	}
	old := w.cursors[kind].Get(key)
	w.cursors[kind].loadLeaf()
	return old
}

// loadForDelete is like load, for a key that is about to be deleted. It also loads the siblings that the commit may
// merge with the key's leaf.
func (w *bucketWriter) loadForDelete(kind bucketKind, key []byte) []byte {
	old := w.loadLeaf(kind, key)
	if old == nil {
		return nil
	}

	c := w.cursors[kind]
	isMerged := w.merges.noteDelete(c, len(key)+len(old), w.buckets[kind].FillPercent)
	if w.tx.reader != forPrefetch {
		w.footprint.addPath(c)
		w.footprint.leaf.hasDelete = true
		w.footprint.addMerge(c, isMerged)
	}
	return old
}

// put stores an item. old is the current value, as get returns it; nil for a new key. key and
// stored must not change before the transaction ends.
func (w *bucketWriter) put(kind bucketKind, key, old, stored []byte) error {
	b, err := w.ensureBucket(kind)
	if err != nil {
		return err
	}

	delta := itemSum(kind, key, stored)
	if old != nil {
		delta -= itemSum(kind, key, old)
	}
	if kind == dataKind {
		w.stats.addItem(key, stored, 1)
		if old != nil {
			w.stats.addItem(key, old, -1)
		}
	}

	w.addChange(kind, key, delta)
	w.footprint.bytes += itemMemory(len(key) + len(stored))
	return b.Put(key, stored)
}

// delete removes a key whose current value is old. It does nothing if old is nil.
func (w *bucketWriter) delete(kind bucketKind, key, old []byte) error {
	if old == nil {
		return nil
	}
	if kind == dataKind {
		w.stats.addItem(key, old, -1)
	}
	w.addChange(kind, key, -itemSum(kind, key, old))
	w.footprint.bytes += itemOverhead
	return w.bucket(kind).Delete(key)
}

func (w *bucketWriter) addChange(kind bucketKind, key []byte, delta uint64) {
	w.sums[kind] += delta
	if w.recordChanges {
		w.changes = append(w.changes, sumChange{kind, string(key), delta})
	}
}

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
//	checksum     4        of everything before it
type Meta struct {
	ClusterVersion partition.ClusterVersion // the cluster version of the file's format
	Store          partition.StoreID
	Partition      partition.ID
	Lineage        uint32
	Generation     uint64
	Applied        entry.Position   // the last entry in the file
	LoggedTime     entry.LoggedTime // the partition's logged time as of Applied
	Hash           uint64           // rolling hash of the entries up to Applied
	WALEnd         uint64           // index of a batch that the WAL had reached
	Stats          DataStats        // the file counts these itself
	Unfinished     UnfinishedFlush
	sums           bucketSums
}

// UnfinishedFlush describes a flush whose last step is not in the file. The zero value means that there is none.
// A key that the entries after Meta.Applied change has either its old value, or its value as of End. Sums and Stats
// cover the items as they are.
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

// walk visits the fields between the cluster version and the checksum.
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
	if m.ClusterVersion.IsTrial() {
		again := m.Hash
		codec.Fixed64(w, &again, "trial")
		w.Check(again == m.Hash, "trial")
	}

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
	return layout
}

func (s *DataStats) walk(w *codec.Walker) {
	keys := uint64(s.Keys)
	size := uint64(s.Bytes)
	codec.Uint(w, &keys, "keys")
	codec.Uint(w, &size, "bytes")
	if w.IsDecoding {
		*s = DataStats{Keys: int64(keys), Bytes: int64(size)}
	}
}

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
