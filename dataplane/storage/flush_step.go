package storage

import (
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// bbolt keeps every page that a transaction changes in memory until the commit. So a flush writes
// its entries in steps, in the order of the log. Each step is one transaction, and leaves the file
// as a flush that ended at the step's last entry would. The immutable memtable stays until the
// last step has ended, so reads do not notice the steps.

// flushBatch is the content of a flush.
type flushBatch struct {
	meta     fileMeta                     // of the last step
	log      []*entry.Entry               // all entries since the last flush, without gaps
	sessions map[partition.StoreID][]byte // those that the entries have changed, as of the last entry
	keys     int                          // how many keys the entries change
	retry    bool                         // an earlier flush of it has failed
	// nextExpiry is when the first value of the file expires; set by write.
	nextExpiry entry.LoggedTime
}

// flushStep is the content of one transaction of a flush.
type flushStep struct {
	meta        fileMeta
	entries     map[string]*entry.Entry // the latest of each key
	bytes       int64                   // about how much entries and idempotency results add to the file
	sessions    map[partition.StoreID][]byte
	idempotency idempotencyResults
	nextExpiry  entry.LoggedTime // set by put
}

// maxLargeItemsPerPage is how many items bbolt keeps in one page, however large they are.
const maxLargeItemsPerPage = 4

// write writes the entries of a batch that the file lacks, in synced transactions that each change
// about stepBytes of pages. After an error that wraps disk.ErrTransient, the caller may write the same
// batch again. After any other error, the file may have the failed step or not.
func (f *partitionFile) write(b *flushBatch, stepBytes int64) error {
	for {
		s, err := f.nextStep(b, stepBytes)
		if err != nil {
			return err
		}
		if err := f.writeStep(s); err != nil {
			return err
		}
		if s.meta.applied == b.meta.applied {
			b.nextExpiry = s.nextExpiry
			return nil
		}
	}
}

// nextStep returns the step that continues at the file's position. It has at least one entry,
// unless the batch has none.
func (f *partitionFile) nextStep(b *flushBatch, stepBytes int64) (*flushStep, error) {
	fileSize, err := f.size()
	if err != nil {
		return nil, disk.MarkTransient(err)
	}
	pageBytes := max(int64(f.pageSize), maxLargeItemsPerPage*f.meta.stats.bytes/max(1, f.meta.stats.keys))
	log := b.log[len(b.log)-int(b.meta.applied.Sequence-f.meta.applied.Sequence):]
	s := &flushStep{meta: b.meta, entries: map[string]*entry.Entry{}, sessions: b.sessions}
	for i, e := range log {
		// Each item may change a page of its own, but a small file has few pages.
		if items := int64(len(s.entries) + len(s.idempotency)); i > 0 && s.bytes+min(items*pageBytes, fileSize) >= stepBytes {
			err := s.endAfter(f, log[:i])
			return s, err
		}
		s.add(e)
	}
	return s, nil
}

// add adds the writes and the idempotency result of the next entry.
func (s *flushStep) add(e *entry.Entry) {
	s.bytes += s.idempotency.remember(e)
	for i := range e.WriteCount() {
		w := e.Write(i)
		if old := s.entries[string(w.Key)]; old != nil {
			s.bytes -= memtableCost(old)
		}
		s.entries[sharedKey(w)] = w
		s.bytes += memtableCost(w)
	}
}

// endAfter sets the meta record and the sessions of a step that is not the last one. The partition
// has them only as of its last entry, so endAfter applies the step's entries to those of the file.
func (s *flushStep) endAfter(f *partitionFile, entries []*entry.Entry) (err error) {
	dedup := newDedupTable()
	if f.meta.applied.Sequence > 0 { // a new file has no buckets
		if dedup, err = f.loadDedupTable(); err != nil {
			return err
		}
	}
	m := &s.meta
	m.loggedTime, m.hash = f.meta.loggedTime, f.meta.hash
	for _, e := range entries {
		m.applied, m.loggedTime, m.hash = e.Position, max(m.loggedTime, e.LoggedAt), nextHash(m.hash, e)
		dedup.record(e)
	}
	s.sessions = dedup.takeDirty()
	return nil
}

// put writes everything in the step, and the meta record.
func (s *flushStep) put(w *bucketWriter) (err error) {
	if _, err := w.ensureBucket(dataKind); err != nil {
		return err
	}
	for _, k := range slices.Sorted(maps.Keys(s.entries)) {
		if err := putEntry(w, s.entries[k]); err != nil {
			return err
		}
	}
	if err := putSessions(w, s.sessions); err != nil {
		return err
	}
	if err := putIdempotency(w, s.idempotency, s.meta.loggedTime); err != nil {
		return err
	}
	if s.nextExpiry, err = nextExpiry(w.tx); err != nil {
		return err
	}
	s.meta.sums, s.meta.stats = w.sums, w.stats
	return putMeta(w.tx, &s.meta)
}
