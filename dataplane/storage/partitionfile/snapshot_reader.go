package partitionfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// SnapshotReader reads a file's state at one position, in chunks. While a reader is open, the file cannot
// reuse free space, and a Write that needs a larger memory map fails with disk.ErrTransient. File.Close ends
// the reader early. The caller must close the reader in any case. All methods are safe for concurrent use.
type SnapshotReader struct {
	Applied        entry.Position
	EstimatedBytes int64 // size of all chunks, roughly

	file *File

	mu         sync.Mutex // guards the fields below
	tx         *bbolt.Tx  // tx is nil once the snapshot has ended
	items      itemReader
	nextChunk  uint64
	chunkBytes int64 // size of the chunks so far
	readahead  readahead
}

// BeginSnapshot begins a snapshot for a replica of a lineage. The caller holds the write lock: a running
// flush may be about to replace the memory map.
func (f *File) BeginSnapshot(lineage uint32) (*SnapshotReader, error) {
	s := &SnapshotReader{file: f}
	if err := s.begin(lineage); err != nil {
		return nil, err
	}
	return s, nil
}

// begin begins the transaction and registers the snapshot with the file.
func (s *SnapshotReader) begin(lineage uint32) error {
	return recoverFault(s.file.path, func() error {
		// The file's mu is held for both: closing the file waits for all transactions, so the file
		// must know each snapshot.
		s.file.mu.Lock()
		defer s.file.mu.Unlock()
		if s.file.snapshots == nil {
			return disk.ErrClosed
		}
		committed := s.file.committedTx.Load()
		tx, err := s.file.db.Begin(false)
		if err != nil {
			return err
		}
		defer func() {
			if s.tx == nil { // an error has occurred, or bbolt has panicked
				_ = tx.Rollback() // a read transaction has nothing to lose
			}
		}()
		if err := s.file.checkCurrent(tx, committed); err != nil {
			return err
		}
		m, err := decodeMeta(tx.Bucket(metaBucket).Get(metaKey))
		if err != nil {
			return err
		}
		s.Applied, s.EstimatedBytes = m.Applied, tx.Size()
		s.items = newItemReader(tx, snapshotHeader{partition: m.Partition, lineage: lineage, applied: m.Applied, loggedTime: m.LoggedTime, hash: m.Hash}, m.sums)
		s.file.snapshots[s], s.tx = struct{}{}, tx
		return nil
	})
}

