package storage

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// replay applies the batches of the WAL to manifest and retention, and collects the log of each
// replica.
type replay struct {
	manifest  *manifest
	retention *retention
	// applied returns the last sequence in a replica's file. Entries up to that sequence are not collected.
	applied func(id partition.ID, generation uint64) uint64
	logs    map[partition.ID]*recoveredLog
	parts   partJoiner
}

// recoveredLog is the part of a replica's log that is not in its file.
type recoveredLog struct {
	entries []*entry.Entry // the entries are consecutive
	hasGap  bool           // the WAL lacks the next entry, although it contains a later one
}

// applyBatch applies the next batch. It keeps no reference to the payload.
func (r *replay) applyBatch(batch wal.StoredBatch) error {
	if len(batch.Payload) == 0 {
		return fmt.Errorf("%w: the batch has no records", ErrCorrupt)
	}
	if batch.BeginsSegment {
		r.retention.beginSegment(batch.Index)
		r.parts.reset() // the parts of an entry are in one segment
	}

	wantCheckpoint := batch.BeginsSegment
	for b := batch.Payload; len(b) > 0; {
		rec, rest, err := r.parts.decode(b)
		if err != nil {
			return err
		}
		b = rest
		if (rec.kind == checkpointRecord) != wantCheckpoint {
			return fmt.Errorf("WAL record: %w: a checkpoint is missing, or is not the first record of its file",
				ErrCorrupt)
		}
		wantCheckpoint = false
		r.apply(&rec)
	}

	r.retention.addBytes(wal.HeaderSize + len(batch.Payload))
	return nil
}

// apply applies one record to the manifest, and to the log of its replica.
func (r *replay) apply(rec *record) {
	switch r.manifest.apply(rec) {
	case noEffect:
	case addsEntry:
		r.add(rec.partition, rec.entry, rec.kind == copyRecord)
	case discardsEntries:
		r.retention.forget(rec.partition)
		delete(r.logs, rec.partition)
	}
}

// add adds an entry to a replica's log. The entry replaces all entries from its sequence on, unless it is a
// copy that a rewrite has made (see copyRecord).
func (r *replay) add(id partition.ID, e *entry.Entry, isCopy bool) {
	l := r.logs[id]
	if l == nil {
		l = &recoveredLog{}
		r.logs[id] = l
	}

	meta, _ := r.manifest.get(id)
	lastInFile := r.applied(id, meta.generation)
	end := lastInFile + uint64(len(l.entries))
	switch {
	case isCopy && e.Sequence <= end: // the original has been replayed or flushed
		return
	case e.Sequence > end+1:
		// The WAL lacks the entries in between. If a rewrite copied these entries before the
		// truncation, the copies follow later in the WAL, together with a copy of e. Otherwise the gap
		// stays, and the replica is lost.
		l.hasGap = true
		return
	case e.Sequence <= lastInFile: // the entry itself is flushed, but it still replaces all that were collected
		l.entries = nil
		r.retention.forget(id)
	default:
		e = e.Clone() // the entry aliases the batch's payload
		index := e.Sequence - lastInFile - 1
		l.entries = append(l.entries[:index], e)
		r.retention.add(id, e)
	}
	l.hasGap = false
}
