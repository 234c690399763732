package storage

// A log repair removes all current batches after the scrub found one of them corrupt:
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
		f.truncateLog()
		f.repairBefore = 0
		f.engine.options.Logger.Warn("log repaired: its corrupt part was removed, and no entry is lost", "batch", first)
		return nil
	}
	if id, found := f.largestHolder(holders); found {
		_, err := f.flush(id)
		return err
	}
	f.rewriteOldest()
	return nil
}
