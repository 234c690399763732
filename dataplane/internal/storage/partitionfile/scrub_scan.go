package partitionfile

import (
	"slices"
	"sync"
)

// scrubScan is the scrub's position in one file, and the sum of the items before that position. The scrub
// reads the items in many short transactions, and flushes change the file between the transactions. All the
// same, each sum must be exact at the end of its bucket:
//
//  1. A flush announces its changes before it commits.
//  2. When the scrub reads a transaction that includes the flush, it adds the changes before the
//     position to the sums. The scrub will read the changes after the position.
//
// This way a flush causes no false alarm, and the scrub reads every unchanged item once. scrubScan
// is safe for concurrent use.
type scrubScan struct {
	sweep scrubSweep

	mu       sync.Mutex // mu guards the fields below
	position scanPosition
	sums     bucketSums
	reading  bool              // a transaction is being read; sums does not include its items yet
	pending  []*announcedFlush // these flushes are not in sums; the oldest is first
}

// scanPosition is a place in the order of buckets and keys.
type scanPosition struct {
	kind bucketKind
	key  string // "" is the start of the bucket
}

// isAtEnd reports whether the position is beyond the last bucket.
func (p scanPosition) isAtEnd() bool { return p.kind >= numBuckets }

// nextBucket returns the start of the following bucket.
func (p scanPosition) nextBucket() scanPosition { return scanPosition{kind: p.kind + 1} }

// hasPassed reports whether a key is before the position.
func (p scanPosition) hasPassed(kind bucketKind, key string) bool {
	return kind < p.kind || (kind == p.kind && key < p.key)
}

// announcedFlush holds the changes of a flush.
type announcedFlush struct {
	scan      *scrubScan
	txID      int
	changes   []sumChange
	committed bool // guarded by scan.mu
}

// announce adds the changes of a flush that is about to commit.
func (s *scrubScan) announce(txID int, changes []sumChange) *announcedFlush {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := &announcedFlush{scan: s, txID: txID, changes: changes}
	s.pending = append(s.pending, f)
	return f
}

// markCommitted records that the flush is committed, and thus visible to all transactions that begin later.
func (f *announcedFlush) markCommitted() {
	s := f.scan
	s.mu.Lock()
	defer s.mu.Unlock()
	f.committed = true
	s.applyCommittedLocked()
}

// cancel removes the changes of a flush that has failed.
func (f *announcedFlush) cancel() {
	s := f.scan
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = slices.DeleteFunc(s.pending, func(other *announcedFlush) bool { return other == f })
}

// begin calls open to start a transaction, and returns the position and the sums as of that transaction.
// It holds mu across open, so that no flush that is newer than the transaction is added to the sums meanwhile.
func (s *scrubScan) begin(open func() (txID int, err error)) (scanPosition, bucketSums, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	txID, err := open()
	if err != nil {
		return s.position, s.sums, err
	}

	for len(s.pending) > 0 && s.pending[0].txID <= txID {
		s.applyOldestLocked()
	}
	s.reading = true
	return s.position, s.sums, nil
}

// end finishes the reading of a transaction, and stores the new position and sums.
func (s *scrubScan) end(at scanPosition, sums bucketSums) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.position = at
	s.sums = sums
	s.reading = false
	s.applyCommittedLocked()
}

// applyCommittedLocked applies committed flushes between two transactions. The next begin would
// apply these flushes too, but their changes take memory until then. The caller holds mu.
func (s *scrubScan) applyCommittedLocked() {
	for !s.reading && len(s.pending) > 0 && s.pending[0].committed {
		s.applyOldestLocked()
	}
}

// applyOldestLocked adds the changes of the oldest flush that are before the position. The caller
// holds mu.
func (s *scrubScan) applyOldestLocked() {
	changes := s.pending[0].changes
	s.pending = s.pending[1:]
	for i := range changes {
		if c := &changes[i]; s.position.hasPassed(c.kind, c.key) {
			s.sums[c.kind] += c.delta
		}
	}
}
