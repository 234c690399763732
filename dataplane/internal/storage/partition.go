package storage

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/retained"
	"github.com/holdfast-io/holdfast/partition"
)

// Partition is the applied state of one replica: its memtables, layered over the partition's file.
// It implements replica.State. One goroutine calls Apply and Expired; all other methods are safe
// for concurrent use.
type Partition struct {
	quarantineCopy quarantineCopy // the progress of Engine.Preserve

	id               partition.ID
	generation       uint64        // distinguishes this replica from earlier ones of the partition in this directory
	totalBytes       *atomic.Int64 // size of all memtables of the engine
	filterMemory     *partitionfile.FilterMemory
	onCorruption     func(partition.ID, error)
	history          *history.History // the newest applied entries, for watches
	retained         *retained.Log    // the flushed entries that stay on disk for a missing replica
	expiryLoads      chan<- expiryLoad
	isLoadingExpired atomic.Bool  // a request to the expiry loader is queued or running
	skips            atomic.Int64 // how often scans have skipped a deleted key since the last flush

	keptUntil atomic.Pointer[time.Time] // the end of Engine.KeepRecent, or nil

	// mu guards the fields below. A change of file requires the handle's fileMu too, so either suffices to read it.
	mu           sync.RWMutex
	mutable      memtable       // Apply puts the entries here
	immutable    memtable       // the running flush writes this memtable; it is empty between flushes
	applied      entry.Position // the last applied entry
	flushed      entry.Position // the last entry in the file
	loggedTime   entry.LoggedTime
	anchor       entry.Anchor
	loggedTimeAt time.Time                // when the partition's logged time was loggedTime
	hash         uint64                   // rolling hash of all applied entries
	requests     partitionfile.Requests   // the results of applied requests, for their retries
	unfinished   entry.Unfinished         // the locks and commit records of transactions across partitions
	databaseKeys reservedCount            // the number of keys in each Redis database
	expiring     expiringCount            // how many of those keys have a TTL
	large        largeCollections         // the largest Redis collections
	fileExpiries partitionfile.ExpiryScan // how far Expired has read the file's expiry index
	fileStats    partitionfile.DataStats  // the file's statistics as of the last flush
	flushCount   uint64                   // how many flushes have ended
	postponed    *flushBatch              // a failed flush that is to be retried
	flushErr     error                    // why no flush is possible any more
	file         *partitionfile.File      // nil until the first flush
	emptyRanges  emptyRanges              // the ranges in which lists have recently found no key
	retired      bool                     // the replica was dropped or replaced, and totalBytes excludes it
}

// sharedResources are what an engine provides to all of its partitions. The fields do not change after Open.
type sharedResources struct {
	history      *history.Log
	retained     *retained.Store
	filterMemory *partitionfile.FilterMemory
	expiryLoads  chan expiryLoad
	onCorruption func(partition.ID, error)
	onDiskWait   func(Reader, time.Duration)
}

func newPartition(id partition.ID, generation uint64, totalBytes *atomic.Int64, shared *sharedResources) *Partition {
	return &Partition{
		id:           id,
		generation:   generation,
		totalBytes:   totalBytes,
		filterMemory: shared.filterMemory,
		onCorruption: shared.onCorruption,
		history:      shared.history.Begin(0),
		retained:     shared.retained.NewLog(id, generation),
		expiryLoads:  shared.expiryLoads,
		mutable:      memtable{entries: map[string]*entry.Entry{}},
		requests:     partitionfile.NewRequests(),
	}
}

// lookupMemory returns the latest entry of a key in the memtables. If there is none, lookupMemory returns
// the file to look in, which may be nil.
func (p *Partition) lookupMemory(key []byte) (*entry.Entry, *partitionfile.File) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if e := p.mutable.entries[string(key)]; e != nil {
		return e, nil
	}
	if e := p.immutable.entries[string(key)]; e != nil {
		return e, nil
	}
	return nil, p.file
}

// Lookup returns the version of a key's value, and whether the key exists.
func (p *Partition) Lookup(key []byte) (entry.Version, bool, error) {
	for {
		e, f := p.lookupMemory(key)
		if e != nil {
			return e.Version(), e.Kind == entry.Put, nil
		}
		if f == nil {
			return entry.Version{}, false, nil
		}

		version, found, err := f.Lookup(partitionfile.ForExecutor, key)
		if p.wasCompacted(f, err) {
			continue
		}
		return version, found, p.reportError("look up", err)
	}
}

// Get returns a key's value and version, and whether the key exists. The caller must not
// change the value.
func (p *Partition) Get(key []byte) ([]byte, entry.Version, bool, error) {
	value, _, version, found, err := p.GetUpTo(partitionfile.ForExecutor, key, partitionfile.AnySize)
	return value, version, found, err
}

// ValueSize implements replica.State.
func (p *Partition) ValueSize(key []byte) (int, error) {
	_, size, _, _, err := p.GetUpTo(partitionfile.ForExecutor, key, partitionfile.OnlySize)
	return size, err
}

