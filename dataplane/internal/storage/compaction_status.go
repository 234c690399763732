package storage

// CompactionStatus is the progress of the last compaction that Compact requested.
type CompactionStatus struct {
	Number      uint64 // how many compactions were requested since the start
	Running     bool
	Files       int   // compacted files
	Candidates  int   // files that were worth a compaction
	Skipped     int   // files that failed, or for which the disk was too full
	BytesBefore int64 // size of the compacted files before their compaction
	BytesAfter  int64 // size of the same files afterwards
	Reclaimable int64 // estimate of what more compactions would free, in bytes
}

func (s *CompactionStatus) addFile(before, after int64) {
	s.Files++
	s.BytesBefore += before
	s.BytesAfter += after
}

// Compact requests a compaction of all partition files with enough free space, and returns at once. If a requested
// compaction is still running, Compact only returns its status.
func (e *Engine) Compact() CompactionStatus { return e.compactor.request() }

// CompactionStatus returns the progress of the last requested compaction.
func (e *Engine) CompactionStatus() CompactionStatus { return e.compactor.currentStatus() }

func (c *compactor) request() CompactionStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.status.Running {
		c.status = CompactionStatus{Number: c.status.Number + 1, Running: true}
		c.requests <- struct{}{} // the buffer has room, because Running admits one request at a time
	}
	return c.status
}

func (c *compactor) currentStatus() CompactionStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	status := c.status
	status.Reclaimable = c.reclaimable.Load()
	return status
}

func (c *compactor) updateStatus(change func(*CompactionStatus)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.status)
}

// reportProgress changes the status, which describes only requested compactions.
func (c *compactor) reportProgress(cause compactionCause, change func(*CompactionStatus)) {
	if cause == requestedCompaction {
		c.updateStatus(change)
	}
}
