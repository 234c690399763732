package retained

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sort"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// Log is the retained log of one replica: the flushed entries that stay on disk so that a missing replica can catch up
// without a snapshot. It is safe for concurrent use, but only one Append may run at a time. Only Append and Read wait
// for the disk.
type Log struct {
	store      *Store
	partition  partition.ID
	generation uint64

	// The store's mu guards these fields.
	isStarted        bool
	skipUpTo         uint64    // Append ignores the entries up to this sequence
	segments         []segment // in order, without gaps
	bytes            int64     // the disk space of the segments
	lastReadSequence uint64    // the argument of the latest Read; the replica that catches up needs no earlier entry
	hasLostBeginning bool      // the oldest segments were evicted to keep the store within its limit
}

// NewLog returns the empty, stopped log of a replica.
func (s *Store) NewLog(id partition.ID, generation uint64) *Log {
	return &Log{store: s, partition: id, generation: generation}
}

// Start makes Append retain the entries that follow a sequence. It does nothing if the log is started already.
func (l *Log) Start(after uint64) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if !l.isStarted {
		l.isStarted = true
		l.skipUpTo = after
	}
}

// Stop discards all entries, and makes Append ignore further ones.
func (l *Log) Stop() {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	l.stopLocked()
}

func (l *Log) stopLocked() {
	l.isStarted = false
	l.dropLocked(len(l.segments))
}

// addLocked adds a segment at the end. No replica can catch up across a gap, so a gap discards all earlier segments.
func (l *Log) addLocked(seg segment) {
	if n := len(l.segments); n > 0 && l.segments[n-1].last != seg.after {
		l.dropLocked(n)
	}

	l.segments = append(l.segments, seg)
	l.bytes += seg.diskBytes()
	l.store.bytes += seg.diskBytes()
	l.store.logs[l] = true
}

// dropLocked discards the oldest n segments.
func (l *Log) dropLocked(n int) {
	for _, seg := range l.segments[:n] {
		l.bytes -= seg.diskBytes()
		l.store.bytes -= seg.diskBytes()
		l.store.obsolete = append(l.store.obsolete, seg)
	}
	l.segments = l.segments[n:]

	if len(l.segments) == 0 {
		l.segments = nil
		l.hasLostBeginning = false
		delete(l.store.logs, l)
	}
}

// abandon stops the log after an I/O error or damage.
func (l *Log) abandon(err error) {
	l.Stop()
	l.store.options.Logger.Warn("retained log discarded; a returning replica of the partition needs a snapshot",
		"partition", l.partition.String(), "err", err)
}

// Append durably retains the entries of a flush, if the log is started. A flush that is retried may pass the same
// entries again. An error stops the log, and is only logged, because the flush must succeed regardless.
func (l *Log) Append(run entry.Run) {
	var written []segment
	// finishSegment advances skipUpTo, so each round leaves less of the run wanted.
	for run = l.wanted(run); len(run.Entries) > 0; run = l.wanted(run) {
		l.store.removeObsolete() // a pending removal must not hit a new file with the same name
		seg, err := l.writeSegment(run)
		if err != nil {
			l.discardSegment(seg)
			l.abandon(err)
			return
		}
		l.finishSegment(seg)
		written = append(written, seg)
	}

	if err := l.sync(written); err != nil {
		l.abandon(err)
	}
}

// wanted returns the part of a run of consecutive entries that is still to be retained.
func (l *Log) wanted(run entry.Run) entry.Run {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if !l.isStarted {
		return entry.Run{}
	}
	return run.After(l.skipUpTo)
}

// writeSegment writes the first entries of a run to a new file, without syncing it. It also returns the segment after
// an error, because a part of the file may exist.
func (l *Log) writeSegment(run entry.Run) (segment, error) {
	var memory int
	run.Entries, memory = nextSegment(run.Entries)
	release := l.store.options.Reserve(int64(memory))
	defer release()

	seg := segment{
		partition:  l.partition,
		generation: l.generation,
		after:      run.Previous.Sequence,
		last:       run.Last().Sequence,
	}
	content := seg.encode(make([]byte, 0, memory+blockBytes), l.store.options.StoreID, run)
	seg.size = int64(len(content))

	err := os.WriteFile(l.store.path(seg), content, 0o600)
	if !errors.Is(err, os.ErrNotExist) {
		return seg, err
	}

	// The directory is created on first use.
	if err := datadir.MakeDir(l.store.options.Dir); err != nil {
		return seg, err
	}
	return seg, os.WriteFile(l.store.path(seg), content, 0o600)
}

