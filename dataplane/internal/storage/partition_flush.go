package storage

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

// A partition has at most one flush at a time. beginFlush makes the memtable immutable, and one of three calls follows:
//
//   - finishFlush drops that memtable, because the file now contains its entries.
//   - postponeFlush keeps it after a transient error, so that the next beginFlush returns the same content.
//   - disableFlush keeps it readable after a permanent error, and prevents all further flushes.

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
	if p.retired || p.hasUnfinishedFlushLocked() || !hasWork {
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
			Anchor:     p.anchor,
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
		p.totalBytes.Add(-p.immutable.bytes)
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
	b, _ := p.beginFlush(false /* force */) // the entries were just applied, so there is something to flush
	p.postponeFlush(&b)
	return slices.Clone(log[n:]), true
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

// hasUnfinishedFlushLocked reports whether a flush has begun and has not succeeded yet. The caller holds mu.
func (p *Partition) hasUnfinishedFlushLocked() bool { return p.immutable.entries != nil }

// isFlushing reports whether a flush is running or awaits its retry.
func (p *Partition) isFlushing() bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.hasUnfinishedFlushLocked() && p.flushErr == nil
}

// unflushedSize returns the memory that a flush would free. unflushed is false if there is
// nothing to flush, or if a flush is running or has found the file corrupt.
func (p *Partition) unflushedSize() (bytes int64, unflushed bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.postponed != nil {
		return p.immutable.bytes, true
	}
	return p.mutable.bytes, p.applied != p.flushed && !p.hasUnfinishedFlushLocked()
}
