package partitionfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// bbolt keeps every page that a transaction changes in memory until the commit. So a flush writes
// its entries in steps, in the order of the log. Each step is one transaction, and leaves the file
// as a flush that ended at the step's last entry would. The engine's immutable memtable stays until the
// last step has ended, so reads do not notice the steps.

// Flush is the content of a flush.
type Flush struct {
	Meta     Meta                         // the meta record as of the last entry
	Entries  []*entry.Entry               // all entries since the last flush, without gaps
	Sessions map[partition.StoreID][]byte // the result of Requests.TakeChanged after the last entry
}

// flushStep is the content of one transaction of a flush.
type flushStep struct {
	meta        Meta
	entries     map[string]*entry.Entry // the latest entry of each key
	bytes       int64                   // about how much entries and idempotency results add to the file
	sessions    map[partition.StoreID][]byte
	idempotency IdempotencyResults
	nextExpiry  entry.LoggedTime // put sets the earliest expiry in the file
}

// maxLargeItemsPerPage is how many items bbolt keeps in one page, however large they are.
const maxLargeItemsPerPage = 4

// itemOverhead is about how much memory bbolt takes for a changed item beside its key and value, in bytes.
const itemOverhead = 176

func itemCost(e *entry.Entry) int64 {
	return int64(len(e.Format) + len(e.Key) + len(e.Value) + itemOverhead)
}

// Write writes the entries of a flush that the file lacks, in synced transactions that each change
// about stepBytes of pages. It returns the earliest expiry in the file, or Never. After an error that wraps
// disk.ErrTransient, the caller may write the same flush again. After any other error, the file may have
// the failed step or not, and the caller must not write to the file again.
func (f *File) Write(b *Flush, stepBytes int64) (nextExpiry entry.LoggedTime, err error) {
	for {
		s, err := f.nextStep(b, stepBytes)
		if err != nil {
			return Never, err
		}
		if err := f.writeStep(s); err != nil {
			return Never, err
		}
		if s.meta.Applied == b.Meta.Applied {
			return s.nextExpiry, nil
		}
	}
}

// nextStep returns the step that continues at the file's position. The step has at least one
// entry, unless the flush has none.
func (f *File) nextStep(b *Flush, stepBytes int64) (*flushStep, error) {
	fileSize, err := f.Size()
	if err != nil {
		return nil, disk.MarkTransient(err)
	}
	meta := f.meta.Load()
	pageBytes := max(int64(f.pageSize), maxLargeItemsPerPage*meta.Stats.Bytes/max(1, meta.Stats.Keys))
	log := b.Entries[len(b.Entries)-int(b.Meta.Applied.Sequence-meta.Applied.Sequence):]
	s := &flushStep{meta: b.Meta, entries: make(map[string]*entry.Entry, min(int64(len(log)), stepBytes/pageBytes)), sessions: b.Sessions}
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
	s.bytes += s.idempotency.Remember(e)
	for i := range e.WriteCount() {
		w := e.Write(i)
		if old := s.entries[string(w.Key)]; old != nil {
			s.bytes -= itemCost(old)
		}
		s.entries[w.KeyString()] = w
		s.bytes += itemCost(w)
	}
}

// endAfter sets the meta record and the sessions of a step that is not the last one. The flush
// has both only as of its last entry, so endAfter applies the step's entries to those of the file.
func (s *flushStep) endAfter(f *File, entries []*entry.Entry) (err error) {
	before := f.meta.Load()
	dedup := NewRequests()
	if before.Applied.Sequence > 0 { // a new file has no buckets
		if dedup, err = f.Requests(); err != nil {
			return err
		}
	}
	m := &s.meta
	m.LoggedTime = before.LoggedTime
	m.Hash = before.Hash
	for _, e := range entries {
		m.Applied = e.Position
		m.LoggedTime = max(m.LoggedTime, e.LoggedAt)
		m.Hash = NextHash(m.Hash, e)
		dedup.Record(e)
	}
	s.sessions = dedup.TakeChanged()
	return nil
}

// bbolt reads the pages that are not in the page cache one after the other, and each read blocks one of the Go
// scheduler's processors. So a step that changes a key for each readWholePerKey bytes of the file prefetches the
// whole file. The WAL's fsyncs would wait too long behind more than maxReadWhole bytes.
const (
	readWholePerKey = 32 << 10
	maxReadWhole    = 32 << 20
)

// put writes everything in the step, and the meta record.
func (s *flushStep) put(w *bucketWriter) (err error) {
	data, err := w.ensureBucket(dataKind)
	if err != nil {
		return err
	}
	sorted := slices.AppendSeq(make([]*entry.Entry, 0, len(s.entries)), maps.Values(s.entries))
	slices.SortFunc(sorted, func(a, b *entry.Entry) int { return bytes.Compare(a.Key, b.Key) })
	if isMostlyAppended(data, sorted) {
		data.FillPercent = sortedFillPercent
	} else if size := w.tx.Size(); size <= min(maxReadWhole, int64(len(sorted))*readWholePerKey) {
		_ = willNeed(w.tx, 0, size) // the request is only a hint
	}
	for _, e := range sorted {
		if err := putEntry(w, e); err != nil {
			return err
		}
	}
	if err := putSessions(w, s.sessions); err != nil {
		return err
	}
	if err := putIdempotency(w, s.idempotency, s.meta.LoggedTime); err != nil {
		return err
	}
	if s.nextExpiry, err = nextExpiry(w.tx); err != nil {
		return err
	}
	s.meta.sums = w.sums
	s.meta.Stats = w.stats
	return putMeta(w.tx, &s.meta)
}

