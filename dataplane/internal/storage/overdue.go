package storage

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Flushes are normally driven by pressure, which is the use of memory and of the WAL. A delete takes little of either.
// Until it is flushed, however, the old value keeps its disk space and scans must skip the key. A memtable is therefore
// also flushed when it is overdue, which means that it has reached one of these limits.
const (
	// maxWriteAge applies to all writes, because a small value may replace a large one.
	maxWriteAge = 3 * time.Minute
	// maxDeletes and maxDeleteAge apply once there is one delete per keysPerDelete remaining keys. A flush may
	// write the whole file, which fewer deletes do not justify.
	maxDeletes    = 1024
	maxDeleteAge  = 30 * time.Second
	keysPerDelete = 8
	// Scans may skip maxSkips deleted keys, and skipsPerEntry more for each entry that a flush would write.
	maxSkips      = 4096
	skipsPerEntry = 8
	// The search for overdue memtables runs each second, or less often on a node with many replicas.
	overdueInterval           = time.Second
	overdueIntervalPerReplica = time.Millisecond
)

// isOverdue reports whether the memtable should be flushed without pressure. holdsWAL means that the
// partition needs a WAL segment before the last one.
func (p *Partition) isOverdue(now time.Time, holdsWAL bool) bool {
	keys := p.Size().Keys
	p.mu.RLock()
	defer p.mu.RUnlock()

	t := &p.mutable
	age := now.Sub(t.since)
	switch {
	case p.flushErr != nil: // no flush is possible
		return false
	case p.postponed != nil: // a failed flush awaits its retry
		return true
	case len(t.log) == 0:
		return false
	case age >= maxWriteAge:
		return len(t.entries) > 0 || holdsWAL // no-op entries alone are not worth a file
	case t.deletes == 0:
		return false
	case p.skips.Load() >= maxSkips+skipsPerEntry*int64(len(t.log)):
		return true
	}

	hasManyDeletes := t.deletes*keysPerDelete >= keys
	return hasManyDeletes && (t.deletes >= maxDeletes || age >= maxDeleteAge)
}

// nextOverdue returns a partition whose memtable is overdue. On a full disk it returns none: the compactor
// then chooses the flushes that fit.
func (f *flusher) nextOverdue() (id partition.ID, found bool) {
	if f.engine.DiskFull() {
		f.unchecked = nil
		return 0, false
	}

	now := time.Now()
	if len(f.unchecked) == 0 && !now.Before(f.searchAt) {
		f.unchecked = f.engine.partitionIDs()
		f.searchAt = now.Add(max(overdueInterval, time.Duration(len(f.unchecked))*overdueIntervalPerReplica))
	}

	for len(f.unchecked) > 0 {
		id = f.unchecked[0]
		f.unchecked = f.unchecked[1:]
		_, p, err := f.engine.lookup(id)
		if err != nil || !f.canFlush(id, now) {
			continue // the replica is gone, is being flushed, or waits for a retry
		}
		holdsWAL := f.engine.retention.needsOldSegment(id)
		if p.isOverdue(now, holdsWAL) {
			return id, true
		}
	}
	return 0, false
}
