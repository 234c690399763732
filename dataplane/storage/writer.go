package storage

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
)

// groupCommitBytes is the size at which a group commit is synced. Larger ones are no faster for
// each byte, and every append in a group commit waits for all of it.
const groupCommitBytes = 8 << 20

// errStopped is the error of a log write that waited for disk space when the engine was closed.
var errStopped = errors.New("closed while the log waited for free space")

// logWriter is the only writer of the shared log. It writes everything that was appended since
// its last group commit as one batch with one fsync. Appends never wait for the disk.
type logWriter struct {
	log        *sharedlog.Log
	manifest   *manifest
	retention  *retention
	metrics    *storageMetrics
	onFailure  func(error)
	onBlocked  func(wait time.Duration, fault error) // called before each wait for disk space
	largeBytes int                                   // size of an append that small ones may overtake

	lastIdle atomic.Uint64 // index of the last batch that has only idle records
	idle     idleTimer     // used by writeIdleRecord

	mu           sync.Mutex // guards the fields up to closing
	wake         *sync.Cond
	queue        []appendRequest
	commitStart  time.Time // when the running group commit began; zero if the writer is idle
	oldestAppend time.Time // when the oldest append that is not synced was queued
	closing      bool

	// The writer's goroutine uses these fields: the batch that is being gathered.
	buf            []byte
	recordCount    int
	hasContent     bool // the batch has more than idle records
	beginsInterval bool // the batch begins a log interval

	stopped chan struct{} // closed first in Engine.Close: the writer stops waiting for disk space
	done    chan struct{} // closed when the writer has ended
}

// appendRequest is what one call of append writes: either records or internal.
type appendRequest struct {
	records     []entry.Record
	valueBytes  int              // size of the records' values
	large       bool             // small appends of other partitions may overtake it
	internal    *record          // a record of storage itself
	rewrite     *rewriteProgress // instead of internal, copy its next entries
	newBatch    bool             // internal begins a batch
	newInterval bool             // internal begins a log interval
	done        func()           // called once everything is synced; may be nil
	queuedAt    time.Time
}

func newLogWriter(log *sharedlog.Log, c *manifest, r *retention, m *storageMetrics, onFailure func(error)) *logWriter {
	w := &logWriter{
		log: log, manifest: c, retention: r, metrics: m, largeBytes: largeAppendBytes,
		onFailure: onFailure, onBlocked: func(time.Duration, error) {}, stopped: make(chan struct{}), done: make(chan struct{}),
	}
	w.wake = sync.NewCond(&w.mu)
	return w
}

// append queues a request. Its done is called on the writer's goroutine once it is synced, for
// each partition in the order of the calls. After a failure, or after stop, done is never called.
func (w *logWriter) append(r appendRequest) {
	r.valueBytes = valueBytes(r.records)
	r.large = r.valueBytes >= w.largeBytes
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closing {
		return
	}
	r.queuedAt = time.Now()
	if w.commitStart.IsZero() {
		w.commitStart, w.oldestAppend = r.queuedAt, r.queuedAt
	}
	w.queue = append(w.queue, r)
	if len(w.queue) == 1 {
		w.wake.Signal()
	}
}

// barrier waits until all earlier appends are synced. It returns false if they never will be.
func (w *logWriter) barrier() bool {
	done := make(chan struct{})
	w.append(appendRequest{done: func() { close(done) }})
	return w.waitSynced(done)
}

// waitSynced waits until the done function of an append has closed the channel. It returns false
// if that will never happen.
func (w *logWriter) waitSynced(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-w.done:
	}
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// run writes until stop is called or a write fails. Everything that was appended before stop is
// written.
func (w *logWriter) run() {
	defer close(w.done)
	var spare []appendRequest
	for {
		batch := w.takeQueue(spare)
		if len(batch) == 0 {
			return
		}
		if err := w.write(batch); err != nil {
			w.mu.Lock()
			w.closing, w.queue = true, nil // appends that came since are never written
			w.mu.Unlock()
			if !errors.Is(err, errStopped) {
				w.onFailure(err)
			}
			return
		}
		clear(batch)
		spare = batch
	}
}

// takeQueue waits for appends and returns those that are written next. It returns none once the
// writer must end. spare is memory for the rest of the queue.
func (w *logWriter) takeQueue(spare []appendRequest) []appendRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.commitStart = time.Time{}
	for len(w.queue) == 0 && !w.closing {
		w.wake.Wait()
	}
	if len(w.queue) > 0 {
		// Goroutines that are about to append get a chance to join this group commit, which takes
		// no longer with them. If there are none, this costs 0.1 µs.
		w.mu.Unlock()
		runtime.Gosched()
		w.mu.Lock()
	}
	batch, deferred := nextCommit(w.queue)
	w.queue = append(spare[:0], deferred...)
	if len(batch) > 0 {
		w.commitStart, w.oldestAppend = time.Now(), oldestAppend(batch, deferred)
	}
	return batch
}

// write writes the requests, as one batch unless that would be too large. It calls each request's
// done once its last record is synced.
func (w *logWriter) write(batch []appendRequest) error {
	reported := 0
	// commitUpTo commits what was gathered. With that, the requests before batch[i] are synced.
	commitUpTo := func(i int) error {
		if err := w.commit(); err != nil {
			return err
		}
		notifySynced(batch[reported:i])
		reported = i
		w.mu.Lock()
		w.oldestAppend = oldestAppend(batch[i:], w.queue)
		w.mu.Unlock()
		return nil
	}
	for i := range batch {
		if i > 0 && batch[i].large && !batch[i-1].large {
			if err := commitUpTo(i); err != nil {
				return err
			}
		}
		for j := range batch[i].records {
			w.add(newRecord(&batch[i].records[j]))
			if len(w.buf) < groupCommitBytes {
				continue
			}
			if err := commitUpTo(i); err != nil {
				return err
			}
		}
		if err := w.addInternal(&batch[i]); err != nil {
			return err
		}
	}
	if err := w.commit(); err != nil {
		return err
	}
	notifySynced(batch[reported:])
	return nil
}

func notifySynced(synced []appendRequest) {
	for i := range synced {
		if synced[i].done != nil {
			synced[i].done()
		}
	}
}

// stop lets the writer end once its queue is empty, and waits for that.
func (w *logWriter) stop() {
	w.mu.Lock()
	w.closing = true
	w.wake.Signal()
	w.mu.Unlock()
	<-w.done
}
