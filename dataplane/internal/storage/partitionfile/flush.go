package partitionfile

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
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
	IsUrgent bool                         // the flush takes larger steps and waits for no reader, so the file may grow
	Memory   *PageMemory                  // each step reserves its pages here
	// BeforeSplit, if set, is called before the first of several steps commits. It must make Entries durable,
	// or fail, because a file with an unfinished flush is useless without them.
	BeforeSplit func() error
}

const (
	// A step ends when it has changed 1/stepsPerFile of the file's pages, but not before minStepPages pages.
	stepsPerFile = 24
	minStepPages = 96
	// maxLargeItemsPerPage is how many items bbolt keeps in one page, however large they are.
	maxLargeItemsPerPage = 4
)

// flushPlan holds what a flush has yet to write. The expiry index is written first, because only the old values reveal
// which of its items to remove, and a retry computes the plan again. Writing a change twice is harmless.
type flushPlan struct {
	*Flush

	// Each step removes the changes that it writes from the front of these lists.
	index  []indexChange  // in key order
	writes []*entry.Entry // the latest write of each key, in key order

	// These fields are set before the first step.
	isAppended [numBuckets]bool // most new keys of the bucket follow its last key
	pageBytes  int64            // about the size of a page with values
	stepBytes  int64            // the memory of a step, beyond its first change
	stepPages  int64            // how many pages a step may change, unless the flush is urgent

	reserved reservation // the memory of the running step
	stepMeta Meta        // the meta record of the latest step, whereas Flush.Meta is that of the finished flush
}