// Next returns the next chunk, of about 64 KiB or one larger value. The caller owns the chunk.
// After the last one the error is io.EOF. If the file was closed, the error wraps disk.ErrClosed.
func (s *SnapshotReader) Next() (chunk []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.items.atEnd() {
		return nil, io.EOF
	}
	if s.tx == nil {
		return nil, fmt.Errorf("snapshot of %s: %w", s.items.header.partition, disk.ErrClosed)
	}
	s.readahead.advance(s.tx, s.chunkBytes)
	b := beginChunk(s.nextChunk, targetChunkSize+4096)
	err = recoverFault(s.file.path, func() error {
		for len(b) < targetChunkSize && !s.items.atEnd() {
			i, err := s.items.next()
			if err != nil {
				return err
			}
			b = appendItem(b, &i)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.nextChunk++
	s.chunkBytes += int64(len(b))
	return disk.AppendChecksum(b, 0), nil
}

// Close ends the snapshot. It may be called more than once.
func (s *SnapshotReader) Close() error {
	s.file.mu.Lock()
	delete(s.file.snapshots, s)
	s.file.mu.Unlock()
	s.release()
	return nil
}

// release ends the transaction.
func (s *SnapshotReader) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tx != nil {
		_ = s.tx.Rollback() // a read transaction has nothing to lose
		s.tx = nil
	}
}

// itemReader reads a partition's file as the items of a snapshot, in the order of the format.
type itemReader struct {
	header      snapshotHeader
	sums        bucketSums // the sums of the file's meta record; totals must match these sums at the end
	totals      snapshotTotals
	values      *bbolt.Cursor
	sessions    *bbolt.Cursor
	idempotency *bbolt.Cursor // the cursor is nil if the file has no such bucket

	stage       byte   // kind of the next item, or noItem after the last
	key, stored []byte // the next item of the stage's bucket; key is nil at the bucket's end
}

func newItemReader(tx *bbolt.Tx, header snapshotHeader, sums bucketSums) itemReader {
	r := itemReader{header: header, sums: sums, stage: itemHeader}
	if b := tx.Bucket(idempotencyBucket); b != nil {
		r.idempotency = b.Cursor()
	}
	r.values, r.sessions = tx.Bucket(dataBucket).Cursor(), tx.Bucket(requestBucket).Cursor()
	return r
}

func (r *itemReader) atEnd() bool { return r.stage == noItem }

// next returns the next item. After an error it returns the same item again.
func (r *itemReader) next() (i chunkItem, err error) {
	switch r.stage {
	case itemHeader:
		r.stage = itemValue
		r.key, r.stored = r.values.First()
		r.skipEndedStages()
		return chunkItem{kind: itemHeader, header: r.header}, nil
	case itemEnd:
		if err := r.verifyTotals(); err != nil {
			return i, err
		}
		r.stage = noItem
		return chunkItem{kind: itemEnd, totals: r.totals}, nil
	}
	if i, err = r.bucketItem(); err != nil {
		return i, err
	}
	r.totals.add(&i)
	switch r.stage {
	case itemValue:
		r.key, r.stored = r.values.Next()
	case itemSession:
		r.key, r.stored = r.sessions.Next()
	case itemIdempotency:
		r.key, r.stored = r.idempotency.Next()
	}
	r.skipEndedStages()
	return i, nil
}

// bucketItem returns the item at key, and verifies the item. The receiver verifies sessions.
func (r *itemReader) bucketItem() (chunkItem, error) {
	i := chunkItem{kind: r.stage, key: r.key, stored: r.stored}
	var err error
	switch r.stage {
	case itemValue:
		_, _, err = decodeValue(i.key, i.stored)
	case itemSession:
		if len(r.key) != 8 {
			return chunkItem{}, fmt.Errorf("%w: the key of a session has %d bytes, want 8", disk.ErrCorrupt, len(r.key))
		}
		i.key, i.origin = nil, partition.StoreID(binary.BigEndian.Uint64(r.key))
	case itemIdempotency:
		_, _, err = decodeIdempotency(i.key, i.stored)
	}
	return i, err
}

// verifyTotals checks that the file has hidden no item: its sums must be those of the items that
// were read.
func (r *itemReader) verifyTotals() error {
	if err := r.sums.verify(dataKind, r.totals.valueSum); err != nil {
		return err
	}
	if got, want := r.totals.dedupSum, r.sums[dedupKind]+r.sums[idempotencyKind]; got != want {
		return fmt.Errorf("%w: the request results have sum %x, want %x", disk.ErrCorrupt, got, want)
	}
	return nil
}

// skipEndedStages moves to the next stage that has an item.
func (r *itemReader) skipEndedStages() {
	if r.stage == itemValue && r.key == nil {
		r.stage = itemSession
		r.key, r.stored = r.sessions.First()
	}
	if r.stage == itemSession && r.key == nil {
		r.stage = itemIdempotency
		if r.idempotency != nil {
			r.key, r.stored = r.idempotency.First()
		}
	}
	if r.stage == itemIdempotency && r.key == nil {
		r.stage = itemEnd
	}
}

const (
	// readaheadWindow is the minimum distance between a scan and the end of its readahead, in
	// bytes. It is small, so that the log's fsyncs do not wait long for these reads.
	readaheadWindow = 1 << 20
	// readaheadStep is the size of one request, in bytes: what Linux reads for one madvise call
	// with the default read_ahead_kb.
	readaheadStep = 128 << 10
)

// readahead makes the system read a file before a scan needs the pages. A page that is not in memory is
// read when the scan touches the page. Each such read blocks one of Go's processors meanwhile.
// While partitions moved, that happened 600 times a second on each of five nodes and took a sixth
// of their CPU time.
type readahead struct {
	requested int64 // offset up to which the file was requested
}

// advance requests the next part of the file. bytes is how much the scan has read. The scan reads
// by key, and only a received snapshot has its keys in file order. So readahead runs through the
// file twice as fast as the scan.
func (r *readahead) advance(tx *bbolt.Tx, bytes int64) {
	if from, to := r.nextRange(bytes, tx.Size()); from < to {
		_ = willNeed(tx, from, to) // the request is only a hint
	}
}

// nextRange returns what to request now. It requests no byte twice, and avoids small requests.
func (r *readahead) nextRange(bytes, size int64) (from, to int64) {
	from, to = r.requested, min(size, (2*bytes+readaheadWindow)/readaheadStep*readaheadStep) // madvise needs the start of a page
	if to < from+2*readaheadStep && to < size {
		return from, from
	}
	r.requested = max(from, to)
	return from, r.requested
}

// willNeed asks the system to read a part of a transaction's file soon. from must be the start of
// a page. The open transaction keeps the memory map at its addresses.
func willNeed(tx *bbolt.Tx, from, to int64) error {
	data := tx.DB().Info().Data
	for ; from < to; from += readaheadStep {
		_, _, errno := unix.Syscall(unix.SYS_MADVISE, data+uintptr(from), uintptr(min(readaheadStep, to-from)), unix.MADV_WILLNEED)
		if errno != 0 {
			return errno
		}
	}
	return nil
}
