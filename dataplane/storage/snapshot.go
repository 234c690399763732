package storage

import (
	"fmt"
	"io"
	"sync"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// Snapshot is a partition's state at one position, which is read in chunks. While it is open, the
// partition's file cannot reuse free space, and flushes that need a larger memory map are
// postponed. The engine ends a snapshot early when the replica is dropped or replaced. The caller
// must close it in any case. All methods are safe for concurrent use.
type Snapshot struct {
	Applied        entry.Position
	Lineage        uint32
	EstimatedBytes int64 // size of all chunks, roughly

	partition *Partition
	file      *partitionFile

	mu         sync.Mutex // guards the fields below
	tx         *bbolt.Tx  // nil once the snapshot has ended
	items      itemReader
	nextChunk  uint64
	chunkBytes int64 // size of the chunks so far
	readahead  readahead
}

// Snapshot begins a snapshot of a partition. It flushes the memtable first, so it waits for the
// disk.
func (e *Engine) Snapshot(id partition.ID) (*Snapshot, error) {
	if err := e.flush(id, true); err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	h, p, err := e.lookup(id)
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	// fileMu excludes a running flush, which may be about to replace the memory map.
	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	f := p.currentFile()
	if f == nil {
		return nil, fmt.Errorf("snapshot: %s: %w", id, ErrNoReplica) // the replica was replaced after the flush
	}
	meta, _ := e.manifest.get(id)
	s := &Snapshot{partition: p, file: f, Lineage: meta.lineage}
	if err := s.begin(id); err != nil {
		return nil, fmt.Errorf("snapshot: %w", p.reportError("begin", err))
	}
	return s, nil
}

// begin begins the transaction and registers the snapshot with the file.
func (s *Snapshot) begin(id partition.ID) error {
	return recoverFault(s.file.path, func() error {
		// The file's mu is held for both: closing the file waits for all transactions, so it must
		// know each snapshot.
		s.file.mu.Lock()
		defer s.file.mu.Unlock()
		if s.file.snapshots == nil {
			return ErrClosed
		}
		committed := s.file.committedTx.Load()
		tx, err := s.file.db.Begin(false)
		if err != nil {
			return err
		}
		defer func() {
			if s.tx == nil { // after an error, or a panic of bbolt
				_ = tx.Rollback() // a read transaction has nothing to lose
			}
		}()
		if err := s.file.checkCurrent(tx, committed); err != nil {
			return err
		}
		m, err := decodeFileMeta(tx.Bucket(metaBucket).Get(metaKey))
		if err != nil {
			return err
		}
		s.Applied, s.EstimatedBytes = m.applied, tx.Size()
		s.items = newItemReader(tx, snapshotHeader{partition: id, lineage: s.Lineage, applied: m.applied, loggedTime: m.loggedTime, hash: m.hash}, m.sums)
		s.file.snapshots[s], s.tx = struct{}{}, tx
		return nil
	})
}

// Next returns the next chunk, of about 64 KiB or one larger value. The caller owns the chunk.
// After the last one the error is io.EOF. If the engine has ended the snapshot, the error wraps
// ErrClosed, and the caller may begin another one. If the file is corrupt, Next calls
// Options.OnCorruption.
func (s *Snapshot) Next() (chunk []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.items.atEnd() {
		return nil, io.EOF
	}
	if s.tx == nil {
		return nil, fmt.Errorf("snapshot of %s: %w", s.items.header.partition, ErrClosed)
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
		return nil, s.partition.reportError("snapshot", err)
	}
	s.nextChunk++
	s.chunkBytes += int64(len(b))
	return disk.AppendChecksum(b, 0), nil
}

// Close ends the snapshot. It may be called more than once.
func (s *Snapshot) Close() error {
	s.file.mu.Lock()
	delete(s.file.snapshots, s)
	s.file.mu.Unlock()
	s.release()
	return nil
}

// release ends the transaction.
func (s *Snapshot) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tx != nil {
		_ = s.tx.Rollback() // a read transaction has nothing to lose
		s.tx = nil
	}
}
