package storage

import (
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// Snapshot is a partition's state at one position, which is read in chunks. While the snapshot is open, the
// partition's file cannot reuse free space, and flushes that need a larger memory map are
// postponed. The engine ends a snapshot early when the replica is dropped or replaced. The caller
// must close the snapshot in any case. All methods are safe for concurrent use.
type Snapshot struct {
	Applied        entry.Position
	Lineage        uint32
	EstimatedBytes int64 // size of all chunks, roughly

	partition *Partition
	reader    *partitionfile.SnapshotReader
}

// Snapshot begins a snapshot of a partition. It flushes the memtable first, so it waits for the
// disk.
func (e *Engine) Snapshot(id partition.ID) (*Snapshot, error) {
	if err := e.flush(id, true /* force */); err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	h, p, err := e.lookup(id)
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}

	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	f := p.currentFile()
	if f == nil {
		return nil, fmt.Errorf("snapshot: %s: %w", id, ErrNoReplica) // the replica was replaced after the flush
	}

	meta, _ := e.manifest.get(id)
	r, err := f.BeginSnapshot(meta.lineage, e.pacer)
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", p.reportError("begin", err))
	}
	return &Snapshot{
		Applied:        r.Applied,
		Lineage:        meta.lineage,
		EstimatedBytes: r.EstimatedBytes,
		partition:      p,
		reader:         r,
	}, nil
}

// Next returns the next chunk, of about 64 KiB or one larger value. The caller owns the chunk.
// After the last one the error is io.EOF. If the engine has ended the snapshot, the error wraps
// ErrClosed, and the caller may begin another snapshot. If the file is corrupt, Next calls
// Options.OnCorruption.
func (s *Snapshot) Next() ([]byte, error) {
	chunk, err := s.reader.Next()
	if errors.Is(err, io.EOF) {
		return nil, err
	}
	return chunk, s.partition.reportError("snapshot", err)
}

// IsComplete reports whether Next has returned the last chunk.
func (s *Snapshot) IsComplete() bool { return s.reader.IsComplete() }

// Close ends the snapshot. The caller may call Close more than once.
func (s *Snapshot) Close() error { return s.reader.Close() }
