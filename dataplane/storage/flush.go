package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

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
			return p.flushFault()
		}
		retry := b.retry
		if err := e.writeFlush(h, p, &b); err != nil {
			return e.flushFailed(p, &b, err)
		}
		if !retry || !force {
			return nil
		} // a retried flush lacks the entries that were applied since
	}
}

// writeFlush writes the content of a flush. The caller holds the handle's fileMu.
func (e *Engine) writeFlush(h *partitionHandle, p *Partition, b *flushBatch) (err error) {
	start := time.Now()
	f := p.file // fileMu guards changes of it
	created := f == nil
	if created {
		if f, err = e.createFile(h, p.id); err != nil {
			return err
		}
	}
	meta, _ := e.manifest.get(p.id)
	b.meta.store, b.meta.lineage, b.meta.logEnd = e.identity.get().StoreID, meta.lineage, e.log.LastIndex()
	err = f.write(b, e.options.flushStepBytes)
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
	if p.finishFlush(f, b) && created {
		return f.Close()
	}
	e.metrics.flushDone(b.keys, time.Since(start))
	done := flushDone{id: p.id, generation: p.generation, sequence: b.meta.applied.Sequence}
	e.writer.append(appendRequest{
		internal: &record{kind: flushedRecord, partition: p.id, generation: p.generation, applied: b.meta.applied},
		done:     func() { e.notifyFlushDone(done) },
	})
	return nil
}

// flushFailed handles an error of writeFlush and returns the error of the flush.
func (e *Engine) flushFailed(p *Partition, b *flushBatch, err error) error {
	switch retired := p.flushFault(); {
	case retired != nil: // the replica was dropped or replaced, and its file closed
		return retired
	case errors.Is(err, ErrClosed):
		return err
	case isCorruption(err):
		err = p.reportError("flush", err)
		p.disableFlush(err)
		return err
	}
	err = fmt.Errorf("flush %s: %w", p.id, err)
	if errors.Is(err, disk.ErrTransient) {
		if disk.IsFull(err) {
			e.noteDiskFull()
		}
		b.retry = true
		p.postponeFlush(b)
		return err
	}
	p.disableFlush(err)
	e.fail(err)
	return err
}

// notifyFlushDone tells the flusher that the flushed record is synced. It runs on the log
// writer's goroutine and must not block.
func (e *Engine) notifyFlushDone(n flushDone) {
	f := e.flusher
	f.mu.Lock()
	f.flushesDone = append(f.flushesDone, n)
	f.mu.Unlock()
	select {
	case f.wake <- struct{}{}:
	default: // it has a token already
	}
}

// createFile creates the partition's file and removes that of an earlier generation. The caller
// holds the handle's fileMu.
func (e *Engine) createFile(h *partitionHandle, id partition.ID) (*partitionFile, error) {
	// The record that replaced the earlier replica must be synced before that replica's file is
	// removed.
	if !e.writer.barrier() {
		return nil, ErrClosed
	}
	path := partitionPath(e.partitionsDir(), id)
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	h.fileGeneration = 0
	f, err := openFile(path, e.mapSize())
	return f, withoutCorruption(err)
}

// syncPartitions makes the names in partitions/ durable.
func (e *Engine) syncPartitions() error { return e.options.syncPartitionsDir(e.partitionsDir()) }

func (e *Engine) partitionsDir() string { return filepath.Join(e.options.Dir, "partitions") }
