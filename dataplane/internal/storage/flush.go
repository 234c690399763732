package storage

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// flushBatch is a running flush.
type flushBatch struct {
	partitionfile.Flush
	previous   entry.Position          // the last entry of the flush before
	keys       int                     // how many keys the entries change
	retry      bool                    // an earlier attempt has failed
	nextExpiry entry.LoggedTime        // the earliest expiry in the file after the flush
	stats      partitionfile.DataStats // the size of the file's data after the flush
}

// flush writes a partition's memtable to its file, in synced transactions. force creates the
// file even if nothing was applied. After an error that wraps disk.ErrTransient the same flush must be
// retried. Corruption and ErrNoReplica concern this replica only. After any other error the engine
// is closed or has failed.
func (e *Engine) flush(id partition.ID, force bool) error {
	h, p, err := e.lookup(id)
	if err != nil {
		return err
	}
	h.fileMu.Lock()
	defer h.fileMu.Unlock()

	for {
		b, ok := p.beginFlush(force)
		if !ok {
			return p.checkFlushable()
		}
		retry := b.retry
		if err := e.writeFlush(h, p, &b); err != nil {
			return e.flushFailed(p, &b, err)
		}

		// A retried flush lacks the entries that were applied since its first attempt, so a forced flush runs again.
		if !retry || !force {
			return nil
		}
	}
}

// writeFlush writes the content of a flush. The caller holds the handle's fileMu.
func (e *Engine) writeFlush(h *partitionHandle, p *Partition, b *flushBatch) (err error) {
	start := time.Now()

	// A learner may apply entries before they reach its WAL, so their cluster version may not be stored yet.
	if err := e.storeQueuedClusterVersion(); err != nil {
		return err
	}

	f := p.file // fileMu guards changes of p.file
	created := f == nil
	if created {
		if f, err = e.createFile(h, p.id); err != nil {
			return err
		}
		f.ObserveWaits(e.options.onDiskWait)
	}

	// Once the file contains the entries, a restart no longer recovers them from the WAL.
	p.retained.Append(entry.Run{Previous: b.previous, Entries: b.Entries})

	meta, _ := e.manifest.get(p.id)
	b.Meta.ClusterVersion = e.ClusterVersion()
	b.Meta.Store = e.identity.get().StoreID
	b.Meta.Lineage = meta.lineage
	b.Meta.WALEnd = e.wal.LastIndex()
	b.Memory = e.pacer.Memory
	b.IsUrgent = e.SlowsWrites()
	b.BeforeSplit = func() error { return e.awaitLogged(p.id, b.Meta.Applied) }

	p.settleExpiringCount()
	before := f.FlushedBytes()
	b.nextExpiry, err = f.Write(&b.Flush, e.options.flushStepBytes)
	e.metrics.flushedBytes.Add(float64(f.FlushedBytes() - before))
	if err == nil && created {
		err = e.syncPartitions()
	}
	if err != nil {
		if created {
			err = disk.MarkTransient(disk.JoinClose(err, f)) // the retry creates another file
		}
		return err
	}

	h.fileGeneration = p.generation
	b.stats = f.Meta().Stats
	if retired := p.finishFlush(f, b); retired && created {
		return f.Close()
	}
	e.metrics.flushDone(b.keys, time.Since(start))

	done := flushDone{id: p.id, generation: p.generation, sequence: b.Meta.Applied.Sequence}
	e.writer.append(appendRequest{
		internal: &record{kind: flushedRecord, partition: p.id, generation: p.generation, applied: b.Meta.Applied},
		done:     func() { e.notifyFlushDone(done) },
	})
	return nil
}

// errNotLogged postpones a flush. The WAL waits for disk space, or a learner has applied entries before appending them.
var errNotLogged = fmt.Errorf("%w: the WAL may lack entries of the flush", disk.ErrTransient)

// awaitLogged waits until the WAL has synced a partition's entries up to a position. Recovery needs them for an
// unfinished flush.
func (e *Engine) awaitLogged(id partition.ID, last entry.Position) error {
	for range 2 { // the entry may be in the writer's queue at first
		found, _ := e.retention.entriesFrom(id, last.Sequence, 1)
		if err := e.writer.barrierUnlessBlocked(id); err != nil { // retention learns of an entry before its sync
			return err
		}
		if len(found) > 0 && found[0].Position == last {
			return nil
		}
	}
	return errNotLogged
}

// resumeFlush restores the flush that a crash left unfinished, if there is one. It applies the flush's entries, which
// are known to be committed, and returns the rest of the log. This leaves the partition in the same state as a failed
// flush does. ok is false if the log lacks an entry of the flush.
func (p *Partition) resumeFlush(log []*entry.Entry) (rest []*entry.Entry, ok bool) {
	if p.file == nil {
		return log, true
	}
	m := p.file.Meta()
	if !m.IsUnfinished() {
		return log, true
	}

	n := m.Unfinished.End.Sequence - m.Applied.Sequence
	if n > uint64(len(log)) || log[n-1].Position != m.Unfinished.End {
		return log, false
	}

	p.fileStats = m.Unfinished.StatsBefore
	p.Apply(log[:n])
	b, _ := p.beginFlush(false)
	p.postponeFlush(&b)
	return slices.Clone(log[n:]), true
}

