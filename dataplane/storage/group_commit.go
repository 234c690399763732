package storage

import (
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// The delay before the log writer retries a write that failed for lack of space doubles from the
// minimum to the maximum. Each retry reopens the log, which takes a tenth of a second.
const (
	minLogRetryDelay = 50 * time.Millisecond
	maxLogRetryDelay = time.Second
)

// add encodes a record into the batch that is being gathered, and applies it to manifest and
// retention.
func (w *logWriter) add(r record) {
	if len(w.buf) == 0 {
		w.buf = beginBatch(w.buf)
		if !w.intervalStarted || w.intervalBytes >= w.intervalSize {
			w.intervalStarted = true
			w.retention.beginInterval(w.log.next)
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
		w.intervalStarted = w.intervalStarted && !r.newInterval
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
	w.buf = append(w.buf, raftLogSuffix...)
	index, err := w.log.write(w.buf)
	for wait := minLogRetryDelay; errors.Is(err, errTransient); wait = min(2*wait, maxLogRetryDelay) {
		index, err = w.retry(wait, err)
	}
	if err != nil {
		return err
	}
	w.durable.Store(index)
	if !w.hasContent {
		w.lastIdle.Store(index)
	}
	w.hasContent = false
	w.metrics.logCommitted(w.recordCount, len(w.buf), time.Since(start))
	w.intervalBytes = w.retention.addBytes(len(w.buf))
	w.metrics.logBytes.Set(float64(w.retention.bytes()))
	w.buf, w.recordCount = w.buf[:0], 0
	return nil
}

// retry waits, reopens the log and writes the batch again. fault is the error of the last
// attempt.
func (w *logWriter) retry(wait time.Duration, fault error) (index uint64, err error) {
	w.onBlocked(wait, fault)
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-w.stopped:
		return 0, fmt.Errorf("%w: %w", errStopped, errors.New(fault.Error())) // without errTransient
	}
	before := w.log.next
	if err := w.log.reopen(); err != nil {
		return 0, err
	}
	if w.log.next > before { // the whole batch was there, and is synced now
		return before, nil
	}
	return w.log.write(w.buf)
}
