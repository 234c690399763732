package storage

import (
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// After each pass, the scrub rests for as long as reading scrubRestBytes would take, so that a small node does not
// read the same files all the time. One setting thus decides both the load and how soon corruption is found.
const (
	scrubRestBytes = 1 << 30
	minScrubRest   = time.Second
	maxScrubRest   = time.Hour
	// minScrubRestPerReplica matters at high rates. A pass over 16,384 empty replicas takes 20 ms of CPU time.
	minScrubRestPerReplica = 2 * time.Millisecond
)

// scrubBatchBytes is about how many bytes of a partition's file are read in one transaction. Longer
// transactions would make the file grow.
const scrubBatchBytes = 128 << 10

// minScrubPause is the shortest pause that is worth a sleep. Shorter ones accumulate.
const minScrubPause = 10 * time.Millisecond

// scrubber verifies all stored data in rate-limited passes, on its own goroutine. Without it, a node might notice
// the corruption of rarely read data only after the other replicas are lost.
type scrubber struct {
	engine *Engine
	rate   int64 // bytes per second
	quit   chan struct{}
	pass   scrubPass // the running pass, or the last one during a rest
}

// scrubPass is the progress of one pass over all stored data.
type scrubPass struct {
	replicas   int   // how many replicas the pass visits
	totalBytes int64 // an estimate of what the pass reads
	readBytes  int64

	dueAt     time.Time     // when a pass at exactly the rate would have come this far
	owedPause time.Duration // the pause owed for the bytes read since the last pause
	readTime  time.Duration // how long reading those bytes took
}

func (s *scrubber) run() {
	for {
		began := time.Now()
		if !s.runPass() {
			return
		}
		took := time.Since(began)
		s.engine.metrics.scrubPassDone(took, time.Now())
		if !sleep(s.quit, s.rest()) {
			return
		}
	}
}

// rest returns the pause between two passes.
func (s *scrubber) rest() time.Duration {
	wanted := s.engine.options.ScrubRest
	if wanted == 0 {
		wanted = scrubRestBytes * time.Second / time.Duration(s.rate)
	}
	shortest := max(minScrubRest, time.Duration(s.pass.replicas)*minScrubRestPerReplica)
	return min(max(wanted, shortest), maxScrubRest)
}

// runPass reads everything once: partition files, the WAL, store.json. It returns false if the
// engine closes, as do throttle, scrubPartition, scrubWAL and scrubIdentity.
func (s *scrubber) runPass() bool {
	s.pass = scrubPass{dueAt: time.Now()}
	s.pass.totalBytes = s.engine.measureUsage().FileBytes + s.engine.retention.bytes()
	ids := s.engine.partitionIDs()
	s.pass.replicas = len(ids)

	for _, id := range ids {
		if !s.scrubPartition(id) {
			return false
		}
	}
	return s.scrubWAL() && s.scrubIdentity()
}

// throttle pauses so that reading stays within the rate. If reading was slow or waited for a flush, later pauses
// are shorter, by half at most, until the delay is made up for. A pause is never shorter than the preceding reads,
// so that a slow disk keeps half of its time for other work.
func (s *scrubber) throttle(bytes int64, took time.Duration) bool {
	pass := &s.pass
	pass.readBytes += bytes
	s.engine.metrics.scrubProgressed(bytes, pass.readBytes, pass.totalBytes)

	cost := time.Duration(float64(bytes) / float64(s.rate) * float64(time.Second))
	pass.dueAt = pass.dueAt.Add(cost)
	pass.owedPause += cost
	pass.readTime += took
	if pass.owedPause < minScrubPause {
		return true
	}

	catchUpPause := max(pass.owedPause/2, time.Until(pass.dueAt))
	pause := min(pass.owedPause, catchUpPause)
	pause = max(pause, pass.readTime)
	pass.owedPause = 0
	pass.readTime = 0
	return sleep(s.quit, pause)
}

// scrubPartition verifies a partition's file. It starts over if a compaction replaces the file.
func (s *scrubber) scrubPartition(id partition.ID) bool {
	for {
		if outcome := s.scrubFile(id); outcome != fileCompacted {
			return outcome != engineClosed
		}
	}
}

// scrubOutcome is the reason why the scrub of a file ended.
type scrubOutcome int

const (
	fileDone      scrubOutcome = iota // the file is verified, was reported as corrupt, or does not exist
	fileCompacted                     // a compaction has replaced the file
	engineClosed
)

// scrubFile verifies the file that a partition has at the moment.
func (s *scrubber) scrubFile(id partition.ID) scrubOutcome {
	h, p, err := s.engine.lookup(id)
	if errors.Is(err, ErrClosed) {
		return engineClosed
	}
	if err != nil {
		return fileDone // the replica is gone
	}

	// A flush tells the scrub what it changes only if the scrub began first, so fileMu excludes a running flush.
	h.fileMu.Lock()
	f := p.currentFile()
	if f == nil {
		h.fileMu.Unlock()
		return fileDone
	}
	scrub, err := f.BeginScrub(id, p.generation, s.engine.pacer.Memory)
	h.fileMu.Unlock()
	if err != nil {
		s.reportCorruption(p, err)
		return fileDone
	}
	defer scrub.Close()
	return s.runSteps(p, f, scrub)
}

// runSteps runs the scrub of the file f to its end or its first error, at the scrubber's rate.
func (s *scrubber) runSteps(p *Partition, f *partitionfile.File, scrub *partitionfile.Scrub) scrubOutcome {
	for {
		began := time.Now()
		read, done, err := scrub.Step(scrubBatchBytes)
		wasCompacted := p.wasCompacted(f, err)
		if err != nil && !wasCompacted {
			s.reportCorruption(p, err)
		}

		// Even a step that has failed may have read something.
		for _, key := range scrub.LargeCollections() {
			p.measureCollection(key)
		}
		if !s.throttle(read, time.Since(began)) {
			return engineClosed
		}

		if wasCompacted {
			return fileCompacted
		}
		if done || err != nil {
			return fileDone
		}
	}
}

// reportCorruption marks a partition's file as corrupt, and calls Options.OnCorruption. The scrub leaves the file
// as it is and continues with the next one.
func (s *scrubber) reportCorruption(p *Partition, err error) {
	if partitionfile.IsClosed(err) {
		return // the replica was replaced
	}
	s.engine.metrics.scrubErrors.Inc()
	_ = p.reportError("scrub", err) // the error goes to Options.OnCorruption
}

// scrubWAL verifies the WAL. Open rejects a directory with a corrupt WAL, so the flusher repairs the
// WAL at once: the entries that the WAL must keep are all in memory.
func (s *scrubber) scrubWAL() bool {
	began := time.Now()
	err := s.engine.wal.Verify(func(bytes int64) error {
		if !s.throttle(bytes, time.Since(began)) {
			return ErrClosed
		}
		began = time.Now()
		return nil
	})

	switch {
	case disk.IsCorrupt(err):
		s.engine.metrics.scrubErrors.Inc()
		s.engine.options.Logger.Error("WAL is corrupt; repairing it from memory", "err", err)
		s.engine.flusher.requestWALRepair()
	case errors.Is(err, wal.ErrUnexpectedFile):
		s.engine.metrics.scrubErrors.Inc()
		s.engine.options.Logger.Error("unexpected file in the WAL's directory; "+
			"move the file away, or the next start rejects the WAL", "err", err)
	case errors.Is(err, disk.ErrTransient):
		s.engine.options.Logger.Warn("WAL not scrubbed in this pass; the next pass reads it", "err", err)
	}
	return !errors.Is(err, ErrClosed)
}

// scrubIdentity verifies store.json, and rewrites the file from memory if it is corrupt.
func (s *scrubber) scrubIdentity() bool {
	read, err := s.engine.identity.repair()
	if err != nil {
		s.engine.metrics.scrubErrors.Inc()
		s.engine.options.Logger.Error("store identity is corrupt; rewriting it from memory", "err", err)
	}
	return s.throttle(read, 0 /* took */)
}
