package storage

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
)

// groupCommitBytes is the size at which a group commit is synced. Larger commits are no faster for
// each byte, and every append in a group commit waits for the whole commit.
const groupCommitBytes = 8 << 20

// The delay before the WAL writer retries a write that failed for lack of space doubles from the
// minimum to the maximum.
const (
	minWALRetryDelay = 50 * time.Millisecond
	maxWALRetryDelay = time.Second
)

// errStopped is returned by a WAL write that was waiting for disk space when the engine was closed.
var errStopped = errors.New("closed while the WAL waited for free space")

// walWriter is the only writer of the WAL. It writes everything that was appended since
// its last group commit as one batch with one fsync. Appends never wait for the disk.
//
// Its goroutine repeats three steps. takeQueue waits for requests, add encodes their records into buf, and commit
// writes and syncs buf, after which the requests' done functions run. A request with large values takes several
// commits: see writeLarge.
type walWriter struct {
	wal         *wal.Log
	manifest    *manifest
	retention   *retention
	metrics     *storageMetrics
	onFailure   func(error)
	onBlocked   func(wait time.Duration, cause error) // the writer calls onBlocked before each wait for disk space
	beforeWrite func() error                          // its error is treated as an error of the write
	largeBytes  int                                   // largeAppendBytes, except in tests

	lastIdleIndex atomic.Uint64 // index of the last batch that contains only idle records
	idle          idleTimer     // writeIdleRecord owns the timer
	isBlocked     atomic.Bool   // the writer waits for disk space or another resource
	syncTimes     syncTimes

	mu             sync.Mutex // mu guards the fields up to closing
	wake           *sync.Cond
	queue          []appendRequest
	commitStart    time.Time     // when the running group commit began; zero if the writer is idle
	oldestQueuedAt time.Time     // when the oldest append that is not synced was queued
	idleEnded      chan struct{} // the next append closes this channel, which is nil if nobody is waiting
	closing        bool          // stop was called or a write has failed, so further appends are dropped

	// These fields describe the batch that is being gathered. Only the writer's goroutine uses them.
	buf           []byte
	recordCount   int
	hasContent    bool            // the batch contains more than idle records
	beginsSegment bool            // the batch begins a WAL segment
	endingLarge   []appendRequest // the large requests that end in the batch, without their records

	// These fields pace and split large requests, and outlast a batch. Only the writer's goroutine uses them.
	isWritingLarge bool      // writeLarge is running, so its request is the oldest one that is not synced
	isMidRecord    bool      // only some parts of a large record were added, so no WAL segment may begin
	wholeRecord    []byte    // the encoding of the record that is written in parts
	lastSmallAt    time.Time // when the last small append with records was queued

	abortWait chan struct{} // Engine.Close closes this channel first, and the writer stops waiting for disk space
	exited    chan struct{} // the writer closes this channel when it exits
}

func newWALWriter(
	log *wal.Log, manifest *manifest, retention *retention, metrics *storageMetrics, onFailure func(error),
) *walWriter {
	w := &walWriter{
		wal:         log,
		manifest:    manifest,
		retention:   retention,
		metrics:     metrics,
		onFailure:   onFailure,
		onBlocked:   func(time.Duration, error) {},
		beforeWrite: func() error { return nil },
		largeBytes:  largeAppendBytes,
		abortWait:   make(chan struct{}),
		exited:      make(chan struct{}),
	}
	w.wake = sync.NewCond(&w.mu)
	return w
}

// run writes until stop is called or a write fails. Everything that was appended before stop is
// written.
func (w *walWriter) run() {
	defer close(w.exited)
	var spare []appendRequest
	for {
		requests := w.takeQueue(spare)
		if len(requests) == 0 {
			return
		}

		if err := w.write(requests); err != nil {
			w.fail(err)
			return
		}

		clear(requests)
		spare = requests
	}
}

// fail drops all queued and future appends after a failed write, and reports the error unless Close has caused it.
func (w *walWriter) fail(err error) {
	w.mu.Lock()
	w.closing = true
	w.queue = nil
	w.mu.Unlock()
	if !errors.Is(err, errStopped) {
		w.onFailure(err)
	}
}

// write writes the requests, as one batch unless the batch would be too large. write calls each request's
// done once its last record is synced.
func (w *walWriter) write(requests []appendRequest) error {
	if len(requests) == 1 && requests[0].large { // nextCommit never combines a large request with others
		return w.writeLarge(requests[0])
	}

	reported := 0 // done has been called for the requests before this index
	for i := range requests {
		if len(requests[i].records) > 0 {
			w.lastSmallAt = requests[i].queuedAt
		}
		for j := range requests[i].records {
			w.add(newRecord(&requests[i].records[j]))
			if len(w.buf) < groupCommitBytes {
				continue
			}

			// The batch is full in the middle of request i, so this commit completes only the earlier requests.
			if err := w.commit(); err != nil {
				return err
			}
			notifySynced(requests[reported:i])
			reported = i
			w.advanceOldestAppend(requests[i].queuedAt)
		}
		if err := w.addInternal(&requests[i]); err != nil {
			return err
		}
	}

	if err := w.commit(); err != nil {
		return err
	}
	notifySynced(requests[reported:])
	return nil
}