// isMostlyAppended reports whether at least half of the keys follow the bucket's last key. bbolt leaves a new
// page half empty, and the pages of such keys would stay so: the file would be 1.8 times as large.
func isMostlyAppended(b *bbolt.Bucket, sorted []*entry.Entry) bool {
	if len(sorted) == 0 {
		return false
	}
	following, _ := b.Cursor().Seek(sorted[len(sorted)/2].Key)
	return following == nil
}

// writeStep writes a step in one synced transaction. After an error that wraps disk.ErrTransient, the
// file is unchanged. After any other error, the file may have the step or not.
func (f *File) writeStep(step *flushStep) error {
	f.limitGrowth()
	var a *announcedFlush
	var txID int
	before := f.meta.Load()
	compactionChanges := f.compactionChanges.Load()
	w := &bucketWriter{sums: before.sums, stats: before.Stats, recordChanges: compactionChanges != nil || f.scrubScan.Load() != nil}
	err := f.update(func(tx *bbolt.Tx) error {
		w.tx = tx
		if err := step.put(w); err != nil {
			return err
		}
		txID = tx.ID()
		if s := f.scrubScan.Load(); s != nil && w.recordChanges {
			a = s.announce(txID, w.changes)
		}
		return nil
	})
	if err != nil {
		if a != nil {
			a.cancel()
		}
		return err
	}
	meta := step.meta // a copy, so that the file does not keep the step's entries
	f.meta.Store(&meta)
	f.committedTx.Store(int64(txID))
	f.metaPagesValid.Store(true) // one meta page was valid before, and the commit has written the other
	if a != nil {
		a.markCommitted()
	}
	if compactionChanges != nil {
		compactionChanges.add(w.changes)
	}
	return nil
}

func putEntry(w *bucketWriter, e *entry.Entry) error {
	old := w.get(dataKind, e.Key)
	if err := unindexExpiry(w, e.Key, old); err != nil {
		return err
	}
	if e.Kind == entry.Delete {
		return w.delete(dataKind, e.Key, old)
	}
	version := e.Version()
	stored := appendValue(make([]byte, 0, storedSize(version, e.Value)), e.Key, version, e.Value)
	if err := w.put(dataKind, e.Key, old, stored); err != nil {
		return err
	}
	return indexExpiry(w, e.Key, e.Expires)
}

// putSessions writes encoded sessions, by origin.
func putSessions(w *bucketWriter, sessions map[partition.StoreID][]byte) error {
	if _, err := w.ensureBucket(dedupKind); err != nil {
		return err
	}
	for origin, s := range sessions {
		key := binary.BigEndian.AppendUint64(nil, uint64(origin))
		if err := w.put(dedupKind, key, w.get(dedupKind, key), s); err != nil {
			return err
		}
	}
	return nil
}

// classifyCommitError marks a commit that failed before its sync, for lack of a resource, with
// disk.ErrTransient. The file is unchanged then, and the commit can be retried.
//
// After a failed sync the commit must not be retried: the system may have dropped the data, and the next
// sync would succeed all the same. bbolt returns a failed sync as a bare errno, a failed write as
// a PathError, and a failed file growth only as text, which this function must therefore match.
func classifyCommitError(err error) error {
	var write *fs.PathError
	switch {
	case err == nil:
	case errors.Is(err, bboltErrors.ErrMaxSizeReached):
		return fmt.Errorf("%w: the file needs a larger memory map, and gets it when its open snapshots have ended", disk.ErrTransient)
	case errors.As(err, &write) && write.Op == "write" && disk.IsExhausted(err):
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	case strings.HasPrefix(err.Error(), "file resize error"):
		for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
			if strings.HasSuffix(err.Error(), full.Error()) {
				return fmt.Errorf("%w: grow file: %w", disk.ErrTransient, full)
			}
		}
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	return err
}

// NextHash extends a partition's rolling hash by an entry.
func NextHash(hash uint64, e *entry.Entry) uint64 {
	var b [136]byte
	binary.LittleEndian.PutUint64(b[0:], hash)
	binary.LittleEndian.PutUint64(b[8:], e.Sequence)
	binary.LittleEndian.PutUint64(b[16:], uint64(e.Epoch))
	binary.LittleEndian.PutUint64(b[24:], uint64(e.Request.Origin))
	binary.LittleEndian.PutUint64(b[32:], e.Request.Incarnation)
	binary.LittleEndian.PutUint64(b[40:], e.Request.Counter)
	binary.LittleEndian.PutUint64(b[48:], e.LowestOpen)
	binary.LittleEndian.PutUint64(b[56:], xxhash.Sum64(e.Key))
	binary.LittleEndian.PutUint64(b[64:], xxhash.Sum64(e.Value))
	b[72] = byte(e.Kind)
	b[76] = byte(e.ClusterVersion)
	binary.LittleEndian.PutUint64(b[120:], uint64(e.Request.IncarnationID))
	if e.Existed {
		b[73] = 1
	}
	if e.Refreshed {
		b[75] = 1
	}
	if e.Format != "" {
		binary.LittleEndian.PutUint64(b[128:], xxhash.Sum64String(string(e.Format)))
	}
	binary.LittleEndian.PutUint64(b[80:], uint64(e.LoggedAt))
	binary.LittleEndian.PutUint64(b[88:], uint64(e.Expires))
	if i := e.Idempotency; i != nil {
		b[74] = 1
		copy(b[96:], i.ID[:])
		binary.LittleEndian.PutUint64(b[112:], binary.LittleEndian.Uint64(i.Fingerprint[:]))
	}
	if e.ClusterVersion.IsTrial() {
		return ^xxhash.Sum64(b[:])
	}
	return xxhash.Sum64(b[:])
}
