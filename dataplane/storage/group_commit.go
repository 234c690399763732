package storage

import (
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// The delay before the log writer retries a write that failed for lack of space doubles from the
// minimum to the maximum.
const (
	minLogRetryDelay = 50 * time.Millisecond
	maxLogRetryDelay = time.Second
)

// add encodes a record into the batch that is being gathered, and applies it to manifest and
// retention.
func (w *logWriter) add(r record) {
	if len(w.buf) == 0 {
		w.buf = beginBatch(w.buf)
		if w.beginsInterval = w.beginsInterval || w.log.IsFileFull(); w.beginsInterval {
			w.retention.beginInterval(w.log.LastIndex() + 1)
			w.buf = appendRecord(w.buf, &record{kind: checkpointRecord, replicas: w.manifest.sorted()})
		}
	}
	w.buf = appendRecord(w.buf, &r)
	w.recordCount++
	w.hasContent = w.hasContent || r.kind != idleRecord
	switch w.manifest.apply(&r) {
	case noEffect:
	case addsEntry:
		if r.kind != copyRecord { // retention learns of copies when their rewrite has finished
			w.retention.add(r.partition, r.entry)
		}
	case discardsEntries:
		w.retention.beginGeneration(r.partition, r.generation)
	}
}

// addInternal adds storage's own record of a request, if it has one.
func (w *logWriter) addInternal(r *appendRequest) error {
	if r.newBatch || r.newInterval {
		if err := w.commit(); err != nil {
			return err
		}
		w.beginsInterval = r.newInterval
	}
	if r.rewrite != nil {
		w.addCopies(r.rewrite)
	}
	if r.internal != nil {
		w.add(*r.internal)
	}
	return nil
}

func newRecord(r *entry.Record) record {
	if r.Entry != nil {
		return record{kind: entryRecord, partition: r.Partition, lineage: r.Lineage, entry: r.Entry}
	}
	return record{kind: adoptedRecord, partition: r.Partition, lineage: r.Lineage, epoch: r.Adopted, configuration: r.Configuration}
}

// commit writes and syncs the batch that was gathered. It waits as long as there is no disk space
// for it.
func (w *logWriter) commit() error {
	if len(w.buf) == 0 {
		return nil
	}
	start := time.Now()
	w.mu.Lock()
	w.commitStart = start
	w.mu.Unlock()
	if err := w.writeBatch(); err != nil {
		return err
	}
	if !w.hasContent {
		w.lastIdle.Store(w.log.LastIndex())
	}
	w.hasContent = false
	w.metrics.logCommitted(w.recordCount, len(w.buf), time.Since(start))
	w.retention.addBytes(len(w.buf))
	w.metrics.logBytes.Set(float64(w.retention.bytes()))
	w.buf, w.recordCount, w.beginsInterval = w.buf[:0], 0, false
	return nil
}

// writeBatch writes and syncs the batch. It retries as long as the system lacks a resource.
func (w *logWriter) writeBatch() error {
	for wait := minLogRetryDelay; ; wait = min(2*wait, maxLogRetryDelay) {
		var err error
		if w.beginsInterval {
			err = w.log.BeginFile(w.buf)
		} else {
			err = w.log.Append(w.buf)
		}
		if !errors.Is(err, disk.ErrTransient) {
			return err
		}
		w.onBlocked(wait, err)
		select {
		case <-time.After(wait):
		case <-w.stopped:
			return errStopped
		}
	}
}
