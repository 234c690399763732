package storage

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Entries cannot be flushed while they are not committed, or if their partition's file is corrupt.
// Such entries would keep the log of all partitions. A rewrite copies these entries to the end of the log:
//
//  1. The flusher notes the last log interval.
//  2. The log writer copies the partition's entries in order, one batch at a time, until it has
//     copied the last one. Other appends continue in between, also those of this partition.
//  3. When the last copy is synced, the partition needs no interval before the noted one.
//
// A copy replaces no entry, so a crash between two batches loses nothing.

// rewriteProgress is the state of a rewrite. The log writer changes the state, and the flusher reads the state after
// the sync.
type rewriteProgress struct {
	partition  partition.ID
	batchBytes int    // how much one batch copies; a batch copies at least one entry
	next       uint64 // the entries before this sequence are copied
	finished   bool
}

// rewriteOldest rewrites the entries of the partitions that need the oldest log interval, and
// truncates the log.
//
// rewriteOldest waits until the log is twice as large as those entries. So the log takes at most three times
// their size, or twice LogRetention, and each entry is written twice on average. A log repair
// does not wait. No rewrite begins without room for the copies, because a full log stops all partitions.
func (f *flusher) rewriteOldest() {
	oldest := f.engine.retention.firstNeeded()
	if !f.engine.writer.barrier() {
		return
	}
	f.handleFlushesDone()
	first, holders := f.engine.retention.oldestHolders()
	if first != oldest {
		return // the entries were flushed just before
	}
	defer f.restFor(rewriteInterval)
	var total int64
	for id := range holders {
		if _, hasFailed := f.retryAt[id]; hasFailed && f.engine.DiskFull() {
			return // DiskFree does not know quotas
		}
		_, bytes := f.engine.retention.unflushedEntries(id)
		total += bytes
	}
	if oldest >= f.repairBefore && total > max(f.engine.options.LogRetention, f.engine.retention.bytes())/2 {
		return
	}
	if total+2*f.engine.options.reserveFileBytes > f.engine.DiskFree() {
		return
	}
	for id := range holders {
		if !f.rewrite(&rewriteProgress{partition: id, batchBytes: groupCommitBytes}) {
			return
		}
	}
	f.truncateLog()
}

// rewrite rewrites the entries of one partition. It returns false if the log has failed.
func (f *flusher) rewrite(r *rewriteProgress) bool {
	first := f.engine.retention.lastInterval()
	for !r.finished {
		f.engine.writer.append(appendRequest{rewrite: r})
		if !f.engine.writer.barrier() {
			return false
		}
	}
	f.engine.retention.rewritten(r.partition, first)
	return true
}

// addCopies adds the next entries of a rewrite to the batch that is being gathered.
func (w *logWriter) addCopies(r *rewriteProgress) {
	meta, _ := w.manifest.get(r.partition)
	entries, more := w.retention.entriesFrom(r.partition, r.next, r.batchBytes)
	for _, e := range entries {
		w.add(record{kind: copyRecord, partition: r.partition, lineage: meta.lineage, entry: e})
		r.next = e.Sequence + 1
	}
	r.finished = !more
}

// A log repair removes all current batches after the scrub found a corrupt batch:
//
//  1. It begins a new log interval.
//  2. It flushes the partitions that have entries before that interval, or rewrites the entries
//     that cannot be flushed. All these entries are in memory.
//  3. It truncates the log before the interval.

// requestLogRepair asks the flusher for a log repair. It does not wait.
func (f *flusher) requestLogRepair() {
	select {
	case f.logCorrupt <- struct{}{}:
	default: // a repair is requested already
	}
}

func (f *flusher) beginLogRepair() {
	f.engine.writer.append(appendRequest{internal: &record{kind: idleRecord}, newInterval: true})
	if f.engine.writer.barrier() {
		f.repairBefore = f.engine.retention.lastInterval()
	}
}

// continueLogRepair flushes or rewrites the entries of one partition, or truncates the log once
// no partition needs the old batches.
func (f *flusher) continueLogRepair() error {
	if !f.engine.writer.barrier() {
		return nil
	}
	f.handleFlushesDone()
	first, holders := f.engine.retention.oldestHolders()
	if first >= f.repairBefore {
		f.engine.retention.dropBefore(f.repairBefore)
		if !f.truncateBefore(f.repairBefore) {
			f.restFor(flushRetryDelay)
			return nil
		}
		f.engine.options.Logger.Warn("log repaired: its corrupt part was removed, and no entry is lost", "batch", f.repairBefore)
		f.repairBefore = noRepair
		return nil
	}
	if id, found := f.largestHolder(holders); found {
		_, err := f.flush(id)
		return err
	}
	f.rewriteOldest()
	return nil
}
