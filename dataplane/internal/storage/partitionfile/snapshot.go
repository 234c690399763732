package partitionfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// SnapshotReader reads a file's state at one position, in chunks. While a reader is open, the file cannot
// reuse free space, and a Write that needs a larger memory map fails with disk.ErrTransient. File.Close ends
// the reader early. The caller must close the reader in any case. All methods are safe for concurrent use.
type SnapshotReader struct {
	Applied        entry.Position
	EstimatedBytes int64 // size of all chunks, roughly

	file           *File
	clusterVersion partition.ClusterVersion

	// nextMu serializes calls of Next, which cannot hold mu while it waits for the preloader, because Close needs mu.
	nextMu    sync.Mutex
	preloader preloader // beginBatch runs under nextMu, stop under mu, and endBatch under both

	mu        sync.Mutex // mu guards the fields below
	tx        *mappedTx  // nil once the snapshot has ended
	items     itemReader
	nextChunk uint64
}

// BeginSnapshot begins a snapshot for a replica of a lineage. The caller holds the write lock: a running
// flush may be about to replace the memory map.
func (f *File) BeginSnapshot(lineage uint32, pacer *Pacer) (*SnapshotReader, error) {
	s := &SnapshotReader{file: f, preloader: preloader{file: f, pacer: pacer}}
	if err := recoverFault(f.path, func() error { return s.begin(lineage) }); err != nil {
		s.release()
		return nil, err
	}
	return s, nil
}

// begin begins the transaction and registers the snapshot with the file.
func (s *SnapshotReader) begin(lineage uint32) (err error) {
	// Both happen under the file's mu. Closing the file waits for all transactions, so Close must be able to find and
	// end every snapshot that has begun one.
	s.file.mu.Lock()
	defer s.file.mu.Unlock()
	if s.file.snapshots == nil { // File.Close has been called
		return disk.ErrClosed
	}

	if s.tx, err = s.file.beginRead(ForMaintenance); err != nil {
		return err
	}
	m, err := s.tx.meta()
	if err != nil {
		return err
	}
	if m.IsUnfinished() {
		return fmt.Errorf("%w: a flush is unfinished", disk.ErrTransient)
	}

	s.Applied = m.Applied
	s.EstimatedBytes = s.tx.bolt.Size()
	s.clusterVersion = m.ClusterVersion
	s.items = itemReader{
		header: snapshotHeader{
			partition:  m.Partition,
			lineage:    lineage,
			applied:    m.Applied,
			loggedTime: m.LoggedTime,
			anchor:     m.Anchor,
			hash:       m.Hash,
		},
		sums:   m.sums,
		unread: sentBuckets,
	}
	s.file.snapshots[s] = struct{}{}
	return nil
}

// Next returns the next chunk, of about 64 KiB or one larger value. The caller owns the chunk.
// After the last one the error is io.EOF. If the file was closed, the error wraps disk.ErrClosed.
func (s *SnapshotReader) Next() (chunk []byte, err error) {
	s.nextMu.Lock()
	defer s.nextMu.Unlock()
	s.preloader.beginBatch()

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.items.hasEnded {
		return nil, io.EOF
	}
	if s.tx == nil {
		return nil, fmt.Errorf("snapshot of %s: %w", s.items.header.partition, disk.ErrClosed)
	}

	err = recoverFault(s.file.path, func() (err error) {
		chunk, err = s.readChunk()
		return err
	})
	return chunk, err
}

// readChunk encodes the next items as a chunk. The caller holds mu, and runs under recoverFault.
func (s *SnapshotReader) readChunk() ([]byte, error) {
	b := beginChunk(s.clusterVersion, s.nextChunk, targetChunkSize+chunkSlack)
	for len(b) < targetChunkSize && !s.items.hasEnded {
		i, err := s.items.next(s.tx)
		if err != nil {
			return nil, err
		}
		i.clusterVersion = s.clusterVersion
		b = appendItem(b, &i)
	}
	if r := &s.items; !r.isAtBucketEnd() {
		s.preloader.endBatch(r.cursor, r.current.bucket, r.key, len(b))
	}

	s.nextChunk++
	return disk.AppendChecksum(b, 0), nil
}