// GetUpTo is like Get, but omits a value of more than maxSize bytes, unless maxSize is partitionfile.AnySize. It then
// returns the value's length as omittedSize, and allocates nothing. If the value fits, omittedSize is 0.
func (p *Partition) GetUpTo(
	reader Reader, key []byte, maxSize int,
) (value []byte, omittedSize int, version entry.Version, found bool, err error) {
	for {
		e, f := p.lookupMemory(key)
		if e != nil {
			value = e.Value
			version = e.Version()
			if maxSize != partitionfile.AnySize && len(value) > maxSize {
				omittedSize = len(value)
				value = nil
			}
			return value, omittedSize, version, e.Kind == entry.Put, nil
		}
		if f == nil {
			return nil, 0, entry.Version{}, false, nil
		}

		value, omittedSize, version, found, err = f.Get(reader, key, maxSize)
		if p.wasCompacted(f, err) {
			continue
		}
		return value, omittedSize, version, found, p.reportError("read", err)
	}
}

// wasCompacted reports whether an operation on f failed only because a compaction has replaced f.
// The caller retries the operation with the new file.
func (p *Partition) wasCompacted(f *partitionfile.File, err error) bool {
	wasClosed := err != nil && (partitionfile.IsClosed(err) || errors.Is(err, ErrClosed))
	if !wasClosed {
		return false
	}
	current := p.currentFile()
	return current != nil && current != f
}

// currentFile returns the partition's file, or nil if there is none or the partition is retired.
func (p *Partition) currentFile() *partitionfile.File {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.retired {
		return nil
	}
	return p.file
}

// IsCorrupt reports whether an operation has found this replica's file corrupt.
func (p *Partition) IsCorrupt() bool {
	f := p.currentFile()
	return f != nil && f.IsCorrupt()
}

// ForgetDamage implements replica.State. It is called when an operator accepts a corrupt replica, and clears the mark
// that IsCorrupt reports. If a flush has found the corruption, however, flushes stay disabled until a restart, so
// ForgetDamage reports that corruption again.
func (p *Partition) ForgetDamage() {
	if f := p.currentFile(); f != nil {
		f.ClearCorrupt()
	}
	_ = p.reportError("clear the mark", p.checkFlushable()) // corruption goes to Options.OnCorruption
}

// reportError adds the operation to an error. If the error is corruption, reportError calls
// Options.OnCorruption.
func (p *Partition) reportError(operation string, err error) error {
	if err == nil || errors.Is(err, ErrCold) {
		return err
	}

	err = fmt.Errorf("%s in %s: %w", operation, p.id, err)
	if disk.IsCorrupt(err) {
		if f := p.currentFile(); f != nil { // otherwise another replica has replaced this one
			f.NoteError(err)
			p.onCorruption(p.id, err)
		}
	}
	return err
}

// Request returns the result of an applied request. forgotten is true if the request is older than all that its
// sender still waits for, in which case its result is no longer known.
func (p *Partition) Request(id entry.RequestID) (result entry.Result, applied, forgotten bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.requests.Lookup(id)
}

// Origins implements replica.State.
func (p *Partition) Origins() []partition.StoreID {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.requests.Origins()
}

// Unfinished implements replica.State. It returns the locks and commit records of transactions across partitions.
func (p *Partition) Unfinished() []*entry.Entry {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.unfinished.Entries()
}

// Applied returns the position of the last applied entry, and the rolling hash of all applied
// entries. The hash is the same on every replica.
func (p *Partition) Applied() (at entry.Position, hash uint64) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.applied, p.hash
}

// Hash implements replica.State.
func (p *Partition) Hash() uint64 {
	_, hash := p.Applied()
	return hash
}

// Logged returns the logged time of the applied state. Logged time is the partition's own clock, which entries carry.
func (p *Partition) Logged() entry.LoggedTime {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.loggedTime
}

// Anchor returns the cluster time that the applied entries have recorded beside the logged time.
func (p *Partition) Anchor() entry.Anchor {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.anchor
}

// LoggedNow estimates the partition's current logged time, by adding the time since the last entry.
func (p *Partition) LoggedNow() entry.LoggedTime {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.loggedTimeAt.IsZero() { // the replica is new, and its clock has not started
		return p.loggedTime
	}
	return p.loggedTime + entry.LoggedTime(time.Since(p.loggedTimeAt)/time.Millisecond)
}

// SetLoggedNow corrects LoggedNow until the next entry.
func (p *Partition) SetLoggedNow(t entry.LoggedTime) {
	p.mu.Lock()
	defer p.mu.Unlock()
	elapsed := time.Duration(max(t, p.loggedTime)-p.loggedTime) * time.Millisecond
	p.loggedTimeAt = time.Now().Add(-elapsed)
}

// Apply applies committed entries, in order and without gaps. Reads see the entries when Apply returns. Apply
// panics on a gap, which is a bug of the caller that would corrupt the state.
func (p *Partition) Apply(entries []*entry.Entry) {
	p.apply(entries)
	p.history.Add(entries)
}

// History returns the newest applied entries.
func (p *Partition) History() *history.History { return p.history }