// discardSegment schedules the removal of a segment whose write has failed.
func (l *Log) discardSegment(seg segment) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	l.store.obsolete = append(l.store.obsolete, seg)
}

// finishSegment adds a new segment, unless the log was stopped while it was being written.
func (l *Log) finishSegment(seg segment) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()

	if !l.isStarted {
		l.store.obsolete = append(l.store.obsolete, seg)
		return
	}
	l.skipUpTo = max(l.skipUpTo, seg.last)
	l.addLocked(seg)
	l.store.evictLocked()
}

// sync makes new segments durable, because a power failure is a common reason for a catch-up.
func (l *Log) sync(segments []segment) error {
	if len(segments) == 0 {
		return nil
	}

	for _, seg := range segments {
		file, err := os.OpenFile(l.store.path(seg), os.O_WRONLY, 0)
		if errors.Is(err, os.ErrNotExist) {
			continue // the segment has been evicted already
		}
		if err != nil {
			return err
		}
		if err := disk.JoinClose(datadir.Sync(file), file); err != nil {
			return err
		}
	}
	return datadir.SyncDir(l.store.options.Dir)
}

// Contains reports whether the log contains the entry with that sequence.
func (l *Log) Contains(sequence uint64) bool {
	segments, _ := l.segmentsFrom(sequence)
	return len(segments) > 0
}

// mergedBytes is the total size up to which small segments are read together, which saves round trips to the learner.
const mergedBytes = segmentBytes / 8

// segmentsFrom returns the segments that Read uses for a sequence, and the size of their files.
func (l *Log) segmentsFrom(sequence uint64) (segments []segment, bytes int64) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if len(l.segments) == 0 || sequence <= l.segments[0].after {
		return nil, 0
	}

	first := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].last >= sequence })
	for _, seg := range l.segments[first:] {
		if len(segments) > 0 && bytes+seg.size > mergedBytes {
			break
		}
		segments = append(segments, seg)
		bytes += seg.size
	}
	return segments, bytes
}

// Read calls use with a run of about 1 MiB that contains the entry with that sequence. The run's memory is reserved
// until use returns. The run is empty if the entry is not retained, or if its segment is unreadable, which also stops
// the log.
func (l *Log) Read(sequence uint64, use func(entry.Run)) {
	l.store.mu.Lock()
	l.lastReadSequence = sequence
	l.store.mu.Unlock()

	segments, bytes := l.segmentsFrom(sequence)
	release := l.store.options.Reserve(bytes + segmentBytes) // for the files, and for their decoded entries
	defer release()

	run, err := l.readSegments(segments)
	if err != nil && l.Contains(sequence) { // otherwise the segment was evicted during the read
		l.abandon(err)
	}
	use(run)
}

// readSegments reads consecutive segments and joins their entries. After an error the run is empty.
func (l *Log) readSegments(segments []segment) (all entry.Run, err error) {
	for i, seg := range segments {
		run, err := l.readSegment(seg)
		if err != nil {
			return entry.Run{}, fmt.Errorf("%s: %w", seg.name(), err)
		}

		if i == 0 {
			all.Previous = run.Previous
		}
		if run.Previous != all.Last() {
			return entry.Run{}, fmt.Errorf("%s: %w: it continues another log", seg.name(), disk.ErrCorrupt)
		}
		all.Entries = append(all.Entries, run.Entries...)
	}
	return all, nil
}

func (l *Log) readSegment(seg segment) (entry.Run, error) {
	file, err := os.Open(l.store.path(seg))
	if err != nil {
		return entry.Run{}, err
	}
	defer file.Close()

	content := make([]byte, seg.size)
	if _, err := io.ReadFull(file, content); err != nil {
		return entry.Run{}, err
	}
	return seg.decode(content, l.store.options.StoreID)
}
