package storage

import "time"

// Recovery cannot always tell a corrupt last batch from an unfinished write. An idle WAL is therefore followed by idle
// records, which carry no data, but prove that the batches before them were complete.
const (
	// idleAfter is how long the WAL must be idle before idle records are written.
	idleAfter = time.Second
	// idlePollInterval is the time between two checks of the flusher, and of the disk, while the WAL is idle.
	idlePollInterval = time.Second
	// diskBlockSize is how many bytes a disk may lose at once.
	diskBlockSize = 4096
)

// idleTimer measures the time since the last batch was written.
type idleTimer struct {
	last      uint64    // index of the last batch, as last seen
	since     time.Time // when that batch was first seen
	requested uint64    // the batch after which the last idle record was requested
}

// whileIdle returns a channel that the next append closes. It returns nil if the WAL is not idle, because appends are
// pending or the idle records are not written yet. The channel lets goroutines that watch the effects of writes sleep
// for idlePollInterval at a time.
func (w *walWriter) whileIdle() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	endsWithIdleRecords := w.wal.LastIndex() == w.lastIdleIndex.Load()
	if !endsWithIdleRecords || w.isBusyLocked() {
		return nil
	}
	if w.idleEnded == nil {
		w.idleEnded = make(chan struct{})
	}
	return w.idleEnded
}

// writeIdleRecord appends idle records if nothing was written for idleAfter. The flusher's
// goroutine calls writeIdleRecord regularly.
func (w *walWriter) writeIdleRecord(now time.Time) {
	last := w.wal.LastIndex()
	if last != w.idle.last {
		w.idle.last = last
		w.idle.since = now
	}
	needsIdleRecords := last != w.lastIdleIndex.Load() && last != w.idle.requested
	if !needsIdleRecords || now.Sub(w.idle.since) < idleAfter {
		return
	}

	w.idle.requested = last

	// The filler pushes the second batch into a later disk block than the end of the last write, so that one damaged
	// block cannot hide both.
	w.append(appendRequest{fillsBlock: true})
	w.append(appendRequest{internal: &record{kind: idleRecord}, newBatch: true})
}
