package storage

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// appendRequest is what one call of append writes: either records or internal.
type appendRequest struct {
	records     []entry.Record
	valueBytes  int              // size of the records' values
	large       bool             // small appends of other partitions may overtake this request
	internal    *record          // a record of storage itself
	rewrite     *rewriteProgress // instead of internal, the writer copies the next entries of this rewrite
	fillsBlock  bool             // instead of internal, the writer adds idle records of diskBlockSize bytes
	newBatch    bool             // internal begins a batch
	newInterval bool             // internal begins a log interval
	done        func()           // the writer calls done, unless it is nil, once everything is synced
	queuedAt    time.Time
}

// append queues a request. The writer's goroutine calls done once the request is synced, for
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
	if w.idleEnded != nil {
		close(w.idleEnded)
		w.idleEnded = nil
	}
	if len(w.queue) == 1 {
		w.wake.Signal()
	}
}

// barrier waits until all earlier appends are synced. It returns false if the writer has ended before.
func (w *logWriter) barrier() bool {
	done := make(chan struct{})
	w.append(appendRequest{done: func() { close(done) }})
	return w.waitSynced(done)
}

// waitSynced waits until the done function of an append has closed the channel. It returns false
// if the writer has ended before.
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

// takeQueue waits for appends and returns those that are written next. It returns none once the
// writer must end. spare is the previous batch, whose memory takes the rest of the queue.
func (w *logWriter) takeQueue(spare []appendRequest) []appendRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.commitStart = time.Time{}
	for len(w.queue) == 0 && !w.closing {
		w.wake.Wait()
	}
	if len(w.queue) > 0 {
		w.mu.Unlock()
		gather(len(spare))
		w.mu.Lock()
	}
	batch, deferred := nextCommit(w.queue)
	w.queue = append(spare[:0], deferred...)
	if len(batch) > 0 {
		w.commitStart, w.oldestAppend = time.Now(), oldestAppend(batch, deferred)
	}
	return batch
}

// stop lets the writer end once its queue is empty, and waits for the end.
func (w *logWriter) stop() {
	w.mu.Lock()
	w.closing = true
	w.wake.Signal()
	w.mu.Unlock()
	<-w.done
}

// largeAppendBytes is the size of an append's values, in bytes, from which small appends may
// overtake the append.
const largeAppendBytes = 1 << 20

// valueBytes returns the size of the records' values.
func valueBytes(records []entry.Record) (n int) {
	for i := range records {
		if e := records[i].Entry; e != nil {
			n += len(e.Value)
		}
	}
	return n
}

// nextCommit splits the queue into what is written now and what is deferred. Otherwise a small
// write would wait for all earlier large values, of any partition.
//
//   - All small appends are written now, and then large ones, up to groupCommitBytes
//     together.
//   - Appends of one partition keep their order.
//   - Nothing overtakes an append that belongs to no partition, and such an append overtakes
//     nothing.
func nextCommit(queue []appendRequest) (next, deferred []appendRequest) {
	first := slices.IndexFunc(queue, func(r appendRequest) bool { return r.large })
	if first < 0 {
		return queue, nil
	}
	next = slices.Clone(queue[:first])
	var large []appendRequest
	largePartitions, deferredPartitions := map[partition.ID]bool{}, map[partition.ID]bool{}
	bytes := 0
	for i := first; i < len(queue); i++ {
		r := &queue[i]
		ids := r.partitions()
		if len(ids) == 0 {
			deferred = append(deferred, queue[i:]...)
			break
		}
		conflicts := func(of map[partition.ID]bool) bool {
			return slices.ContainsFunc(ids, func(id partition.ID) bool { return of[id] })
		}
		switch {
		case !r.large && !conflicts(largePartitions) && !conflicts(deferredPartitions):
			next = append(next, *r)
		case r.large && !conflicts(deferredPartitions) && (bytes == 0 || bytes+r.valueBytes <= groupCommitBytes):
			large = append(large, *r)
			bytes += r.valueBytes
			addAll(largePartitions, ids)
		default:
			deferred = append(deferred, *r)
			addAll(deferredPartitions, ids)
		}
	}
	return append(next, large...), deferred
}

func addAll(set map[partition.ID]bool, ids []partition.ID) {
	for _, id := range ids {
		set[id] = true
	}
}

// partitions returns the partitions of a request; none if the request concerns the whole log.
func (r *appendRequest) partitions() (ids []partition.ID) {
	switch {
	case r.rewrite != nil || r.newInterval:
	case r.internal != nil && r.internal.kind.hasPartition():
		return []partition.ID{r.internal.partition}
	}
	for i := range r.records {
		ids = append(ids, r.records[i].Partition)
	}
	return ids
}

// oldestAppend returns when the oldest request of nextCommit's results was queued. Three runs are
// in order of time: the small requests of next, its large ones, and the deferred ones.
func oldestAppend(next, deferred []appendRequest) time.Time {
	at := next[0].queuedAt
	if i := slices.IndexFunc(next, func(r appendRequest) bool { return r.large }); i >= 0 && next[i].queuedAt.Before(at) {
		at = next[i].queuedAt
	}
	if len(deferred) > 0 && deferred[0].queuedAt.Before(at) {
		at = deferred[0].queuedAt
	}
	return at
}

// queueAllowance is how long an append may wait in the queue before the wait counts as a stall. A
// replica that catches up appends more than its disk writes in a second, which does not mean that
// the disk hangs. But a disk that is several seconds behind delays all writes.
const queueAllowance = 3 * time.Second

// stall returns how long the disk seems to hang: see Engine.LogStall.
func (w *logWriter) stall() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.commitStart.IsZero() {
		return 0
	}
	return max(time.Since(w.commitStart), time.Since(w.oldestAppend)-queueAllowance)
}

// queueAge returns the age of the oldest append that is not synced; 0 if there is none.
func (w *logWriter) queueAge() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.commitStart.IsZero() {
		return 0
	}
	return time.Since(w.oldestAppend)
}
