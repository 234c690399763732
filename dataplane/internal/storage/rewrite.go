package storage

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Entries cannot be flushed while they are not committed, or if their partition's file is corrupt.
// Such entries would block WAL truncation for all partitions. A rewrite copies these entries to the end of the WAL:
//
//  1. The flusher notes the last WAL segment.
//  2. The WAL writer copies the partition's entries in order, one batch at a time, until it has
//     copied the last one. Other appends continue in between, including those of this partition.
//  3. When the last copy is synced, the partition needs no segment before the noted one.
//
// A copy replaces no entry, so a crash between two batches loses nothing.

// rewriteProgress is the state of a rewrite. The WAL writer updates it, and the flusher reads it after each sync.
type rewriteProgress struct {
	partition  partition.ID
	batchBytes int    // how much one batch copies; a batch copies at least one entry
	next       uint64 // the entries before this sequence are copied
	finished   bool
}

// rewriteOldest rewrites the entries of the holders, the partitions that need the oldest WAL segment, and
// truncates the WAL.
func (f *flusher) rewriteOldest() {
	// Wait for any queued flushed records first, because they may release the oldest segment without a rewrite.
	oldest := f.engine.retention.firstNeeded()
	if !f.engine.writer.barrier() {
		return
	}
	f.handleFlushesDone()
	first, holders := f.engine.retention.oldestHolders()
	if first != oldest {
		return // the entries were flushed just before
	}
	defer f.pauseFor(rewriteInterval)

	if !f.shouldRewrite(oldest, holders) {
		return
	}
	for id := range holders {
		if !f.rewrite(&rewriteProgress{partition: id, batchBytes: groupCommitBytes}) {
			return
		}
	}
	f.truncateWAL()
}

// shouldRewrite reports whether the entries of the oldest segment's holders should be rewritten now.
//
// Except during a WAL repair, a rewrite waits until the WAL is twice as large as those entries. That bounds the WAL at
// three times their size, or twice walLimit, and each entry is written twice on average. No rewrite begins
// without space for the copies, because a full WAL stops all partitions.
func (f *flusher) shouldRewrite(oldest uint64, holders map[partition.ID]uint64) bool {
	var total int64
	for id := range holders {
		if _, hasFailed := f.retryAt[id]; hasFailed && f.engine.DiskFull() {
			return false // the check of DiskFree below would miss an exhausted quota
		}
		_, bytes := f.engine.retention.unflushedEntries(id)
		total += bytes
	}

	isRepair := oldest < f.repairBefore // never true for noRepair, which is zero
	isWorthwhile := total <= max(f.engine.options.walLimit(), f.engine.retention.bytes())/2
	hasSpace := total+2*f.engine.options.reserveFileBytes <= f.engine.DiskFree()
	return (isRepair || isWorthwhile) && hasSpace
}

// rewrite rewrites the entries of one partition. It returns false if the WAL has failed.
func (f *flusher) rewrite(r *rewriteProgress) bool {
	first := f.engine.retention.lastSegment()
	for !r.finished {
		f.engine.writer.append(appendRequest{rewrite: r})
		if !f.engine.writer.barrier() {
			return false
		}
	}
	f.engine.retention.markRewritten(r.partition, first)
	return true
}

// addCopies adds the next entries of a rewrite to the batch that is being gathered.
func (w *walWriter) addCopies(r *rewriteProgress) {
	meta, _ := w.manifest.get(r.partition)
	entries, more := w.retention.entriesFrom(r.partition, r.next, r.batchBytes)
	for _, e := range entries {
		w.add(record{kind: copyRecord, partition: r.partition, lineage: meta.lineage, entry: e})
		r.next = e.Sequence + 1
	}
	r.finished = !more
}

// A WAL repair removes all current batches after the scrub found a corrupt batch:
//
//  1. It begins a new WAL segment.
//  2. It flushes the partitions that have entries before that segment, or rewrites the entries
//     that cannot be flushed. All these entries are in memory.
//  3. It truncates the WAL before the segment.

// requestWALRepair asks the flusher for a WAL repair. It does not wait.
func (f *flusher) requestWALRepair() {
	select {
	case f.walCorrupt <- struct{}{}:
	default: // a repair is requested already
	}
}

// beginWALRepair begins a new segment, and notes that all earlier ones must be removed.
func (f *flusher) beginWALRepair() {
	f.engine.writer.append(appendRequest{internal: &record{kind: idleRecord}, newSegment: true})
	if f.engine.writer.barrier() {
		f.repairBefore = f.engine.retention.lastSegment()
	}
}

// continueWALRepair flushes or rewrites the entries of one partition, or truncates the WAL once
// no partition needs the old batches. No flush may be running.
func (f *flusher) continueWALRepair() {
	// Wait for the flushed record of the previous step, so that its partition no longer counts as a holder.
	if !f.engine.writer.barrier() {
		return
	}
	f.handleFlushesDone()

	first, holders := f.engine.retention.oldestHolders()
	if first >= f.repairBefore {
		f.finishWALRepair()
		return
	}

	if id, found := f.largestHolder(holders); found {
		f.workers.begin(id, maxUrgency)
		return
	}
	f.rewriteOldest()
}

// finishWALRepair removes the old batches, which no partition needs any more. If that fails, the repair stays pending.
func (f *flusher) finishWALRepair() {
	f.engine.retention.dropBefore(f.repairBefore)
	if !f.truncateBefore(f.repairBefore) {
		f.pauseFor(flushRetryDelay)
		return
	}
	f.engine.options.Logger.Warn("WAL repaired: its corrupt part was removed, and no entry is lost",
		"batch", f.repairBefore)
	f.repairBefore = noRepair
}
