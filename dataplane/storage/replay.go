package storage

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
	"github.com/holdfast-io/holdfast/partition"
)

// replay applies the batches of the log to manifest and retention, and collects the log of each
// replica.
type replay struct {
	manifest  *manifest
	retention *retention
	// applied returns the last sequence in a replica's file. Entries up to it are not collected.
	applied func(id partition.ID, generation uint64) uint64
	logs    map[partition.ID]*recoveredLog
}

// recoveredLog is the part of a replica's log that its file does not have.
type recoveredLog struct {
	entries []*entry.Entry // without gaps
	gap     uint64         // not 0: the log has this sequence, but lacks an earlier one
}

// batch applies the next batch. It keeps no reference to the payload.
func (r *replay) batch(batch sharedlog.Batch) error {
	if len(batch.Payload) == 0 {
		return fmt.Errorf("%w: the batch has no records", ErrCorrupt)
	}
	if batch.BeginsFile {
		r.retention.beginInterval(batch.Index)
	}
	for b, wantCheckpoint := batch.Payload, batch.BeginsFile; len(b) > 0; wantCheckpoint = false {
		rec, rest, err := decodeRecord(b)
		if err != nil {
			return err
		}
		b = rest
		if (rec.kind == checkpointRecord) != wantCheckpoint {
			return fmt.Errorf("log record: %w: a checkpoint is missing, or is not the first record of its file", ErrCorrupt)
		}
		switch r.manifest.apply(&rec) {
		case noEffect:
		case addsEntry:
			r.add(rec.partition, rec.entry, rec.kind == copyRecord)
		case discardsEntries:
			r.retention.forget(rec.partition)
			delete(r.logs, rec.partition)
		}
	}
	r.retention.addBytes(sharedlog.HeaderSize + len(batch.Payload))
	return nil
}

// add adds an entry to a replica's log. It replaces all entries from its sequence on, unless it is a
// copy.
func (r *replay) add(id partition.ID, e *entry.Entry, isCopy bool) {
	l := r.logs[id]
	if l == nil {
		l = &recoveredLog{}
		r.logs[id] = l
	}
	meta, _ := r.manifest.get(id)
	base := r.applied(id, meta.generation)
	end := base + uint64(len(l.entries))
	switch {
	case isCopy && e.Sequence <= end:
		return
	case e.Sequence > end+1:
		// The log lacks the entries in between. If a rewrite copied them before they
		// were truncated, they follow later in the log, together with this one. Otherwise the gap
		// stays, and the replica is lost.
		if l.gap == 0 {
			l.gap = e.Sequence
		}
		return
	case e.Sequence <= base:
		l.entries = nil
		r.retention.forget(id)
	default:
		e = e.Clone()
		l.entries = append(l.entries[:e.Sequence-base-1], e)
		r.retention.add(id, e)
	}
	l.gap = 0
}
