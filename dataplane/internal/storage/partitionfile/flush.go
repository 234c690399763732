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
	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// A bbolt transaction keeps each changed page in memory and writes it to a free page. Because a flush of random keys
// changes most pages, a single transaction would double the file. A flush therefore writes its keys in order, in
// steps of one transaction each that reuse each other's pages. The position advances only with the last step. Until
// then the meta record marks the flush as unfinished, and the engine's immutable memtable hides the changed keys.

// Flush is the content of a flush.
type Flush struct {
	Meta     Meta                         // the meta record as of the last entry
	Entries  []*entry.Entry               // all entries since the last flush, without gaps
	Sessions map[partition.StoreID][]byte // the result of Requests.TakeChanged after the last entry
	IsUrgent bool                         // the flush saves time instead of disk space
	Memory   *PageMemory                  // each step reserves its pages here
	// BeforeSplit, if set, is called before the first of several steps commits. It must make Entries durable,
	// or fail, because a file with an unfinished flush is useless without them.
	BeforeSplit func() error
}

const (
	// A step ends when it has changed one of stepsPerFile parts of the file's pages, and at least minStepPages.
	stepsPerFile = 24
	minStepPages = 96
	// maxLargeItemsPerPage is how many items bbolt keeps in one page, however large they are.
	maxLargeItemsPerPage = 4
)

// flushPlan holds what a flush has yet to write. The expiry index is written first, because only the old values reveal
// which of its items to remove, and a retry computes the plan again. Writing a change twice is harmless.
type flushPlan struct {
	*Flush
	index      []indexChange    // in key order
	writes     []*entry.Entry   // the latest write of each key, in key order
	isAppended [numBuckets]bool // most new keys of the bucket follow its last key
	pageBytes  int64            // about the size of a page with values
	stepBytes  int64
	stepPages  int64

	reserved reservation // the memory of the running step
	current  Meta        // the meta record of the latest step
}

// Write writes a flush in synced transactions, each of which takes up to stepBytes of memory beyond its first change.
// It returns the earliest expiry in the file, or Never.
//
// After an error that wraps disk.ErrTransient, the caller may retry the same flush. After any other error, the file
// may or may not contain the failed step, and the caller must not write to it again.
func (f *File) Write(b *Flush, stepBytes int64) (nextExpiry entry.LoggedTime, err error) {
	p := &flushPlan{Flush: b, writes: latestWrites(b.Entries), stepBytes: stepBytes, current: f.Meta()}
	if p.current.IsUnfinished() && p.current.Unfinished.End != b.Meta.Applied {
		return Never, fmt.Errorf("%s: the flush up to %v must be finished first", f.path, p.current.Unfinished.End)
	}

	p.pageBytes = max(int64(f.pageSize), largePageBytes(p.current.Stats))
	if err := f.view(ForFlush, p.prepare); err != nil {
		return Never, err
	}

	readerWait := maxReaderWait
	for {
		if err := f.writeStep(p); err != nil {
			return Never, err
		}
		if !p.current.IsUnfinished() {
			f.dropForgottenFilters(p.current.LoggedTime)
			return f.NextExpiry(ForFlush)
		}
		if !b.IsUrgent && !f.HasSnapshots() { // a snapshot reads for minutes
			readerWait = f.readers.awaitEarlier(int(f.committedTx.Load()), readerWait)
		}
	}
}

// largePageBytes returns about the size of a page in a file of large values.
func largePageBytes(s DataStats) int64 { return maxLargeItemsPerPage * s.Bytes / max(1, s.Keys) }

// latestWrites returns the last write of each key, in key order.
func latestWrites(entries []*entry.Entry) []*entry.Entry {
	latest := make(map[string]*entry.Entry, len(entries))
	for _, e := range entries {
		for i := range e.WriteCount() {
			latest[e.Write(i).KeyString()] = e.Write(i)
		}
	}
	sorted := slices.AppendSeq(make([]*entry.Entry, 0, len(latest)), maps.Values(latest))
	slices.SortFunc(sorted, func(a, b *entry.Entry) int { return bytes.Compare(a.Key, b.Key) })
	return sorted
}

