package storage

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// beginFlush makes the mutable memtable immutable and returns what the flush must write. After a
// failed flush it returns the same content again; the memtable has stayed immutable and readable.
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
	if createsFile := force && p.file == nil; p.retired || p.immutable.entries != nil || p.applied == p.flushed && !createsFile {
		return flushBatch{}, false
	}
	p.immutable, p.mutable = p.mutable, memtable{entries: map[string]*entry.Entry{}}
	return flushBatch{
		meta:     fileMeta{partition: p.id, generation: p.generation, applied: p.applied, loggedTime: p.loggedTime, hash: p.hash},
		log:      p.immutable.log,
		sessions: p.dedup.takeDirty(),
		keys:     len(p.immutable.entries),
	}, true
}

// finishFlush ends a flush whose content is durable in f. It reports whether the partition was
// retired meanwhile. Then the caller must close f, if the flush has created it.
func (p *Partition) finishFlush(f *partitionFile, b *flushBatch) (retired bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.file, p.flushed = f, b.meta.applied
	p.fileExpiries = expiryScan{flushCount: p.fileExpiries.flushCount + 1, next: b.nextExpiry}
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
	p.postponed = b
}

// disableFlush makes all later flushes fail with err. The memtables stay readable until another
// replica replaces this one.
func (p *Partition) disableFlush(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flushErr = err
}

// flushFault returns why no flush is possible any more, or nil.
func (p *Partition) flushFault() error {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.retired {
		return fmt.Errorf("%s: %w", p.id, ErrNoReplica)
	}
	return p.flushErr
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

// load initializes the partition from a file and the file's meta record.
func (p *Partition) load(f *partitionFile, m *fileMeta, o *Options) (err error) {
	p.applied, p.flushed, p.loggedTime, p.hash, p.file = m.applied, m.applied, m.loggedTime, m.hash, f
	if p.dedup, err = f.loadDedupTable(); err != nil {
		return err
	}
	p.loggedSince, p.history = time.Now(), o.History.Begin(m.applied.Sequence)
	p.fileExpiries.next, err = f.nextExpiry()
	return err
}

// replaceFile sets the compacted file. It returns false if the partition is retired. The caller
// holds the handle's fileMu.
func (p *Partition) replaceFile(f *partitionFile) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.retired {
		return false
	}
	p.file = f
	return true
}

// retire takes the partition out of use and returns its file, if it has one, for closing. The
// memtables stay readable for callers that still have the partition.
func (p *Partition) retire() *partitionFile {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.retired {
		p.retired = true
		p.total.Add(-p.mutable.bytes - p.immutable.bytes)
	}
	return p.file
}