// flushFailed handles an error of writeFlush and returns the error of the flush.
func (e *Engine) flushFailed(p *Partition, b *flushBatch, err error) error {
	switch retired := p.checkFlushable(); {
	case retired != nil: // the replica was dropped or replaced, and its file closed
		return retired
	case errors.Is(err, ErrClosed):
		return err
	case disk.IsCorrupt(err):
		err = p.reportError("flush", err)
		p.disableFlush(err)
		return err
	}

	err = fmt.Errorf("flush %s: %w", p.id, err)
	if errors.Is(err, disk.ErrTransient) {
		if disk.IsFull(err) {
			e.noteDiskFull()
		}
		p.postponeFlush(b)
		return err
	}

	p.disableFlush(err)
	e.fail(err)
	return err
}

// notifyFlushDone tells the flusher that the flushed record is synced. It runs on the WAL
// writer's goroutine and must not block.
func (e *Engine) notifyFlushDone(n flushDone) {
	f := e.flusher
	f.mu.Lock()
	f.flushesDone = append(f.flushesDone, n)
	f.mu.Unlock()
	select {
	case f.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// createFile creates the partition's file and removes the file of an earlier generation. The caller
// holds the handle's fileMu.
func (e *Engine) createFile(h *partitionHandle, id partition.ID) (*partitionfile.File, error) {
	// The record that replaced the earlier replica must be synced before that replica's file is
	// removed.
	if err := e.writer.barrierUnlessBlocked(id); err != nil {
		return nil, err
	}

	e.quarantineDiscarded(h, id)
	path := partitionPath(e.partitionsDir(), id)
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	h.fileGeneration = noFile
	return partitionfile.Create(path, e.mapSize())
}

// beginFlush makes the mutable memtable immutable and returns what the flush must write. After a
// failed flush beginFlush returns the same content again; the memtable has stayed immutable and readable.
// ok is false if there is nothing to flush, or if a flush has found the file corrupt. force makes
// a flush create the partition's file even if nothing was applied.
func (p *Partition) beginFlush(force bool) (b flushBatch, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.flushErr != nil {
		return flushBatch{}, false
	}
	if p.postponed != nil && !p.retired {
		b := *p.postponed
		p.postponed = nil
		return b, true
	}

	hasWork := p.applied != p.flushed || (force && p.file == nil)
	if p.retired || p.immutable.entries != nil || !hasWork {
		return flushBatch{}, false
	}

	p.immutable = p.mutable
	p.mutable = memtable{entries: map[string]*entry.Entry{}}
	return flushBatch{previous: p.flushed, keys: len(p.immutable.entries), Flush: partitionfile.Flush{
		Meta: partitionfile.Meta{
			Partition:  p.id,
			Generation: p.generation,
			Applied:    p.applied,
			LoggedTime: p.loggedTime,
			Hash:       p.hash,
		},
		Entries:  p.immutable.log,
		Sessions: p.requests.TakeChanged(),
	}}, true
}

// finishFlush ends a flush whose content is durable in f. It reports whether the partition was
// retired in the meantime, in which case the caller must close f if the flush created it.
func (p *Partition) finishFlush(f *partitionfile.File, b *flushBatch) (retired bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.file = f
	p.flushed = b.Meta.Applied
	p.fileStats = b.stats
	p.fileExpiries = partitionfile.ExpiryScan{Next: b.nextExpiry}
	p.flushCount++
	p.skips.Store(0)
	if !p.retired {
		p.total.Add(-p.immutable.bytes)
	}
	p.immutable = memtable{}
	return p.retired
}

// postponeFlush ends a failed flush that is to be retried.
func (p *Partition) postponeFlush(b *flushBatch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b.retry = true
	p.postponed = b
}

// disableFlush makes all later flushes fail with err. The memtables stay readable until another
// replica replaces this one.
func (p *Partition) disableFlush(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flushErr = err
}

// checkFlushable returns why no flush is possible any more, or nil.
func (p *Partition) checkFlushable() error {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.retired {
		return fmt.Errorf("%s: %w", p.id, ErrNoReplica)
	}
	return p.flushErr
}

func (p *Partition) isFlushing() bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.immutable.entries != nil && p.flushErr == nil
}

// unflushedSize returns the memory that a flush would free. unflushed is false if there is
// nothing to flush, or if a flush is running or has found the file corrupt.
func (p *Partition) unflushedSize() (bytes int64, unflushed bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.postponed != nil {
		return p.immutable.bytes, true
	}
	return p.mutable.bytes, p.applied != p.flushed && p.immutable.entries == nil
}

// load initializes the partition from a file and its meta record.
func (p *Partition) load(f *partitionfile.File, o *Options) (err error) {
	f.ObserveWaits(o.onDiskWait)

	m := f.Meta()
	p.applied = m.Applied
	p.flushed = m.Applied
	p.loggedTime = m.LoggedTime
	p.hash = m.Hash
	p.file = f
	p.fileStats = m.Stats

	if p.requests, err = f.Requests(); err != nil {
		return err
	}
	if p.unfinished, err = f.Transactions(); err != nil {
		return err
	}

	p.loggedSince = time.Now()
	p.history = o.History.Begin(m.Applied.Sequence)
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
		p.total.Add(-p.mutable.bytes - p.immutable.bytes)
	}
	return p.file
}
