package storage

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// flushBatch is a running flush.
type flushBatch struct {
	partitionfile.Flush
	previous entry.Position // the last entry of the previous flush
	keys     int            // how many keys the entries change
	retry    bool           // an earlier attempt has failed

	// writeFlush stores its results here, for Partition.finishFlush.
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
		if err := e.writeFlush(h, p, &b); err != nil {
			return e.handleFlushError(p, &b, err)
		}

		// A retried flush lacks the entries that were applied since its first attempt, so a forced flush runs again.
		if !b.retry || !force {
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

	f := p.file // fileMu suffices to read the field
	created := f == nil
	if created {
		f, err = e.writeNewFile(h, p, b)
	} else {
		err = e.writeFile(p, f, b)
	}
	if err != nil {
		return err
	}

	h.fileGeneration = p.generation
	b.stats = f.Meta().Stats
	retired := p.finishFlush(f, b)
	if retired && created { // no other goroutine knows the new file
		return f.Close()
	}
	e.metrics.observeFlush(b.keys, time.Since(start))
	e.logFlush(p, b)
	return nil
}

// logFlush appends the record of a finished flush to the WAL. The flusher releases the entries once it is synced.
func (e *Engine) logFlush(p *Partition, b *flushBatch) {
	done := flushDone{id: p.id, generation: p.generation, sequence: b.Meta.Applied.Sequence}
	e.writer.append(appendRequest{
		internal: &record{kind: flushedRecord, partition: p.id, generation: p.generation, applied: b.Meta.Applied},
		done:     func() { e.flusher.notifyFlushDone(done) },
	})
}

// writeNewFile creates the file for a replica's first flush, and writes the flush to it. After an error it closes the
// file, because a retry creates another one. The caller holds the handle's fileMu.
func (e *Engine) writeNewFile(h *partitionHandle, p *Partition, b *flushBatch) (*partitionfile.File, error) {
	f, err := e.createFile(h, p.id)
	if err != nil {
		return nil, err
	}
	f.ObserveWaits(e.shared.onDiskWait)

	if err := e.writeFile(p, f, b); err != nil {
		return nil, disk.MarkTransient(disk.JoinClose(err, f))
	}
	if err := e.syncPartitions(); err != nil { // a new file is useless until its name is durable
		return nil, disk.MarkTransient(disk.JoinClose(err, f))
	}
	return f, nil
}

// writeFile completes the meta record and the settings in b, writes the flush to f, and sets b.nextExpiry.
func (e *Engine) writeFile(p *Partition, f *partitionfile.File, b *flushBatch) (err error) {
	// Once the file contains the entries, a restart no longer recovers them from the WAL, so the log that is retained
	// for missing replicas must receive them first.
	p.retained.Append(entry.Run{Previous: b.previous, Entries: b.Entries})

	meta, _ := e.manifest.get(p.id)
	b.Meta.ClusterVersion = e.ClusterVersion()
	b.Meta.Store = e.identity.get().StoreID
	b.Meta.Lineage = meta.lineage
	b.Meta.WALEnd = e.wal.LastIndex()
	b.Memory = e.pacer.Memory
	b.IsUrgent = e.SlowsWrites()
	b.BeforeSplit = func() error { return e.awaitLogged(p.id, b.Meta.Applied) }

	p.subtractAllReplaced()
	before := f.FlushedBytes()
	b.nextExpiry, err = f.Write(&b.Flush, e.options.flushStepBytes)
	e.metrics.flushedBytes.Add(float64(f.FlushedBytes() - before))
	return err
}

// errNotLogged postpones a flush. The WAL waits for disk space, or a learner has applied entries before appending them.
var errNotLogged = fmt.Errorf("%w: the WAL may lack entries of the flush", disk.ErrTransient)

// awaitLogged waits until the WAL has synced a partition's entries up to a position. Recovery needs them for an
// unfinished flush.
func (e *Engine) awaitLogged(id partition.ID, last entry.Position) error {
	// Retention learns of an entry before its sync, so a barrier must follow the lookup. If the entry is still in the
	// writer's queue, only the lookup after the first barrier finds it.
	const attempts = 2
	for range attempts {
		found, _ := e.retention.entriesFrom(id, last.Sequence, 1 /* maxBytes */)
		if err := e.writer.barrierUnlessBlocked(id); err != nil {
			return err
		}
		if len(found) > 0 && found[0].Position == last {
			return nil
		}
	}
	return errNotLogged
}

// handleFlushError decides what follows an error of writeFlush: corruption disables the replica's flushes, a transient
// error postpones this flush, and an unexpected error stops the engine. It returns the error for the caller of flush.
func (e *Engine) handleFlushError(p *Partition, b *flushBatch, err error) error {
	if cause := p.checkFlushable(); cause != nil {
		return cause // the replica was dropped or replaced, and its file closed
	}
	switch {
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
