package storage

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// appendRequest is the argument of one call of append.
type appendRequest struct {
	// At most one of these fields is set. A request with none of them waits for all earlier requests.
	records    []entry.Record   // the records of replicas
	internal   *record          // a record of the engine itself
	rewrite    *rewriteProgress // the writer copies the next entries of this rewrite
	after      []partition.ID   // the request only waits for the earlier ones of these partitions
	fillsBlock bool             // the writer adds diskBlockSize bytes of idle records

	large      bool   // small appends of other partitions may overtake this request
	newBatch   bool   // the record in internal must begin a new batch
	newSegment bool   // the record in internal must begin a new WAL segment
	done       func() // the writer calls done, unless it is nil, once everything is synced
	queuedAt   time.Time
}

// isBusyLocked reports whether appends are queued or being written. The caller holds mu.
func (w *walWriter) isBusyLocked() bool { return !w.commitStart.IsZero() }

// append queues a request. The writer's goroutine calls done once the request is synced, for
// each partition in the order of the calls. After a failure, or after stop, done is never called.
func (w *walWriter) append(r appendRequest) {
	r.large = valueBytes(r.records) >= w.largeBytes
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closing {
		return
	}

	r.queuedAt = time.Now()
	if !w.isBusyLocked() { // a stall is measured from the first append to an idle writer
		w.commitStart = r.queuedAt
		w.oldestQueuedAt = r.queuedAt
	}
	w.queue = append(w.queue, r)

	if w.idleEnded != nil {
		close(w.idleEnded)
		w.idleEnded = nil
	}
	if len(w.queue) == 1 { // the writer sleeps only while the queue is empty
		w.wake.Signal()
	}
}

// barrier waits until the earlier appends of the given partitions are synced, or those of all partitions if none is
// given. It returns false if the writer exits first.
func (w *walWriter) barrier(of ...partition.ID) bool {
	done := make(chan struct{})
	w.append(appendRequest{after: of, done: func() { close(done) }})
	return w.waitSynced(done)
}

// barrierUnlessBlocked is like barrier, but gives up with errNotLogged if the writer is waiting for disk space. A flush
// must not wait then, because it holds fileMu, which the compactor needs to free space.
func (w *walWriter) barrierUnlessBlocked(id partition.ID) error {
	if w.isBlocked.Load() { // retries must not fill the queue
		return errNotLogged
	}

	done := make(chan struct{})
	w.append(appendRequest{after: []partition.ID{id}, done: func() { close(done) }})
	for !w.isBlocked.Load() {
		select {
		case <-done:
			return nil
		case <-w.exited:
			return ErrClosed
		case <-time.After(minWALRetryDelay): // check again whether the writer is blocked
		}
	}
	return errNotLogged
}

// waitSynced waits until the done function of an append has closed the channel. It returns false
// if the writer exits first.
func (w *walWriter) waitSynced(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-w.exited:
	}

	// The writer may have synced the append just before it exited.
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// takeQueue waits for appends and returns those that are written next. It returns none once the
// writer must exit. spare is the previous batch, whose memory is reused for the rest of the queue.
func (w *walWriter) takeQueue(spare []appendRequest) []appendRequest {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.commitStart = time.Time{} // the previous group commit has ended
	for len(w.queue) == 0 && !w.closing {
		w.wake.Wait()
	}
	if len(w.queue) > 0 {
		// Let more appends join this commit.
		w.mu.Unlock()
		gather(len(spare))
		w.mu.Lock()
	}

	batch, deferred := nextCommit(w.queue)
	w.queue = append(spare[:0], deferred...)
	clear(deferred) // the memory of batch becomes the next spare, and must keep no values
	if len(batch) > 0 {
		w.commitStart = time.Now()
		w.oldestQueuedAt = batch[0].queuedAt
	}
	return batch
}

// stop lets the writer exit once its queue is empty, and waits for it.
func (w *walWriter) stop() {
	w.mu.Lock()
	w.closing = true
	w.wake.Signal()
	w.mu.Unlock()
	<-w.exited
}

// nextCommit splits the queue into what is written now and what is deferred. A large request is written
// alone, after the requests before it.
func nextCommit(queue []appendRequest) (next, deferred []appendRequest) {
	switch firstLarge := slices.IndexFunc(queue, func(r appendRequest) bool { return r.large }); firstLarge {
	case -1:
		return queue, nil
	case 0:
		return queue[:1], queue[1:]
	default:
		return queue[:firstLarge], queue[firstLarge:]
	}
}

// partitions returns the partitions of a request; none if the request concerns the whole WAL.
func (r *appendRequest) partitions() (ids []partition.ID) {
	switch {
	case r.rewrite != nil || r.newSegment:
		return nil
	case r.after != nil:
		return r.after
	case r.internal != nil && r.internal.kind.hasPartition():
		return []partition.ID{r.internal.partition}
	}
	for i := range r.records {
		ids = append(ids, r.records[i].Partition)
	}
	return ids
}

// queueAllowance is how long an append may wait in the queue before the wait counts as a stall. A
// replica that catches up appends more than its disk writes in a second, which does not mean that
// the disk hangs. But a disk that is several seconds behind delays all writes.
const queueAllowance = 3 * time.Second

// stall returns how long the disk seems to hang: see Engine.WALStall.
func (w *walWriter) stall() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isBusyLocked() {
		return 0
	}
	return max(time.Since(w.commitStart), time.Since(w.oldestQueuedAt)-queueAllowance)
}

// queueAge returns the age of the oldest append that is not synced; 0 if there is none.
func (w *walWriter) queueAge() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isBusyLocked() {
		return 0
	}
	return time.Since(w.oldestQueuedAt)
}
