package partitionfile

import (
	"fmt"
	"math/bits"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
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
	requestKind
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
		size, _ := headSize(stored) // a damaged item may be too short, which the next line allows for
		stored = stored[:min(len(stored), size+checksumsSize)]
	}
	// The second factor is odd, so that the product loses no bit of the first.
	return bits.RotateLeft64(xxhash.Sum64(key), 31) * (xxhash.Sum64(stored) | 1)
}

// checkItem verifies an item's own checksum and format.
func checkItem(kind bucketKind, key, stored []byte) (err error) {
	switch kind {
	case dataKind:
		_, _, err = decodeValue(key, stored)
	case expiryKind:
		_, err = decodeIndexItem(key, stored)
	case requestKind:
		_, _, err = decodeSessionItem(key, stored)
	case idempotencyKind:
		err = decodeBlock(key, stored, nil)
	case twoPhaseKind:
		_, err = decodeTwoPhaseItem(key, stored)
	case numBuckets: // this is not a bucket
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

func (s *DataStats) addItem(key, stored []byte) {
	s.Keys++
	s.Bytes += int64(len(key) + valueLength(stored))
}

func (s *DataStats) removeItem(key, stored []byte) {
	s.Keys--
	s.Bytes -= int64(len(key) + valueLength(stored))
}

// bucketWriter writes items in one transaction and keeps the sums and statistics up to date. All writes to the
// buckets must go through it.
//
// bbolt would block on a page that is not cached, and crash on a damaged branch that leads back to itself. Callers must
// therefore load a key, which reads and checks the pages on its path, before they write it. They may skip that if they
// have just read or written the key's leaf. A load with the reader forPrefetch only looks ahead, and is repeated for
// the real write, so it does not count towards the footprint.
type bucketWriter struct {
	tx             *mappedTx
	buckets        [numBuckets]*bbolt.Bucket // a bucket is nil until its first use
	cursors        [numBuckets]*cursor       // the cursors see the state before the transaction
	hasLoadedEnd   [numBuckets]bool          // loadEnd has loaded the last leaf of the bucket
	merges         merges
	checks         rewriteChecks
	footprint      footprint // the estimated memory of the commit
	sums           bucketSums
	stats          DataStats
	recordsChanges bool // a running scrub or compaction needs the list of changes
	changes        []sumChange
}

// bucket returns a bucket, or nil if it does not exist.
func (w *bucketWriter) bucket(kind bucketKind) *bbolt.Bucket {
	if w.buckets[kind] == nil {
		w.cursors[kind] = w.tx.cursor(bucketNames[kind])
		if c := w.cursors[kind]; c != nil {
			c.loadsOnlyHeaders = kind == dataKind // loadLeaf loads the values that bbolt copies
		}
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
	if err != nil {
		return nil, err
	}
	w.buckets[kind] = b
	return b, nil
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
		if old != nil {
			w.footprint.leaf.hasOverwrite = true
		}
		w.addMerge(c, false /* isMerged */)
	}
	return old
}

// loadEnd is like load, for a key that follows all others of its bucket. All such keys belong to the same leaf.
func (w *bucketWriter) loadEnd(kind bucketKind, key []byte) {
	if !w.hasLoadedEnd[kind] {
		w.hasLoadedEnd[kind] = true
		w.load(kind, key)
	}
}

// loadLeaf is like load, but leaves the footprint unchanged.
func (w *bucketWriter) loadLeaf(kind bucketKind, key []byte) []byte {
	if w.bucket(kind) == nil || w.cursors[kind] == nil { // a bucket that this transaction has created has no cursor
		return nil
	}

	c := w.cursors[kind]
	old := c.Get(key)
	c.loadLeaf()
	if w.tx.reader != forPrefetch {
		w.checks.verifyPath(c)
		w.checks.verifyPlace(c, kind, key, old)
	}
	return old
}

// addMerge counts and verifies the neighbours of the cursor's leaf, if the commit may merge the leaf with one of them.
// Which neighbour bbolt chooses depends on the order of its merges, so both count, even if they have another parent.
func (w *bucketWriter) addMerge(c *cursor, isMerged bool) {
	if !w.footprint.beginsMerge(isMerged) {
		return
	}
	for _, direction := range []int{backward, forward} {
		if other := c.neighbour(direction); other != nil {
			w.checks.verifyPath(other)
			w.footprint.bytes += other.top().memory()
		}
	}
}

// loadForDelete is like load, for a key that is about to be deleted. It also loads the siblings that the commit may
// merge with the key's leaf.
func (w *bucketWriter) loadForDelete(kind bucketKind, key []byte) []byte {
	old := w.loadLeaf(kind, key)
	if old == nil {
		return nil
	}

	c := w.cursors[kind]
	deleted := w.merges.countDelete(c, len(key)+len(old))
	fillBytes := int(w.buckets[kind].FillPercent * float64(w.tx.file.pageSize))
	isMerged := c.top().isMergedWithout(deleted.items, deleted.bytes, fillBytes)
	w.merges.loadSiblings(c, isMerged)

	if w.tx.reader != forPrefetch {
		w.footprint.addPath(c)
		w.footprint.leaf.hasDelete = true
		w.addMerge(c, isMerged)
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
		w.stats.addItem(key, stored)
		if old != nil {
			w.stats.removeItem(key, old)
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
		w.stats.removeItem(key, old)
	}
	w.addChange(kind, key, -itemSum(kind, key, old))
	w.footprint.bytes += itemOverhead
	return w.bucket(kind).Delete(key)
}

// addChange adds delta to the sum of a bucket, and records the change if recordsChanges is set.
func (w *bucketWriter) addChange(kind bucketKind, key []byte, delta uint64) {
	w.sums[kind] += delta
	if w.recordsChanges {
		w.changes = append(w.changes, sumChange{kind, string(key), delta})
	}
}
