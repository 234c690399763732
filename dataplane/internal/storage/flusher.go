package storage

import (
	"errors"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// Flushes are driven by pressure, which is the use of memory or of the WAL relative to its limit, so that 1 means full.
// A holder is a partition whose unflushed entries keep the oldest WAL segment from being removed.
// A WAL repair removes the segments in which the scrub has found corruption; see rewrite.go.

const (
	flushTick = 20 * time.Millisecond
	// idleFlushTick replaces flushTick while there is nothing to flush.
	idleFlushTick = 100 * time.Millisecond
	// minFlushPressure is the pressure below which only overdue memtables are flushed. A flush costs bbolt time
	// for each page that it changes, so one late flush is cheaper than two early ones.
	minFlushPressure = 0.5
	// maxPauseFactor is the pause after a flush at minFlushPressure, as a multiple of the flush's
	// duration. At pressure 1 there is no pause.
	maxPauseFactor = 6
	// rewritePressure is the pressure of the WAL from which entries that cannot be flushed are rewritten.
	rewritePressure = 2
	// rewriteInterval is the pause after unflushed entries were rewritten.
	rewriteInterval = 100 * time.Millisecond
	// failedFlushPause is the pause of all flushes after one has failed with a transient error.
	failedFlushPause = 100 * time.Millisecond
	// flushRetryDelay is the time before a flush or a WAL repair that failed for lack of space is retried.
	flushRetryDelay = time.Second
	// measureInterval is how long a result of usefulMemory is cached. With 4,096 replicas, computing that result costs
	// more than a flush.
	measureInterval = 250 * time.Millisecond
	// noRepair is flusher.repairBefore while no WAL repair runs. No batch has this index.
	noRepair = 0
)

// A flush costs at least two syncs, and writes at most the whole file. Delaying flushes therefore pays off only on a
// node with many replicas or a lot of data, and smaller nodes do not use all of MemtableSize. See usefulMemory.
const (
	minUsefulMemory   = 32 << 20
	memoryPerReplica  = 64 << 10
	memoryPerDataByte = 2
)

// flusher chooses the memtables that its workers flush, and truncates the WAL. It runs on its own goroutine, which owns
// all fields that change, except flushesDone.
type flusher struct {
	engine  *Engine
	workers *flushWorkers
	wake    chan struct{} // wake signals that flushesDone may be non-empty

	notBefore time.Time                  // no flush begins before this time
	isResting bool                       // the pause until notBefore follows a successful flush, not a failure
	retryAt   map[partition.ID]time.Time // when each failed flush may be retried

	listWaitBegan time.Time // since when the next flush has waited for lists, or zero; see keep_recent.go

	memoryLimit int64     // the last result of usefulMemory
	measuredAt  time.Time // the time of that result

	walCorrupt   chan struct{} // walCorrupt signals that a WAL repair was requested
	repairBefore uint64        // the running WAL repair removes the batches before this one; or noRepair

	unchecked []partition.ID // the partitions that the search for overdue memtables has yet to visit
	searchAt  time.Time      // when the next such search begins

	mu          sync.Mutex  // mu guards flushesDone
	flushesDone []flushDone // the flusher has not handled these yet

	stopping sync.Once
	quit     chan struct{} // stop closes quit, which also stops other goroutines of the engine
	done     chan struct{}
}

func newFlusher(e *Engine) *flusher {
	return &flusher{
		engine:      e,
		workers:     newFlushWorkers(e),
		wake:        make(chan struct{}, 1),
		retryAt:     map[partition.ID]time.Time{},
		memoryLimit: min(minUsefulMemory, e.options.MemtableSize),
		walCorrupt:  make(chan struct{}, 1),
		searchAt:    time.Now().Add(overdueInterval),
		quit:        make(chan struct{}),
		done:        make(chan struct{}),
	}
}

// stop stops the flusher after the running flushes, and waits for it to exit.
func (f *flusher) stop() {
	f.stopping.Do(func() { close(f.quit) })
	<-f.done
}

// flushDone reports that a partition's file contains all entries up to sequence, and that the flushed
// record in the WAL is synced.
type flushDone struct {
	id         partition.ID
	generation uint64
	sequence   uint64
}

// isRepairingWAL reports whether a WAL repair is running.
func (f *flusher) isRepairingWAL() bool { return f.repairBefore != noRepair }

// run handles the flusher's events until it is stopped. New work begins only at a tick, or when a flush has ended.
func (f *flusher) run() {
	defer close(f.done) // this runs last, so that stop also waits for the workers
	f.workers.start()
	defer f.workers.stop()
	tick := time.NewTimer(flushTick)
	defer tick.Stop()

	var idleEnded <-chan struct{}
	for {
		select {
		case <-f.quit:
			return
		case <-f.wake:
			f.handleFlushesDone()
		case <-f.repairRequests():
			f.beginWALRepair()
		case <-idleEnded:
			idleEnded = nil
			tick.Reset(flushTick)
		case job := <-f.workers.ended:
			if err := f.endFlush(job); err != nil {
				f.engine.fail(err)
				return
			}
			f.beginDueWork()
			idleEnded = f.scheduleTick(tick)
		case now := <-tick.C:
			f.engine.writer.writeIdleRecord(now)
			f.beginDueWork()
			idleEnded = f.scheduleTick(tick)
		}
	}
}

// repairRequests returns the channel that signals a request for a WAL repair. It is nil during a repair, so that the
// next request waits, because each repair preallocates a segment.
func (f *flusher) repairRequests() <-chan struct{} {
	if f.isRepairingWAL() {
		return nil
	}
	return f.walCorrupt
}

// scheduleTick resets the timer. While the WAL is idle, the flusher may sleep longer, and the returned channel wakes it
// at the next append. Otherwise the channel is nil.
func (f *flusher) scheduleTick(tick *time.Timer) (idleEnded <-chan struct{}) {
	next := f.tickInterval()
	idleEnded = f.engine.writer.whileIdle()
	if idleEnded != nil && next == idleFlushTick {
		next = idlePollInterval
	}
	tick.Reset(next)
	return idleEnded
}

// tickInterval returns the time until the next check of the pressure.
func (f *flusher) tickInterval() time.Duration {
	memory, wal := f.pressure()
	hasWork := max(memory, wal) >= minFlushPressure || f.isRepairingWAL() || len(f.unchecked) > 0
	if !hasWork {
		return idleFlushTick
	}
	return flushTick
}

// pressure returns the size of the unflushed entries relative to memoryLimit, and the size of the WAL relative to
// walLimit.
func (f *flusher) pressure() (memory, wal float64) {
	memory = float64(f.engine.retention.unflushedBytes.Load()) / float64(f.memoryLimit)
	wal = float64(f.engine.retention.bytes()) / float64(f.engine.options.walLimit())
	return memory, wal
}

// usefulMemory returns the limit of unflushed entries in memory for the current replicas, in bytes.
func (e *Engine) usefulMemory() int64 {
	var sum int64
	for _, size := range e.Sizes {
		sum += memoryPerReplica + memoryPerDataByte*size.Bytes
		if sum >= e.options.MemtableSize {
			break
		}
	}
	return min(max(sum, minUsefulMemory), e.options.MemtableSize)
}

// beginDueWork begins the flushes that the pressure asks for. If none runs, it continues a WAL repair.
func (f *flusher) beginDueWork() {
	f.handleFlushesDone()
	for !f.isPaused() {
		if !f.beginNextFlush() {
			break
		}
	}
	if f.isRepairingWAL() && f.workers.isIdle() && !time.Now().Before(f.notBefore) {
		f.continueWALRepair()
	}
}

// beginNextFlush begins one flush, if a partition needs one and a worker may take it.
func (f *flusher) beginNextFlush() (hasBegun bool) {
	// Measure only under pressure, so that an idle node does not keep visiting its replicas.
	memory, wal := f.pressure()
	if memory >= minFlushPressure && time.Since(f.measuredAt) >= measureInterval {
		f.memoryLimit = f.engine.usefulMemory()
		f.measuredAt = time.Now()
		memory, wal = f.pressure()
	}

	urgency := flushUrgency(max(memory, wal))
	if !f.workers.hasRoom(urgency) {
		return false
	}
	id, found := f.chooseOrRewrite(memory, wal)
	if found && f.waitsForList(id, max(memory, wal)) {
		return false
	}
	f.listWaitBegan = time.Time{}
	return found && f.workers.begin(id, urgency)
}

// maxUrgency is the urgency at which all workers flush without a pause.
const maxUrgency = 1

// flushUrgency rises linearly from 0 at minFlushPressure to maxUrgency at pressure 1.
func flushUrgency(pressure float64) float64 {
	urgency := (pressure - minFlushPressure) / (1 - minFlushPressure)
	return min(max(0, urgency), maxUrgency)
}

// chooseOrRewrite returns the partition to flush at these pressures. If no flush can shorten a WAL that is too long,
// it rewrites the oldest entries.
func (f *flusher) chooseOrRewrite(memory, wal float64) (partition.ID, bool) {
	// Overdue memtables (see overdue.go) have priority until memory or the WAL is full, and come last from then on.
	pressure := max(memory, wal)
	if pressure < 1 {
		if id, found := f.nextOverdue(); found {
			return id, true
		}
	}
	if pressure < minFlushPressure {
		return 0, false
	}

	// Only the flush of a holder shortens the WAL, so holders come first if the WAL is the scarcer resource, or is far
	// too long.
	if wal >= memory || wal >= rewritePressure {
		_, holders := f.engine.retention.oldestHolders()
		if id, found := f.largestHolder(holders); found {
			return id, true
		}
		// A running flush of a holder is about to release its entries, which makes a rewrite unnecessary.
		if wal >= rewritePressure && !f.workers.isFlushingAny(holders) {
			f.rewriteOldest()
		}
	}

	if memory >= minFlushPressure {
		if id, found := f.largestMemtable(); found {
			return id, true
		}
	}
	return f.nextOverdue()
}

// endFlush handles the result of a flush and sets the pause that follows it. It returns only errors that must stop
// the engine, which excludes a lack of space and problems of a single replica.
func (f *flusher) endFlush(job flushJob) error {
	f.workers.release(job)
	switch err := job.err; {
	case errors.Is(err, disk.ErrTransient):
		f.scheduleRetry(job.id, err)
	case errors.Is(err, ErrClosed) || errors.Is(err, ErrNoReplica) || disk.IsCorrupt(err):
		// The flush has already reported any corruption. Pause, because the partition may be chosen again.
		f.pauseFor(flushTick)
	case err != nil:
		return err
	default:
		delete(f.retryAt, job.id)
		f.pauseFor(time.Duration(float64(job.took) * maxPauseFactor * (1 - job.urgency)))
		f.isResting = true
	}
	return nil
}

// scheduleRetry postpones a partition's flush after a transient error. It logs only the first failure in a row.
func (f *flusher) scheduleRetry(id partition.ID, err error) {
	_, hasFailedBefore := f.retryAt[id]
	isWaitingForWAL := errors.Is(err, errNotLogged)
	if !hasFailedBefore && !isWaitingForWAL {
		f.engine.options.Logger.Warn("flush failed; retrying until it succeeds", "partition", id.String(), "err", err)
	}

	f.retryAt[id] = time.Now().Add(flushRetryDelay)
	f.pauseFor(failedFlushPause) // a smaller partition may fit
}

// canFlush reports whether a flush of the partition may begin.
func (f *flusher) canFlush(id partition.ID, now time.Time) bool {
	return !f.workers.isFlushing(id) && !now.Before(f.retryAt[id])
}

// pauseFor delays the next flush of any partition.
func (f *flusher) pauseFor(d time.Duration) {
	f.notBefore = time.Now().Add(d)
	f.isResting = false
}

// isPaused reports whether the next flush must wait. Because the rest after a slow flush can be long, it is cut short
// as soon as writes are slowed down.
func (f *flusher) isPaused() bool {
	if f.isResting && f.engine.SlowsWrites() {
		return false
	}
	return time.Now().Before(f.notBefore)
}

// largestHolder returns the partition with the largest memtable among those whose flush helps to
// remove the oldest WAL segment. holders is the result of retention.oldestHolders.
func (f *flusher) largestHolder(holders map[partition.ID]uint64) (id partition.ID, found bool) {
	return f.largestWhere(func(id partition.ID, p *Partition) bool {
		firstHeld, isHolder := holders[id]
		applied, _ := p.Applied()
		return isHolder && applied.Sequence >= firstHeld // a flush writes only applied entries
	})
}

// largestMemtable returns the partition with the largest memtable.
func (f *flusher) largestMemtable() (id partition.ID, found bool) {
	return f.largestWhere(func(partition.ID, *Partition) bool { return true })
}

// largestWhere returns the partition with the largest memtable among the eligible ones that a
// flush could write now.
func (f *flusher) largestWhere(eligible func(partition.ID, *Partition) bool) (best partition.ID, found bool) {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()

	largest := int64(-1) // even an empty memtable can be chosen
	now := time.Now()
	for id, h := range f.engine.handles {
		if h.current == nil || !f.canFlush(id, now) {
			continue
		}
		if bytes, unflushed := h.current.unflushedSize(); unflushed && bytes > largest && eligible(id, h.current) {
			best = id
			largest = bytes
			found = true
		}
	}
	return best, found
}

// notifyFlushDone tells the flusher that the flushed record is synced. It runs on the WAL
// writer's goroutine and must not block.
func (f *flusher) notifyFlushDone(n flushDone) {
	f.mu.Lock()
	f.flushesDone = append(f.flushesDone, n)
	f.mu.Unlock()
	select {
	case f.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// handleFlushesDone releases the entries of all completed flushes, and truncates the WAL if possible.
func (f *flusher) handleFlushesDone() {
	f.mu.Lock()
	done := f.flushesDone
	f.flushesDone = nil
	f.mu.Unlock()

	for _, n := range done {
		f.handleFlushDone(n)
	}
	if len(done) > 0 {
		f.truncateWAL()
	}
}

// handleFlushDone releases the entries of a flush.
func (f *flusher) handleFlushDone(n flushDone) {
	if !f.engine.isCurrentReplica(n.id, n.generation) {
		return
	}

	// Retention checks the generation once more, because the partition may have been created again meanwhile.
	f.engine.retention.releaseFlushed(n.id, n.generation, n.sequence)
	if onFlushed := f.engine.onFlushed.Load(); onFlushed != nil {
		(*onFlushed)(n.id, n.sequence)
	}
}

// truncateWAL removes the WAL segments that are not needed. The checkpoint at the start of the
// first remaining segment stands for the removed ones, so that checkpoint must already be synced.
func (f *flusher) truncateWAL() {
	first := f.engine.retention.firstNeeded()
	isSynced := first <= f.engine.wal.LastIndex()
	if !isSynced {
		return
	}
	if f.engine.retention.dropBefore(first) {
		f.truncateBefore(first)
	}
}

// truncateBefore removes the WAL segments before a batch, and reports whether the removal succeeded.
func (f *flusher) truncateBefore(first uint64) bool {
	f.engine.retention.assertMayTruncate(first, f.engine.wal.LastIndex())

	err := f.engine.wal.TruncateBefore(first)
	switch {
	case err == nil:
		return true
	case errors.Is(err, disk.ErrTransient):
		f.engine.options.Logger.Warn("WAL not truncated; the next truncation also removes these batches",
			"batch", first, "err", err)
	default:
		f.engine.fail(err)
	}
	return false
}