// Recent returns how the replica has reached its current state.
func (p *Partition) Recent() history.Recent {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.recentLocked()
}

func (p *Partition) recentLocked() history.Recent {
	return history.Recent{
		Applied:  p.applied.Sequence,
		LoggedAt: p.loggedTime,
		Locks:    p.unfinished.Locks(),
		Entries:  p.mutable.log,
		Replaced: p.mutable.replaced,
		History:  p.history,
	}
}

func (p *Partition) apply(entries []*entry.Entry) {
	p.mu.Lock()
	defer p.mu.Unlock()

	var grown int64
	for _, e := range entries {
		grown += p.applyEntryLocked(e)
	}

	p.loggedTimeAt = time.Now()
	if len(p.mutable.log) == 0 {
		p.mutable.since = p.loggedTimeAt
	}
	p.mutable.log = append(p.mutable.log, entries...)
	p.mutable.bytes += grown
	if !p.retired {
		p.totalBytes.Add(grown)
	}
}

// applyEntryLocked applies the next entry, and returns how many bytes it adds to the memtable. The caller holds mu.
func (p *Partition) applyEntryLocked(e *entry.Entry) (grown int64) {
	if e.Sequence != p.applied.Sequence+1 {
		panic(fmt.Sprintf("storage: %s: entry %d applied after %d", p.id, e.Sequence, p.applied.Sequence))
	}

	p.applied = e.Position
	p.loggedTime = max(p.loggedTime, e.LoggedAt)
	if anchor, ok := e.Anchor(); ok {
		p.anchor = anchor
	}
	p.hash = partitionfile.NextHash(p.hash, e)
	p.requests.Record(e)
	p.unfinished.Apply(e)
	resultBytes := p.mutable.idempotency.Remember(e)
	grown = unflushedCost(e) + resultBytes

	for i := range e.WriteCount() {
		w := e.Write(i)
		p.recordExpiring(w) // this needs the key's old entry, which put replaces
		p.mutable.put(w)
		p.large.record(w.Key, w.Format, len(w.Value))
		p.databaseKeys.record(w, e.Sequence)
	}
	return grown
}

// IdempotencyResult returns the result of an applied request with an Idempotency-Key. It returns false if there is
// no such result, or if it has expired.
func (p *Partition) IdempotencyResult(id entry.IdempotencyID) (entry.IdempotencyResult, bool, error) {
	return p.idempotencyResult(partitionfile.ForExecutor, id)
}

func (p *Partition) idempotencyResult(
	reader Reader, id entry.IdempotencyID,
) (r entry.IdempotencyResult, found bool, err error) {
	for {
		p.mu.RLock()
		r, found = p.mutable.idempotency[id]
		if !found {
			r, found = p.immutable.idempotency[id]
		}
		now := p.anchor.ResultTime(p.loggedTime)
		f := p.file
		p.mu.RUnlock()

		if !found && f != nil {
			r, found, err = f.IdempotencyResult(reader, id, p.filterMemory)
			if p.wasCompacted(f, err) {
				continue
			}
			if err != nil {
				return entry.IdempotencyResult{}, false, p.reportError("look up an idempotency key", err)
			}
		}
		hasExpired := r.LoggedAt+entry.IdempotencyRetention <= now
		return r, found && !hasExpired, nil
	}
}

// load initializes the partition from a file and its meta record. It takes no lock, because no other goroutine knows
// the partition yet.
func (p *Partition) load(f *partitionfile.File, shared *sharedResources) (err error) {
	f.ObserveWaits(shared.onDiskWait)

	m := f.Meta()
	p.applied = m.Applied
	p.flushed = m.Applied
	p.loggedTime = m.LoggedTime
	p.anchor = m.Anchor
	p.hash = m.Hash
	p.file = f
	p.fileStats = m.Stats

	if p.requests, err = f.Requests(); err != nil {
		return err
	}
	if p.unfinished, err = f.Transactions(); err != nil {
		return err
	}

	p.loggedTimeAt = time.Now()
	p.history = shared.history.Begin(m.Applied.Sequence)
	p.fileExpiries.Next, err = f.NextExpiry(partitionfile.ForMaintenance)
	return err
}

// replaceFile switches to the compacted file. It returns false if the partition is retired. The caller
// holds the handle's fileMu.
func (p *Partition) replaceFile(f *partitionfile.File) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.retired {
		return false
	}
	p.file = f
	return true
}

// retire takes the partition out of use and returns its file, if any, for the caller to close. The memtables stay
// readable for callers that still hold a reference to the partition.
func (p *Partition) retire() *partitionfile.File {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.retired {
		p.retired = true
		p.totalBytes.Add(-p.mutable.bytes - p.immutable.bytes)
	}
	return p.file
}

// readFile calls read with the partition's file, if there is one. It retries if a compaction replaces the file.
func (p *Partition) readFile(operation string, read func(*partitionfile.File) error) error {
	for {
		p.mu.RLock()
		f := p.file
		p.mu.RUnlock()
		if f == nil {
			return nil
		}
		if err := read(f); !p.wasCompacted(f, err) {
			return p.reportError(operation, err)
		}
	}
}
