package partitionfile

import (
	"encoding/binary"
	"fmt"
	"math/bits"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// The buckets of a partition's file. The last three are created for the first value that expires,
// and for the first idempotency result.
var (
	dataBucket           = []byte("data")        // key → stored value (value.go)
	requestBucket        = []byte("requests")    // origin → session (results.go)
	metaBucket           = []byte("meta")        // metaKey → meta record (meta.go)
	expiryBucket         = []byte("expiry")      // expiry and key → index value (expiry.go)
	idempotencyBucket    = []byte("keyed")       // idempotency ID → result (results.go)
	idempotencyAgeBucket = []byte("keyed-since") // logged time and idempotency ID → index value (results.go)
)

// bucketKind numbers the buckets that bucketSums covers: all but the meta bucket. Scrub and
// compaction read them in this order.
type bucketKind int

const (
	dataKind bucketKind = iota
	expiryKind
	dedupKind
	idempotencyKind
	idempotencyAgeKind
	numBuckets
)

var bucketNames = [numBuckets][]byte{dataBucket, expiryBucket, requestBucket, idempotencyBucket, idempotencyAgeBucket}

// bucketSums has for each bucket the sum of itemSum over all its items, modulo 2^64. Every
// transaction that changes items updates the sums. A sum shows what an item's checksum cannot: a missing
// item, a duplicate, or an earlier version.
type bucketSums [numBuckets]uint64

// verify compares the sum over the items that were read with the expected one.
func (s *bucketSums) verify(kind bucketKind, read uint64) error {
	if read != s[kind] {
		return fmt.Errorf("%w: the items of bucket %s have sum %x, want %x", disk.ErrCorrupt, bucketNames[kind], read, s[kind])
	}
	return nil
}

// itemSum returns what an item adds to the sum of its bucket. Of a stored value itemSum reads only the
// header, which has checksums of the rest.
func itemSum(kind bucketKind, key, stored []byte) uint64 {
	if kind == dataKind {
		size, _ := headSize(stored)
		stored = stored[:min(len(stored), size+8)]
	}
	return bits.RotateLeft64(xxhash.Sum64(key), 31) * (xxhash.Sum64(stored) | 1)
}

// checkItem verifies an item's own checksum and format.
func checkItem(kind bucketKind, key, stored []byte) (err error) {
	switch kind {
	case dataKind:
		_, _, err = decodeValue(key, stored)
	case expiryKind:
		_, _, err = decodeExpiryItem(key, stored)
	case dedupKind:
		_, _, err = decodeSessionItem(key, stored)
	case idempotencyKind:
		_, _, err = decodeIdempotency(key, stored)
	case idempotencyAgeKind:
		_, _, err = decodeIdempotencyAge(key, stored)
	case numBuckets:
	}
	return err
}

// indexValue returns the value of an item in an index, where all information is in the key: the
// key's checksum, 4 bytes.
func indexValue(key []byte) []byte {
	return binary.LittleEndian.AppendUint32(make([]byte, 0, 4), disk.Checksum(key))
}

func checkIndexValue(key, stored []byte, what string) error {
	if len(stored) != 4 || binary.LittleEndian.Uint32(stored) != disk.Checksum(key) {
		return fmt.Errorf("%s %x: %w: wrong checksum", what, key, disk.ErrCorrupt)
	}
	return nil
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

// bucketWriter writes items in one transaction and keeps the sums and statistics up to date. All
// writes to the buckets must go through a bucketWriter.
type bucketWriter struct {
	tx            *bbolt.Tx
	buckets       [numBuckets]*bbolt.Bucket // a bucket is nil until its first use
	sums          bucketSums
	stats         DataStats
	recordChanges bool // the writer fills changes
	changes       []sumChange
}

// bucket returns a bucket; nil if it does not exist.
func (w *bucketWriter) bucket(kind bucketKind) *bbolt.Bucket {
	if w.buckets[kind] == nil {
		w.buckets[kind] = w.tx.Bucket(bucketNames[kind])
	}
	return w.buckets[kind]
}

// ensureBucket returns a bucket, and creates the bucket if it does not exist.
func (w *bucketWriter) ensureBucket(kind bucketKind) (*bbolt.Bucket, error) {
	if b := w.bucket(kind); b != nil {
		return b, nil
	}
	b, err := w.tx.CreateBucket(bucketNames[kind])
	w.buckets[kind] = b
	return b, err
}

// get returns the value of a key; nil if there is none.
func (w *bucketWriter) get(kind bucketKind, key []byte) []byte {
	if b := w.bucket(kind); b != nil {
		return b.Get(key)
	}
	return nil
}

// put stores an item. old is the present value, as get returns it; nil for a new key. key and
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
	return b.Put(key, stored)
}

// delete removes a key. old is its present value; nil if there is none, and then delete does
// nothing.
func (w *bucketWriter) delete(kind bucketKind, key, old []byte) error {
	if old == nil {
		return nil
	}
	if kind == dataKind {
		w.stats.addItem(key, old, -1)
	}
	w.addChange(kind, key, -itemSum(kind, key, old))
	return w.bucket(kind).Delete(key)
}

func (w *bucketWriter) addChange(kind bucketKind, key []byte, delta uint64) {
	w.sums[kind] += delta
	if w.recordChanges {
		w.changes = append(w.changes, sumChange{kind, string(key), delta})
	}
}
