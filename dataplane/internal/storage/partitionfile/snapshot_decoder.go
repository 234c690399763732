package partitionfile

import (
	"bytes"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// SnapshotDecoder verifies the chunks of a snapshot, in their order. The zero value is ready, and is not safe
// for concurrent use.
type SnapshotDecoder struct {
	// OnValue and OnResult, if set, receive the contents. The bytes alias the chunk. OnResult also receives expired
	// results, so it may see the same ID more than once.
	OnValue  func(key, value []byte, v entry.Version) error
	OnResult func(entry.IdempotencyID, entry.IdempotencyResult) error
	// OnUnfinished, if set, receives each lock and commit record, before any value or result.
	OnUnfinished func(*entry.Entry)

	header      snapshotHeader
	nextChunk   uint64
	hasHeader   bool
	complete    bool   // the final item was decoded
	previousKey []byte // the key of the previous value; nil before the first value
	totals      snapshotTotals
}

// Decode processes the next chunk. After an error the decoder must not be used.
func (d *SnapshotDecoder) Decode(chunk []byte) error {
	return d.decode(chunk, func(*chunkItem) error { return nil })
}

// State returns the snapshot's header, from the first chunk. hash is the rolling hash at the position.
func (d *SnapshotDecoder) State() (id partition.ID, lineage uint32, applied entry.Position, hash uint64) {
	return d.header.partition, d.header.lineage, d.header.applied, d.header.hash
}

// IsComplete reports whether the decoder has received the last chunk.
func (d *SnapshotDecoder) IsComplete() bool { return d.complete }

// decode verifies each item of a chunk and passes it to visit.
func (d *SnapshotDecoder) decode(chunk []byte, visit func(*chunkItem) error) error {
	number := d.nextChunk
	d.nextChunk++
	return decodeChunk(chunk, number, func(i *chunkItem) error {
		if err := d.accept(i); err != nil {
			return err
		}
		return visit(i)
	})
}

// accept verifies the next item, adds it to the decoder's state, and passes its content to the matching callback.
func (d *SnapshotDecoder) accept(i *chunkItem) error {
	// The header must be the first item and appear only once, and nothing may follow the final item.
	expectsHeader := !d.hasHeader
	isHeader := i.kind == itemHeader
	if d.complete || isHeader != expectsHeader {
		return fmt.Errorf("%w: item of kind %d out of order", disk.ErrCorrupt, i.kind)
	}

	d.totals.add(i)
	switch i.kind {
	case itemHeader:
		d.header = i.header
		d.hasHeader = true
	case itemTwoPhase:
		return d.acceptTwoPhase(i)
	case itemValue:
		return d.acceptValue(i)
	case itemSession:
		_, err := decodeSession(i.origin, i.stored)
		return err
	case itemIdempotency:
		return decodeBlock(i.key, i.stored, d.OnResult)
	case itemEnd:
		if d.totals != i.totals {
			return fmt.Errorf("%w: it has %+v, want %+v", disk.ErrCorrupt, d.totals, i.totals)
		}
		d.complete = true
	}
	return nil
}

// acceptValue verifies a value and the order of its key, and passes it to OnValue.
func (d *SnapshotDecoder) acceptValue(i *chunkItem) error {
	value, version, err := decodeValue(i.key, i.stored)
	if err != nil {
		return err
	}
	if d.previousKey != nil && bytes.Compare(i.key, d.previousKey) <= 0 {
		return fmt.Errorf("%w: keys out of order: %q after %q", disk.ErrCorrupt, i.key, d.previousKey)
	}

	d.previousKey = append(d.previousKey[:0], i.key...)
	if d.OnValue == nil {
		return nil
	}
	return d.OnValue(i.key, value, version)
}

// acceptTwoPhase verifies a lock or a commit record, and passes it to OnUnfinished.
func (d *SnapshotDecoder) acceptTwoPhase(i *chunkItem) error {
	if d.totals.values+d.totals.idempotency > 0 {
		return fmt.Errorf("%w: a lock or a commit record follows a value or a result", disk.ErrCorrupt)
	}
	e, err := decodeTwoPhaseItem(i.key, i.stored)
	if err != nil {
		return err
	}
	if d.OnUnfinished != nil {
		d.OnUnfinished(e)
	}
	return nil
}