// A flush that changes a key for each readWholePerKey bytes of the file prefetches the whole file, which takes fewer
// I/Os than its pages one by one. The WAL's fsyncs would wait too long behind more than maxReadWhole bytes.
const (
	readWholePerKey = 32 << 10
	maxReadWhole    = 32 << 20
)

// prepare completes the plan from the file's state.
func (p *flushPlan) prepare(tx *mappedTx) (err error) {
	if len(p.writes) == 0 {
		return nil
	}

	p.stepPages = max(minStepPages, tx.bolt.Size()/p.pageBytes/stepsPerFile)
	p.isAppended[dataKind] = followsLastKey(tx, dataKind, p.writes[len(p.writes)/2].Key)
	if !p.isAppended[dataKind] && tx.bolt.Size() <= min(maxReadWhole, int64(len(p.writes))*readWholePerKey) {
		tx.file.cache.prefetch(0, len(tx.data))
	}

	if p.index, err = indexChanges(tx, p.writes); err != nil {
		return err
	}
	if len(p.index) > 0 { // up to half of the changes remove the items of overwritten values
		p.isAppended[expiryKind] = followsLastKey(tx, expiryKind, p.index[len(p.index)*3/4].key)
	}
	return nil
}

// followsLastKey reports whether a key is higher than all keys of a bucket. bbolt leaves a new
// page half empty, and the pages of such keys would stay so: the file would be 1.8 times as large.
func followsLastKey(tx *mappedTx, kind bucketKind, key []byte) bool {
	c := tx.cursor(bucketNames[kind])
	if c == nil {
		return true
	}
	following, _ := c.Seek(key)
	return following == nil
}

// put writes the next step, and its meta record.
func (p *flushPlan) put(w *bucketWriter) error {
	kinds := []bucketKind{dataKind, dedupKind}
	if len(p.index) > 0 {
		kinds = append(kinds, expiryKind)
	}
	for _, kind := range kinds {
		b, err := w.ensureBucket(kind)
		if err != nil {
			return err
		}
		if p.isAppended[kind] {
			b.FillPercent = sortedFillPercent
		}
	}

	if err := p.putChanges(w); err != nil {
		return err
	}
	end := p.finish
	if len(p.writes) > 0 {
		end = p.split
	}
	if err := end(w); err != nil {
		return err
	}
	if err := w.merges.check(); err != nil {
		return err
	}

	p.reserved.grow(w.footprint.bytes) // the last step has added results and locks
	p.current.sums = w.sums
	p.current.Stats = w.stats
	return putMeta(w.tx, &p.current)
}

// putChanges writes changes until the step is full. The first change may need any amount of memory, and the others
// share stepBytes, so that the small changes of one large leaf need only one step.
func (p *flushPlan) putChanges(w *bucketWriter) (err error) {
	var ahead lookahead
	var limit int64
	for isFirst := true; len(p.writes) > 0 && err == nil; isFirst = false {
		stats := w.tx.bolt.Stats()
		if !isFirst && stats.GetNodeCount() >= p.stepPages && !p.IsUrgent {
			return nil
		}

		ahead.advance(w.tx, len(p.index)+len(p.writes), func(i int) { p.oldValue(w, i) })
		before := w.footprint.bytes
		old := p.oldValue(w, 0)
		needed := w.footprint.bytes + itemMemory(p.nextSize())
		if isFirst {
			limit = needed + p.stepBytes
			p.reserved.grow(limit)
		} else if needed > limit {
			w.footprint.bytes = before
			return nil
		}

		if len(p.index) > 0 {
			err = p.index[0].put(w, old)
			p.index = p.index[1:]
			continue
		}
		err = putEntry(w, p.writes[0], old)
		p.writes = p.writes[1:]
	}
	return err
}

// nextSize returns the size of the item that the next change puts.
func (p *flushPlan) nextSize() int {
	if len(p.index) > 0 {
		return len(p.index[0].key)
	}
	e := p.writes[0]
	return len(e.Key) + storedSize(e.Version(), e.Value)
}

