package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// partitionsDirName is the subdirectory of the data directory that contains the partitions' files.
const partitionsDirName = "partitions"

// noFile is the fileGeneration of a partition without a file that a replica can use. Generations begin at 1.
const noFile = 0

// partitionHandle holds a partition's current replica, and guards the partition's file. A handle stays the
// same when the replica is dropped or replaced. Each new replica gets a higher generation, which tells its file and
// its WAL records from those of earlier replicas.
type partitionHandle struct {
	current    *Partition // the replica, or nil; guarded by Engine.mu
	generation uint64     // the highest generation that a replica was given; guarded by Engine.mu

	discardedGeneration atomic.Uint64 // the generation of the last replica that CreatePartition has replaced

	// fileMu is held during I/O. Flush, drop, compaction and snapshot installation take fileMu before
	// they write or replace the partition's file.
	fileMu         sync.Mutex
	fileGeneration uint64 // the generation of the partition's file, or noFile; guarded by fileMu
}

// CreatePartition creates an empty replica. It replaces any existing replica, whose file moves to the quarantine.
// Although CreatePartition does not wait for the disk, the creation becomes durable no later than any record that is
// appended for the new replica.
func (e *Engine) CreatePartition(id partition.ID, lineage uint32) *Partition {
	e.mu.Lock()
	defer e.mu.Unlock()

	h := e.handleLocked(id)
	if h.current != nil && !e.closed {
		h.discardedGeneration.Store(h.current.generation)
		// This is deferred because finishDiscard waits for the created record, which must be queued first.
		defer e.tasks.Go(func() { e.finishDiscard(h, id) })
	}

	p := e.newPartitionLocked(h, id)
	created := &record{kind: createdRecord, partition: id, lineage: lineage, generation: p.generation}
	e.writer.append(appendRequest{internal: created})
	return p
}

// newPartitionLocked gives the handle an empty partition of the next generation. The previous
// file is closed in the background. The caller holds mu.
func (e *Engine) newPartitionLocked(h *partitionHandle, id partition.ID) *Partition {
	h.generation++
	e.retireLocked(h)
	h.current = newPartition(id, h.generation, &e.memtableBytes, &e.shared)
	return h.current
}

// retireLocked removes the handle's partition and closes its file in the background. The caller
// holds mu.
func (e *Engine) retireLocked(h *partitionHandle) {
	if h.current == nil {
		return
	}
	old := h.current
	h.current = nil
	old.retained.Stop()
	if f := old.retire(); f != nil && !e.closed {
		e.tasks.Go(func() { e.closeReplaced(f, old.id) })
	}
}

// handleLocked returns the partition's handle, creating it if necessary. The caller holds mu.
func (e *Engine) handleLocked(id partition.ID) *partitionHandle {
	h := e.handles[id]
	if h == nil {
		h = &partitionHandle{}
		e.handles[id] = h
	}
	return h
}

// lookup returns the partition and its handle, or ErrNoReplica.
func (e *Engine) lookup(id partition.ID) (*partitionHandle, *Partition, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, nil, ErrClosed
	}
	h := e.handles[id]
	if h == nil || h.current == nil {
		return nil, nil, fmt.Errorf("%s: %w", id, ErrNoReplica)
	}
	return h, h.current, nil
}

// isCurrentReplica reports whether the partition's replica of a generation has been neither dropped nor replaced.
func (e *Engine) isCurrentReplica(id partition.ID, generation uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	h := e.handles[id]
	return h != nil && h.current != nil && h.current.generation == generation
}

func (e *Engine) closeReplaced(f *partitionfile.File, id partition.ID) {
	if err := f.Close(); err != nil {
		e.options.Logger.Warn("replaced partition file not closed; its disk space is freed when the process exits",
			"partition", id.String(), "err", err)
	}
}

func (e *Engine) closeFiles() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	var errs []error
	for _, h := range e.handles {
		if h.current == nil {
			continue
		}
		if f := h.current.retire(); f != nil {
			errs = append(errs, f.Close())
		}
	}
	return errors.Join(errs...)
}

// partitionIDs returns the partitions that have a replica, in order.
func (e *Engine) partitionIDs() []partition.ID {
	e.mu.Lock()
	defer e.mu.Unlock()
	var ids []partition.ID
	for id, h := range e.handles {
		if h.current != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// currentFiles returns the files of all replicas that have one.
func (e *Engine) currentFiles() (files []*partitionfile.File) {
	e.mu.Lock()
	all := make([]*Partition, 0, len(e.handles))
	for _, h := range e.handles {
		if h.current != nil && !e.closed {
			all = append(all, h.current)
		}
	}
	e.mu.Unlock()

	for _, p := range all {
		if f := p.currentFile(); f != nil {
			files = append(files, f)
		}
	}
	return files
}

// BeginDrop takes the partition's replica out of use and returns at once. The returned function, finish, waits until
// the drop is durable, and removes the file. If the process crashes before finish returns, the next Open may recover
// the replica. The caller may create another replica before it calls finish.
func (e *Engine) BeginDrop(id partition.ID) (finish func() error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return func() error { return fmt.Errorf("drop %s: %w", id, ErrClosed) }
	}

	h := e.handleLocked(id)
	h.generation++
	generation := h.generation
	e.retireLocked(h)
	synced := make(chan struct{})
	e.writer.append(appendRequest{
		internal: &record{kind: droppedRecord, partition: id, generation: generation},
		done:     func() { close(synced) },
	})

	return func() error {
		if !e.writer.waitSynced(synced) {
			return fmt.Errorf("drop %s: %w", id, ErrClosed)
		}
		return e.removeDropped(h, id, generation)
	}
}

// removeDropped removes the file of a dropped replica, unless the file belongs to a later replica.
func (e *Engine) removeDropped(h *partitionHandle, id partition.ID, generation uint64) error {
	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	if h.fileGeneration > generation {
		return nil
	}

	h.fileGeneration = noFile
	err := os.Remove(partitionPath(e.partitionsDir(), id))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("drop %s: %w", id, err)
	}
	if err := e.syncPartitions(); err != nil {
		return fmt.Errorf("drop %s: %w", id, err)
	}
	return nil
}

// partitionsDir returns the directory of the partitions' files.
func (e *Engine) partitionsDir() string { return filepath.Join(e.options.Dir, partitionsDirName) }

// syncPartitions makes the names in partitions/ durable.
func (e *Engine) syncPartitions() error { return e.options.syncPartitionsDir(e.partitionsDir()) }

// partitionPath returns the path of a partition's file.
func partitionPath(dir string, id partition.ID) string {
	return filepath.Join(dir, fmt.Sprintf("%05d.db", uint32(id)))
}

// receivingPath returns the path of the file that a snapshot is written to. Installation renames
// the file.
func receivingPath(dir string, id partition.ID, generation uint64) string {
	return fmt.Sprintf("%s.%d.receiving", partitionPath(dir, id), generation)
}

// mapSize returns the size of a file's memory map: one partition's share of the address space.
func (e *Engine) mapSize() int64 {
	partitions := e.identity.get().Settings.Partitions
	if partitions == 0 { // the number is unknown before BindCluster
		partitions = partition.MaxPartitions
	}
	return e.options.AddressSpace / int64(partitions)
}