// advanceOldestAppend records when the oldest small request that is not synced was queued. A large request that is
// being written is older still, and keeps that role.
func (w *walWriter) advanceOldestAppend(queuedAt time.Time) {
	if w.isWritingLarge {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.oldestQueuedAt = queuedAt
}

func notifySynced(synced []appendRequest) {
	for i := range synced {
		if synced[i].done != nil {
			synced[i].done()
		}
	}
}

// add encodes a record into the batch that is being gathered, and applies the record to manifest and
// retention.
func (w *walWriter) add(r record) {
	if len(w.buf) == 0 {
		w.startBatch()
	}

	w.buf = appendRecord(w.buf, &r)
	w.recordCount++
	if r.kind != idleRecord {
		w.hasContent = true
	}
	w.apply(&r)
}

// startBatch begins to gather a batch. The first batch of a WAL segment starts with a checkpoint.
func (w *walWriter) startBatch() {
	w.buf = reserveBatchHeader(w.buf)
	if w.wal.IsSegmentFull() && !w.isMidRecord {
		w.beginsSegment = true
	}
	if w.beginsSegment {
		w.retention.beginSegment(w.wal.LastIndex() + 1)
		w.buf = appendRecord(w.buf, &record{kind: checkpointRecord, replicas: w.manifest.sorted()})
	}
}

// apply applies a record of the batch that is being gathered to manifest and retention.
func (w *walWriter) apply(r *record) {
	switch w.manifest.apply(r) {
	case noEffect:
	case addsEntry:
		if r.kind != copyRecord { // retention learns of copies when their rewrite has finished
			w.retention.add(r.partition, r.entry)
		}
	case discardsEntries:
		w.retention.beginGeneration(r.partition, r.generation)
	}
}

// addInternal adds the engine's own records that a request asks for, if any.
func (w *walWriter) addInternal(r *appendRequest) error {
	if r.newBatch || r.newSegment {
		if err := w.commit(); err != nil {
			return err
		}
		w.beginsSegment = r.newSegment
	}

	if r.fillsBlock {
		for start := len(w.buf); len(w.buf)-start < diskBlockSize; {
			w.add(record{kind: idleRecord})
		}
	}
	if r.rewrite != nil {
		w.addCopies(r.rewrite)
	}
	if r.internal != nil {
		w.add(*r.internal)
	}
	return nil
}

// newRecord converts a replica's record, which is either an entry or the adoption of an epoch, to a WAL record.
func newRecord(r *entry.Record) record {
	if r.Entry != nil {
		return record{kind: entryRecord, partition: r.Partition, lineage: r.Lineage, entry: r.Entry}
	}
	return record{
		kind:          adoptedRecord,
		partition:     r.Partition,
		lineage:       r.Lineage,
		epoch:         r.Adopted,
		configuration: r.Configuration,
		mark:          r.Mark,
	}
}

// commit writes and syncs the batch that was gathered. It waits as long as there is no disk space.
func (w *walWriter) commit() error {
	if len(w.buf) == 0 {
		return nil
	}

	start := time.Now()
	w.mu.Lock()
	w.commitStart = start
	w.mu.Unlock()
	if err := w.writeBatch(); err != nil {
		return err
	}

	if !w.hasContent {
		w.lastIdleIndex.Store(w.wal.LastIndex())
	}
	w.hasContent = false

	w.accountForCommit(start)

	w.buf = w.buf[:0]
	w.recordCount = 0
	w.beginsSegment = false
	return nil
}

// accountForCommit adds the batch that was just synced to the size of the WAL, the sync times and the metrics.
func (w *walWriter) accountForCommit(start time.Time) {
	w.metrics.commits.Inc()
	w.metrics.commitRecords.Observe(float64(w.recordCount))
	w.metrics.writtenBytes.Add(float64(len(w.buf)))

	took := time.Since(start)
	w.metrics.commitSeconds.Observe(took.Seconds())
	w.syncTimes.add(start, took, len(w.buf))

	w.retention.addBytes(len(w.buf))
	w.metrics.walBytes.Set(float64(w.retention.bytes()))
}

// writeBatch writes and syncs the batch. It retries as long as the system lacks a resource.
func (w *walWriter) writeBatch() error {
	for wait := minWALRetryDelay; ; wait = min(2*wait, maxWALRetryDelay) {
		err := w.tryWriteBatch()
		if !errors.Is(err, disk.ErrTransient) {
			w.isBlocked.Store(false)
			return err
		}

		w.isBlocked.Store(true)
		w.onBlocked(wait, err)
		select {
		case <-time.After(wait):
		case <-w.abortWait:
			return errStopped
		}
	}
}

func (w *walWriter) tryWriteBatch() error {
	if err := w.beforeWrite(); err != nil {
		return err
	}
	if w.beginsSegment {
		return w.wal.BeginSegment(w.buf)
	}
	return w.wal.Append(w.buf)
}
