package storage

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Entries cannot be flushed while they are not committed, or if their partition's file is corrupt.
// They would keep the log of all partitions. A rewrite copies them to the end of the log:
//
//  1. The flusher notes the last log interval.
//  2. The log writer copies the partition's entries in order, one batch at a time, until it has
//     copied the last one. Other appends continue in between, also those of this partition.
//  3. When the last copy is synced, the partition needs no interval before the noted one.
//
// A copy replaces no entry, so a crash between two batches loses nothing.

// rewriteProgress is the state of a rewrite. The log writer changes it, and the flusher reads it after
// the sync.
type rewriteProgress struct {
	partition  partition.ID
	batchBytes int    // how much one batch copies; it copies at least one entry
	next       uint64 // the entries before this sequence are copied
	finished   bool
}

// rewriteOldest rewrites the entries of the partitions that need the oldest log interval, and
// truncates the log.
//
// It waits until the log is twice as large as those entries. So the log takes at most three times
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
