// Package storage keeps the replicas of one data node in one directory: a log that all partitions
// share, a memtable for each partition, and a bbolt file for each partition. The data node calls
// Engine; replicas read and apply through their Partition. The package knows no replication
// protocol: its callers decide which entries are committed and which epoch is valid. DESIGN.md
// describes the formats and mechanisms.
package storage

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
	"github.com/holdfast-io/holdfast/partition"
)

// Engine is an open data directory. All methods are safe for concurrent use.
type Engine struct {
	options       Options
	lock          *flock.Flock
	identity      *identityFile
	log           *sharedlog.Log
	manifest      *manifest
	retention     *retention
	writer        *logWriter
	flusher       *flusher
	compactor     *compactor
	metrics       *storageMetrics
	disk          diskMonitor
	backpressure  backpressure
	memtableBytes atomic.Int64 // size of all memtables
	onFlushed     atomic.Pointer[func(id partition.ID, sequence uint64)]
	failOnce      sync.Once
	tasks         sync.WaitGroup // all goroutines of the engine; Close waits for them

	mu        sync.Mutex // guards the fields below
	handles   map[partition.ID]*partitionHandle
	recovered []RecoveredReplica
	lost      []LostReplica
	closed    bool
}

// partitionHandle has a partition's present replica, and guards the partition's file. It stays the
// same when the replica is dropped or replaced.
type partitionHandle struct {
	current    *Partition // guarded by Engine.mu; nil if there is no replica
	generation uint64     // guarded by Engine.mu: the highest generation given to a replica

	// fileMu is held during I/O. Flush, drop, compaction and snapshot installation take it before
	// they write or replace the partition's file.
	fileMu         sync.Mutex
	fileGeneration uint64 // guarded by fileMu: generation of the partition's file; 0 if no replica can use it
}

// RecoveredReplica is a replica that Open found in the data directory.
type RecoveredReplica struct {
	Partition     partition.ID
	Lineage       uint32
	AdoptedEpoch  partition.Epoch
	Configuration *partition.Configuration // of AdoptedEpoch; nil if the replica has adopted none
	Applied       entry.Position           // the last entry in State
	Logged        entry.LoggedTime         // logged time of State
	Log           []*entry.Entry           // the entries after Applied, without gaps; all are synced
	State         *Partition
}

// LostReplica is a replica that was in the data directory and cannot be used. The coordinators
// treat it like a replica on a lost disk.
type LostReplica struct {
	Partition partition.ID
	Lineage   uint32
	Reason    error
}

// TakeRecovered returns the replicas that Open found. Only the first call returns them: the
// engine does not keep their logs in memory.
func (e *Engine) TakeRecovered() []RecoveredReplica {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := e.recovered
	e.recovered = nil
	return r
}

// LostReplicas returns the replicas that Open found missing or corrupt. A replica stays lost,
// also after a restart, until its partition is created again, received as a snapshot, or dropped.
func (e *Engine) LostReplicas() []LostReplica {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.lost
}

// Append queues records for the log and returns at once. done is called on the log writer's
// goroutine once all records are synced, and must not block. For one partition, done calls have
// the order of the Append calls; small records may overtake large values of other partitions.
// Once Close has returned or a log write has failed, done is never called. The engine keeps the
// records and never changes them; the caller must not change them either.
func (e *Engine) Append(records []entry.Record, done func()) {
	e.writer.append(appendRequest{records: records, done: done})
}

// CreatePartition creates an empty replica, in place of any that exists. It does not wait for the
// disk. Records that are appended for the replica later never become durable before it.
func (e *Engine) CreatePartition(id partition.ID, lineage uint32) *Partition {
	e.mu.Lock()
	defer e.mu.Unlock()
	h := e.handleLocked(id)
	p := e.newPartitionLocked(h, id)
	e.writer.append(appendRequest{internal: &record{kind: createdRecord, partition: id, lineage: lineage, generation: p.generation}})
	return p
}

// newPartitionLocked gives the handle an empty partition of the next generation. The previous
// file is closed in the background; the first flush of the new partition removes it. The caller
// holds mu.
func (e *Engine) newPartitionLocked(h *partitionHandle, id partition.ID) *Partition {
	h.generation++
	e.retireLocked(h)
	h.current = newPartition(id, h.generation, &e.memtableBytes, &e.options)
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
	if f := old.retire(); f != nil && !e.closed {
		e.tasks.Go(func() { e.closeReplaced(f, old.id) })
	}
}

// handleLocked returns the partition's handle, and creates it if there is none. The caller holds
// mu.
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

// SetOnFlushed sets a callback for flushed entries: the partition's file has all entries up to
// sequence, and the log need not keep them. The flusher's goroutine calls it.
func (e *Engine) SetOnFlushed(f func(id partition.ID, sequence uint64)) { e.onFlushed.Store(&f) }

// LogQueueAge returns how long the oldest append has waited for its fsync; 0 if none waits.
func (e *Engine) LogQueueAge() time.Duration { return e.writer.queueAge() }

// LogStall returns how long the disk seems to hang. It is the larger of two times: the age of the
// running group commit, and the age of the oldest append minus 3 s. It is 0 if nothing waits.
func (e *Engine) LogStall() time.Duration { return e.writer.stall() }

// MemtableBytes returns the size of all memtables.
func (e *Engine) MemtableBytes() int64 { return e.memtableBytes.Load() }

// MemoryFull reports whether flushes fall behind writes, so that too many unflushed entries are
// in memory. The caller should refuse writes until it returns false.
func (e *Engine) MemoryFull() bool {
	return e.backpressure.all.update(e.retention.unflushedBytes.Load())
}

// MemoryNearlyFull reports whether the caller should refuse large values. It returns true earlier
// than MemoryFull.
func (e *Engine) MemoryNearlyFull() bool {
	return e.backpressure.large.update(e.retention.unflushedBytes.Load())
}

// fail reports a failure after which the process must restart. Only the first call counts.
func (e *Engine) fail(err error) {
	e.failOnce.Do(func() {
		e.options.Logger.Error("storage failed; the process must restart", "err", err)
		e.options.OnFailure(err)
	})
}

func (e *Engine) closeReplaced(f *partitionFile, id partition.ID) {
	if err := f.Close(); err != nil {
		e.options.Logger.Warn("replaced partition file not closed; its disk space is freed when the process ends", "partition", id.String(), "err", err)
	}
}

// Close writes the queued appends to the log, unless the log waits for disk space, and closes the
// directory. It flushes no memtable: the next Open recovers them from the log.
func (e *Engine) Close() error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return nil
	}
	e.closed = true
	e.mu.Unlock()
	close(e.writer.stopped)
	e.flusher.stop()
	e.writer.stop()
	e.tasks.Wait()
	errs := []error{e.closeFiles()}
	errs = append(errs, e.identity.update(func(s *storeState) error {
		s.LogEnd = e.log.LastIndex()
		return nil
	}))
	e.metrics.registry.Close()
	return errors.Join(append(errs, e.log.Close(), e.lock.Unlock())...)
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
