package partitionfile

import (
	"bytes"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// SnapshotWriter writes the chunks of a snapshot to a new file. The caller must call Abort unless it keeps
// the file of Finish. A SnapshotWriter is not safe for concurrent use.
type SnapshotWriter struct {
	*fileBuilder
	meta Meta // the header must match Partition, Lineage and Applied, and sets LoggedTime and Hash

	nextChunk uint64
	hasHeader bool
	complete  bool   // the last item was received
	lastKey   []byte // the key of the last value; nil before the first value
	totals    snapshotTotals
	err       error // the error of the first failed Write
}

// NewSnapshotWriter creates the file for a snapshot, in place of any file at the path. meta is the file's
// meta record, except for LoggedTime, Hash and LogEnd.
func NewSnapshotWriter(path string, mapSize int64, meta Meta) (*SnapshotWriter, error) {
	b, err := newFileBuilder(path, mapSize)
	if err != nil {
		return nil, err
	}
	return &SnapshotWriter{fileBuilder: b, meta: meta}, nil
}

// Finish checks that the snapshot is complete, writes the meta record and syncs the file. The caller must
// sync the file's name.
func (r *SnapshotWriter) Finish(logEnd uint64) (*File, error) {
	if r.err != nil {
		return nil, r.err
	}
	if !r.complete {
		return nil, fmt.Errorf("%w: it ends after %d chunks, before its last item", disk.ErrCorrupt, r.nextChunk)
	}
	r.meta.LogEnd = logEnd
	if err := r.finish(r.meta); err != nil {
		return nil, err
	}
	return r.file, nil
}

// Write takes the next chunk. After an error the caller must call Abort.
func (r *SnapshotWriter) Write(chunk []byte) error {
	if r.err != nil {
		return r.err
	}
	err := recoverFault(r.path, func() error { return decodeChunk(chunk, r.nextChunk, r.addItem) })
	if err == nil && (r.pending > buildBatchBytes || r.complete) {
		err = recoverFault(r.path, func() error { return r.write(r.complete) })
	}
	if err != nil {
		r.err = fmt.Errorf("receive snapshot of %s: %w", r.meta.Partition, err)
		return r.err
	}
	r.nextChunk++
	return nil
}

// addItem verifies an item and writes the item to the file. The item aliases the chunk, and bbolt keeps
// its arguments until the commit, so keys and values are copied.
func (r *SnapshotWriter) addItem(i *chunkItem) (err error) {
	if r.complete || r.hasHeader == (i.kind == itemHeader) {
		return fmt.Errorf("%w: item of kind %d out of order", disk.ErrCorrupt, i.kind)
	}
	if i.kind == itemHeader {
		if err := r.setHeader(i.header); err != nil {
			return err
		}
	}
	if err := r.begin(); err != nil {
		return err
	}
	switch i.kind {
	case itemValue:
		return r.addValue(i)
	case itemSession:
		if _, err := decodeSession(i.origin, i.stored); err != nil {
			return err
		}
		r.totals.add(i)
		r.pending += len(i.stored)
		return putSessions(r.writer, map[partition.StoreID][]byte{i.origin: append([]byte(nil), i.stored...)})
	case itemIdempotency:
		id, m, err := decodeIdempotency(i.key, i.stored)
		if err != nil {
			return err
		}
		r.totals.add(i)
		r.pending += len(i.key) + len(i.stored)
		return putIdempotency(r.writer, IdempotencyResults{id: m}, 0)
	case itemEnd:
		r.complete = true
		return r.verifyTotals(&i.totals)
	}
	return nil
}

func (r *SnapshotWriter) setHeader(got snapshotHeader) error {
	r.hasHeader, r.meta.LoggedTime, r.meta.Hash = true, got.loggedTime, got.hash
	if got.partition != r.meta.Partition || got.lineage != r.meta.Lineage || got.applied != r.meta.Applied {
		return fmt.Errorf("%w: it is of %s at %v, want %s at %v", disk.ErrCorrupt, got.partition, got.applied, r.meta.Partition, r.meta.Applied)
	}
	return nil
}

func (r *SnapshotWriter) addValue(i *chunkItem) error {
	_, version, err := decodeValue(i.key, i.stored)
	if err != nil {
		return err
	}
	if err := indexExpiry(r.writer, i.key, version.Expires); err != nil {
		return err
	}
	if r.lastKey != nil && bytes.Compare(i.key, r.lastKey) <= 0 {
		return fmt.Errorf("%w: keys out of order: %q after %q", disk.ErrCorrupt, i.key, r.lastKey)
	}
	r.totals.add(i)
	r.pending += len(i.key) + len(i.stored)
	r.lastKey = append([]byte(nil), i.key...)
	return r.writer.put(dataKind, r.lastKey, nil, append([]byte(nil), i.stored...))
}

// verifyTotals compares what was received with the totals of the last item.
func (r *SnapshotWriter) verifyTotals(want *snapshotTotals) error {
	if r.totals != *want {
		return fmt.Errorf("%w: it has %+v, want %+v", disk.ErrCorrupt, r.totals, *want)
	}
	if sums := &r.writer.sums; sums[dedupKind]+sums[idempotencyKind] != r.totals.dedupSum {
		return fmt.Errorf("%w: it has a request result twice", disk.ErrCorrupt)
	}
	return nil
}
