package storage

import "time"

// queueAllowance is how long an append may wait in the queue before it counts as a stall. A
// replica that catches up appends more than its disk writes in a second, which does not mean that
// the disk hangs. But a disk that is several seconds behind delays all writes.
const queueAllowance = 3 * time.Second

// stall returns how long the disk seems to hang: see Engine.LogStall.
func (w *logWriter) stall() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.commitStart.IsZero() {
		return 0
	}
	return max(time.Since(w.commitStart), time.Since(w.oldestAppend)-queueAllowance)
}

// queueAge returns the age of the oldest append that is not synced; 0 if there is none.
func (w *logWriter) queueAge() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.commitStart.IsZero() {
		return 0
	}
	return time.Since(w.oldestAppend)
}

const (
	// idleAfter is how long the log must be idle before idle records are written.
	idleAfter = time.Second
	// diskBlockSize is how many bytes a disk may lose at once. idleRecordSize is the encoded size of an idle record.
	diskBlockSize, idleRecordSize = 4096, recordHeaderSize + 1
)

// idleTimer measures how long the last batch has been the last one.
type idleTimer struct {
	last      uint64 // index of the last batch, as last seen
	since     time.Time
	requested uint64 // the batch after which the last idle record was requested
}

// writeIdleRecord appends idle records if nothing was written for idleAfter. The flusher's
// goroutine calls it regularly.
func (w *logWriter) writeIdleRecord(now time.Time) {
	last := w.log.LastIndex()
	if last != w.idle.last {
		w.idle.last, w.idle.since = last, now
	}
	if last == w.lastIdle.Load() || last == w.idle.requested || now.Sub(w.idle.since) < idleAfter {
		return
	}
	w.idle.requested = last
	// The second batch begins in another block of the disk than the last write ends in. So one damaged block
	// cannot hide both.
	for range diskBlockSize/idleRecordSize + 1 {
		w.append(appendRequest{internal: &record{kind: idleRecord}})
	}
	w.append(appendRequest{internal: &record{kind: idleRecord}, newBatch: true})
}