// IsComplete reports whether Next has returned the last chunk.
func (s *SnapshotReader) IsComplete() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.items.hasEnded
}

// Close ends the snapshot. It may be called more than once.
func (s *SnapshotReader) Close() error {
	s.file.mu.Lock()
	delete(s.file.snapshots, s)
	s.file.mu.Unlock()
	s.release()
	return nil
}

// release stops the preloader and ends the transaction. Unlike Close, it does not unregister the snapshot.
func (s *SnapshotReader) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.preloader.stop()
	if s.tx != nil {
		s.file.endRead(s.tx)
		s.tx = nil
	}
}

// itemReader reads a partition's file as the items of a snapshot, in the order of the format.
type itemReader struct {
	header   snapshotHeader
	sums     bucketSums // the sums of the file's meta record; totals must match these sums at the end
	totals   snapshotTotals
	hasBegun bool // next has returned the header
	hasEnded bool // next has returned the final item

	unread      []sentBucket
	current     sentBucket
	cursor      *cursor
	key, stored []byte // the next item of the current bucket; key is nil at the bucket's end
}

// isAtBucketEnd reports whether the current bucket has no more items. That is also true before the first bucket.
func (r *itemReader) isAtBucketEnd() bool { return r.key == nil }

// sentBucket is a bucket that is included in snapshots. The receiver builds the indexes itself.
type sentBucket struct {
	bucket bucketKind
	item   byte // the chunkItem.kind of the bucket's items
}

// sentBuckets lists the buckets in the order in which they are sent. The locks precede the values, because the reader
// of a backup lays their writes over the values in one pass.
var sentBuckets = []sentBucket{
	{twoPhaseKind, itemTwoPhase},
	{dataKind, itemValue},
	{requestKind, itemSession},
	{idempotencyKind, itemIdempotency},
}

// next verifies and returns the next item. After an invalid item it returns the same error again.
func (r *itemReader) next(tx *mappedTx) (chunkItem, error) {
	if !r.hasBegun {
		r.hasBegun = true
		return chunkItem{kind: itemHeader, header: r.header}, nil
	}

	r.skipFinishedBuckets(tx)
	if r.isAtBucketEnd() { // all buckets have been read
		if err := r.verifyTotals(); err != nil {
			return chunkItem{}, err
		}
		r.hasEnded = true
		return chunkItem{kind: itemEnd, totals: r.totals}, nil
	}

	if err := checkItem(r.current.bucket, r.key, r.stored); err != nil {
		return chunkItem{}, err
	}
	i := chunkItem{kind: r.current.item, key: r.key, stored: r.stored}
	if i.kind == itemSession {
		i.origin = partition.StoreID(binary.BigEndian.Uint64(r.key))
	}
	r.totals.add(&i)
	r.key, r.stored = r.cursor.Next()
	return i, nil
}

// skipFinishedBuckets moves on until the current bucket has an unread item, or no bucket is left.
func (r *itemReader) skipFinishedBuckets(tx *mappedTx) {
	for r.isAtBucketEnd() && len(r.unread) > 0 {
		r.current = r.unread[0]
		r.unread = r.unread[1:]
		r.cursor = tx.cursor(bucketNames[r.current.bucket])
		if r.cursor != nil { // verifyTotals notices a lost bucket
			r.key, r.stored = r.cursor.First()
		}
	}
}

// verifyTotals checks that the file has hidden no item: its sums must be those of the items that
// were read.
func (r *itemReader) verifyTotals() error {
	if err := r.sums.verify(dataKind, r.totals.valueSum); err != nil {
		return err
	}
	if got, want := r.totals.otherSum, r.sums.otherSum(); got != want {
		return fmt.Errorf("%w: the request results, locks and commit records have sum %x, want %x",
			disk.ErrCorrupt, got, want)
	}
	return nil
}