// Write writes a flush in synced transactions, each of which takes up to stepBytes of memory beyond its first change.
// It returns the earliest expiry in the file, or Never.
//
// After an error that wraps disk.ErrTransient, the caller may retry the same flush. After any other error, the file
// may or may not contain the failed step, and the caller must not write to it again.
func (f *File) Write(flush *Flush, stepBytes int64) (nextExpiry entry.LoggedTime, err error) {
	p := &flushPlan{Flush: flush, writes: latestWrites(flush.Entries), stepBytes: stepBytes, stepMeta: f.Meta()}
	if p.stepMeta.IsUnfinished() && p.stepMeta.Unfinished.End != flush.Meta.Applied {
		return Never, fmt.Errorf("%s: the flush up to %v must be finished first", f.path, p.stepMeta.Unfinished.End)
	}

	p.pageBytes = max(int64(f.pageSize), largePageBytes(p.stepMeta.Stats))
	if err := f.view(ForFlush, p.prepare); err != nil {
		return Never, err
	}

	waitBudget := maxReaderWait
	for {
		if err := f.writeStep(p); err != nil {
			return Never, err
		}
		if !p.stepMeta.IsUnfinished() {
			f.dropForgottenFilters(p.stepMeta.resultTime())
			return f.NextExpiry(ForFlush)
		}
		// The next step can reuse the freed pages once their readers have ended. A snapshot takes too long for that.
		if !flush.IsUrgent && !f.HasSnapshots() {
			waitBudget = f.readers.awaitEarlier(int(f.committedTx.Load()), waitBudget)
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

// A flush that changes at least one key per readWholePerKey bytes of the file prefetches the whole file, which takes
// fewer I/Os than reading the pages one by one. A file of more than maxReadWhole bytes is not prefetched, because the
// WAL's fsyncs would wait too long for the disk.
const (
	readWholePerKey = 32 << 10
	maxReadWhole    = 32 << 20
)

// prepare completes the plan from the file's state.
func (p *flushPlan) prepare(tx *mappedTx) (err error) {
	if len(p.writes) == 0 {
		return nil
	}

	if tx.cursor(dataBucket) != nil {
		tx.values().search(p.writes[0].Key) // the cursors of a bucketWriter do not verify the root
	}

	p.stepPages = max(minStepPages, tx.bolt.Size()/p.pageBytes/stepsPerFile)
	medianKey := p.writes[len(p.writes)/2].Key
	p.isAppended[dataKind] = followsLastKey(tx, dataKind, medianKey)
	isWorthReadingWhole := tx.bolt.Size() <= min(maxReadWhole, int64(len(p.writes))*readWholePerKey)
	if !p.isAppended[dataKind] && isWorthReadingWhole {
		tx.file.cache.prefetch(0, len(tx.data))
	}

	if p.index, err = indexChanges(tx, p.writes); err != nil {
		return err
	}
	if len(p.index) > 0 {
		// Up to half of the changes remove the items of overwritten values, so take the median of the upper half.
		upperMedianKey := p.index[len(p.index)*3/4].key
		p.isAppended[expiryKind] = followsLastKey(tx, expiryKind, upperMedianKey)
	}
	return nil
}

// followsLastKey reports whether a key is higher than all keys of a bucket. By default bbolt leaves a new page half
// empty. With ascending keys, no later key would fill the other half, and the file would be 1.8 times as large.
func followsLastKey(tx *mappedTx, kind bucketKind, key []byte) bool {
	c := tx.cursor(bucketNames[kind])
	if c == nil {
		return true
	}
	following, _ := c.Seek(key)
	return following == nil
}

// openBuckets creates the buckets that a step needs, and sets how full their new pages become.
func (p *flushPlan) openBuckets(w *bucketWriter) error {
	kinds := []bucketKind{dataKind, requestKind}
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
	return nil
}

// putStep puts the changes of the next step and its meta record into the writer's transaction.
func (p *flushPlan) putStep(w *bucketWriter) error {
	if err := p.openBuckets(w); err != nil {
		return err
	}
	if err := p.putChanges(w); err != nil {
		return err
	}
	if err := p.endStep(w); err != nil {
		return err
	}
	if err := w.merges.check(); err != nil {
		return err
	}

	p.reserved.grow(w.footprint.bytes) // the last step has added results and locks
	p.stepMeta.sums = w.sums
	p.stepMeta.Stats = w.stats
	return putMeta(w.tx, &p.stepMeta)
}

// hasChangesLeft reports whether any change is still to be written. It need not check the index, which precedes the
// values.
func (p *flushPlan) hasChangesLeft() bool { return len(p.writes) > 0 }

// putChanges writes changes until the step is full. The first change may need any amount of memory, and the others
// share stepBytes, so that the small changes of one large leaf need only one step.
func (p *flushPlan) putChanges(w *bucketWriter) error {
	if !p.hasChangesLeft() {
		return nil
	}

	var ahead lookahead
	p.prefetchChanges(w, &ahead)
	old, needed := p.loadNext(w)
	memoryLimit := needed + p.stepBytes
	p.reserved.grow(memoryLimit)
	if err := p.putNext(w, old); err != nil {
		return err
	}

	for p.hasChangesLeft() && !p.hasReachedPageLimit(w) {
		p.prefetchChanges(w, &ahead)
		before := w.footprint.bytes
		old, needed = p.loadNext(w)
		if needed > memoryLimit {
			w.footprint.bytes = before // the pages that were just loaded belong to the next step
			return nil
		}
		if err := p.putNext(w, old); err != nil {
			return err
		}
	}
	return nil
}

// hasReachedPageLimit reports whether the step has changed as many pages as it may.
func (p *flushPlan) hasReachedPageLimit(w *bucketWriter) bool {
	stats := w.tx.bolt.Stats()
	return !p.IsUrgent && stats.GetNodeCount() >= p.stepPages
}

// prefetchChanges lets the disk read the pages of the upcoming changes in parallel.
func (p *flushPlan) prefetchChanges(w *bucketWriter, ahead *lookahead) {
	ahead.advance(w.tx, len(p.index)+len(p.writes), func(i int) { p.loadOld(w, i) })
}

// loadNext loads the pages of the next change, and adds them to the footprint. It returns the item that the change
// replaces, and the memory that the step needs if it includes the change.
func (p *flushPlan) loadNext(w *bucketWriter) (old []byte, needed int64) {
	old = p.loadOld(w, 0)
	return old, w.footprint.bytes + itemMemory(p.nextSize())
}

// putNext removes the next change from the plan and writes it. old is the item that it replaces, or nil.
func (p *flushPlan) putNext(w *bucketWriter, old []byte) error {
	if len(p.index) > 0 {
		change := p.index[0]
		p.index = p.index[1:]
		return change.put(w, old)
	}
	e := p.writes[0]
	p.writes = p.writes[1:]
	return putEntry(w, e, old)
}

// nextSize returns the size of the item that the next change puts.
func (p *flushPlan) nextSize() int {
	if len(p.index) > 0 {
		return len(p.index[0].key)
	}
	e := p.writes[0]
	return len(e.Key) + storedSize(e.Version(), e.Value)
}

// loadOld loads the pages of the i-th remaining change, and returns the item that the change replaces, or nil. No two
// changes have the same key.
func (p *flushPlan) loadOld(w *bucketWriter, i int) []byte {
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

// endStep sets the meta record of the step, which depends on whether further steps follow.
func (p *flushPlan) endStep(w *bucketWriter) error {
	if p.hasChangesLeft() {
		return p.markUnfinished()
	}
	return p.endLastStep(w)
}

// markUnfinished ends a step that is not the last one. The meta record keeps the position of the previous flush. The
// first such step also calls BeforeSplit.
func (p *flushPlan) markUnfinished() error {
	before := p.stepMeta
	if before.IsUnfinished() {
		return nil // an earlier step has already marked the flush
	}

	p.stepMeta = p.Meta
	p.stepMeta.Applied = before.Applied
	p.stepMeta.LoggedTime = before.LoggedTime
	p.stepMeta.Anchor = before.Anchor
	p.stepMeta.Hash = before.Hash
	p.stepMeta.Unfinished = UnfinishedFlush{End: p.Meta.Applied, StatsBefore: before.Stats}

	if p.BeforeSplit == nil {
		return nil
	}
	return p.BeforeSplit()
}

// endLastStep advances the file's position. It also writes the results of requests, the locks and the commit records,
// which therefore always match that position.
func (p *flushPlan) endLastStep(w *bucketWriter) error {
	p.stepMeta = p.Meta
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

	var announced *announcedFlush // nil unless a scrub is running
	var txID int
	before := f.meta.Load()
	compactionChanges := f.compactionChanges.Load()
	w := &bucketWriter{
		sums:           before.sums,
		stats:          before.Stats,
		recordsChanges: compactionChanges != nil || f.scrubScan.Load() != nil,
	}
	err := f.update(func(tx *mappedTx) error {
		w.tx = tx
		if err := p.putStep(w); err != nil {
			return err
		}
		txID = tx.bolt.ID()
		// A scrub must learn of the changes before the commit makes them visible: see scrubScan.
		if s := f.scrubScan.Load(); s != nil && w.recordsChanges {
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

	f.publishCommit(w.tx, txID, p.stepMeta)
	if announced != nil {
		announced.markCommitted()
		announced.scan.sweep.forgetFreePages(f)
	}
	if compactionChanges != nil {
		compactionChanges.add(w.changes)
	}
	return nil
}

// publishCommit updates the file's state in memory after tx has committed with the given meta record.
func (f *File) publishCommit(tx *mappedTx, txID int, meta Meta) {
	stats := tx.bolt.Stats()
	f.flushedBytes.Add(stats.GetPageAlloc() + int64(f.pageSize)) // bbolt does not count its meta page
	f.meta.Store(&meta)
	f.committedTx.Store(int64(txID))
	f.metaPagesValid.Store(true) // one meta page was valid before, and the commit has written the other
	f.rememberRoots()
}

// putEntry applies a Put or a Delete to the data bucket. old is the key's current stored value, or nil.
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
