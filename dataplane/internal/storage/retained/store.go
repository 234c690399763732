// Package retained keeps flushed log entries on disk while a replica is missing, so that the replica can catch up
// without a snapshot when it returns. The storage engine appends to a partition's Log during each flush.
//
// Retained entries are never needed for recovery: the loss of a segment only costs a snapshot. ../DESIGN.md explains
// why each partition has segments of its own.
package retained

import (
	"cmp"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// Options configure a Store. All fields must be set.
type Options struct {
	Dir     string // created for the first segment
	StoreID partition.StoreID
	Logger  *slog.Logger
	// Reserve waits until that many bytes of memory are available for reading or writing segments.
	Reserve func(bytes int64) (release func())
}

// Store manages the disk space that the retained logs of a node share. It is safe for concurrent use.
type Store struct {
	options Options

	// removeMu is held while obsolete files are removed, so that no new segment takes one of their names meanwhile.
	removeMu sync.Mutex

	mu       sync.Mutex    // guards the fields below and those of all logs; never held during I/O
	logs     map[*Log]bool // the logs that contain segments
	bytes    int64         // the disk space of their segments
	limit    int64         // the maximum of bytes: see SetLimit
	obsolete []segment     // the segments whose files removeObsolete has yet to remove
}

// NewStore returns a store that retains nothing until SetLimit is called.
func NewStore(o Options) *Store { return &Store{options: o, logs: map[*Log]bool{}} }

// Load finds the segments that an earlier process wrote. It reads only their names. find returns the log of a
// partition's replica, or nil, together with the last sequence that the replica has applied.
func (s *Store) Load(find func(partition.ID) (log *Log, applied uint64)) {
	files, err := os.ReadDir(s.options.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		s.options.Logger.Warn("retained log not readable; returning replicas may need snapshots", "err", err)
	}

	var found []segment
	for _, file := range files {
		if seg, ok := parseName(file.Name()); ok {
			found = append(found, seg)
		}
	}
	slices.SortFunc(found, func(a, b segment) int { return cmp.Compare(a.after, b.after) })

	for _, seg := range found {
		log, applied := find(seg.partition)

		// A segment is ahead of its replica if a crash interrupted its flush. The next flush writes it again.
		isUsable := log != nil && log.generation == seg.generation && seg.last <= applied
		s.mu.Lock()
		if isUsable {
			log.addLocked(seg)
		} else {
			s.obsolete = append(s.obsolete, seg)
		}
		s.mu.Unlock()
	}
}

// Bytes returns the disk space that all segments take.
func (s *Store) Bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// SetLimit sets the disk space that all segments may take, in bytes. It removes the files of the segments that exceed
// the limit, and of those that are no longer needed, so the engine calls it regularly.
func (s *Store) SetLimit(bytes int64) {
	s.mu.Lock()
	s.limit = max(0, bytes)
	s.evictLocked()
	s.mu.Unlock()

	s.removeObsolete()
}

// evictLocked drops segments until the rest fits the limit.
func (s *Store) evictLocked() {
	if s.bytes <= s.limit {
		return
	}

	// Segments that a learner has received go first, so that writes during a catch-up do not evict what it still needs.
	for log := range s.logs {
		for len(log.segments) > 0 && log.segments[0].last < log.lastReadSequence {
			log.dropLocked(1)
		}
	}

	for s.bytes > s.limit {
		victim := s.victimLocked()
		victim.hasLostBeginning = true
		for s.bytes > s.limit && len(victim.segments) > 0 {
			victim.dropLocked(1)
		}

		// A log that has lost all its segments stops. Its missing replica now needs a snapshot anyway, and if that
		// replica never returned, the node would write useless segments forever.
		if len(victim.segments) == 0 {
			victim.stopLocked()
		}
	}
}

// victimLocked chooses the log that loses its oldest segment next. A log without its beginning helps only a replica
// that is already catching up. Evicting by age would therefore ruin all logs at once, whereas this order gives up one
// partition after another, beginning with the one that frees the most space.
func (s *Store) victimLocked() (victim *Log) {
	for log := range s.logs {
		if log.hasLostBeginning {
			return log
		}
		if victim == nil || log.bytes > victim.bytes {
			victim = log
		}
	}
	return victim
}

// removeObsolete removes the files of obsolete segments. It does not sync, because Load checks what it finds.
func (s *Store) removeObsolete() {
	s.removeMu.Lock()
	defer s.removeMu.Unlock()

	s.mu.Lock()
	obsolete := s.obsolete
	s.obsolete = nil
	s.mu.Unlock()

	for _, seg := range obsolete {
		if err := os.Remove(s.path(seg)); err != nil && !errors.Is(err, os.ErrNotExist) {
			s.options.Logger.Warn("retained segment not removed; retrying after the next start", "err", err)
		}
	}
}

func (s *Store) path(seg segment) string { return filepath.Join(s.options.Dir, seg.name()) }