// oldValue returns the item that one of the remaining changes replaces, or nil. No two changes have the same key.
func (p *flushPlan) oldValue(w *bucketWriter, i int) []byte {
	if i < len(p.index) && p.index[i].isRemoval {
		return w.loadForDelete(expiryKind, p.index[i].key)
	}
	if i < len(p.index) {
		return w.load(expiryKind, p.index[i].key)
	}
	e := p.writes[i-len(p.index)]
	if e.Kind == entry.Delete {
		return w.loadForDelete(dataKind, e.Key)
	}
	return w.load(dataKind, e.Key)
}

// split ends a step that is not the last one.
func (p *flushPlan) split(*bucketWriter) error {
	before := p.current
	if before.IsUnfinished() {
		return nil
	}

	p.current = p.Meta
	p.current.Applied = before.Applied
	p.current.LoggedTime = before.LoggedTime
	p.current.Hash = before.Hash
	p.current.Unfinished = UnfinishedFlush{End: p.Meta.Applied, StatsBefore: before.Stats}

	if p.BeforeSplit == nil {
		return nil
	}
	return p.BeforeSplit()
}

// finish ends the last step. It writes the results of requests, the locks and the commit records, which
// therefore always match the file's position.
func (p *flushPlan) finish(w *bucketWriter) error {
	p.current = p.Meta
	if err := putSessions(w, p.Sessions); err != nil {
		return err
	}
	if err := putIdempotency(w, p.Flush); err != nil {
		return err
	}
	return putTwoPhase(w, p.Entries)
}

// writeStep writes a step in one synced transaction. After an error that wraps disk.ErrTransient, the
// file is unchanged. After any other error, the file may or may not contain the step.
func (f *File) writeStep(p *flushPlan) error {
	p.reserved.memory = p.Memory
	defer p.reserved.release()
	f.limitGrowth()

	var announced *announcedFlush
	var txID int
	before := f.meta.Load()
	compactionChanges := f.compactionChanges.Load()
	w := &bucketWriter{
		sums:          before.sums,
		stats:         before.Stats,
		recordChanges: compactionChanges != nil || f.scrubScan.Load() != nil,
	}
	err := f.update(func(tx *mappedTx) error {
		w.tx = tx
		if err := p.put(w); err != nil {
			return err
		}
		txID = tx.bolt.ID()
		if s := f.scrubScan.Load(); s != nil && w.recordChanges {
			announced = s.announce(txID, w.changes)
		}
		return nil
	})

	if err != nil {
		if announced != nil {
			announced.cancel()
		}
		return err
	}

	stats := w.tx.bolt.Stats()
	f.flushedBytes.Add(stats.GetPageAlloc() + int64(f.pageSize)) // bbolt does not count its meta page
	meta := p.current                                            // a copy, because the next step changes the plan
	f.meta.Store(&meta)
	f.committedTx.Store(int64(txID))
	f.metaPagesValid.Store(true) // one meta page was valid before, and the commit has written the other

	if announced != nil {
		announced.markCommitted()
		announced.scan.sweep.forgetFreePages(f)
	}
	if compactionChanges != nil {
		compactionChanges.add(w.changes)
	}
	return nil
}

func putEntry(w *bucketWriter, e *entry.Entry, old []byte) error {
	if e.Kind == entry.Delete {
		return w.delete(dataKind, e.Key, old)
	}
	version := e.Version()
	stored := appendValue(make([]byte, 0, storedSize(version, e.Value)), e.Key, version, e.Value)
	if bytes.Equal(old, stored) {
		return nil // an earlier attempt has written the value
	}
	return w.put(dataKind, e.Key, old, stored)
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
		return fmt.Errorf("%w: the file needs a larger memory map, which must wait until its open snapshots end",
			disk.ErrTransient)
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

// NextHash extends a partition's rolling hash by an entry. Replicas compare their hashes, so the layout of the hashed
// bytes must never change.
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
