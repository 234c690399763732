package storage

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// compactPollInterval is the time between checks for a full disk.
	compactPollInterval = time.Second
	// compactInterval is the time between checks for candidates while the disk has free space.
	compactInterval = 10 * time.Second
	// compactRetryDelay is how long a file is skipped after its compaction failed.
	compactRetryDelay = time.Minute
	// fullDiskFlushInterval is the time between flushes of all partitions while the disk is full.
	// Deletes free no pages before their flush, and the WAL is truncated only after flushes.
	fullDiskFlushInterval = 5 * time.Second
	// urgentRateFactor is how many times faster files are compacted while the disk is full, and
	// on request.
	urgentRateFactor = 4
)

// Compactions leave a fraction of Options.DiskReserve free, which these divisors determine. See chooseKeepFree.
const (
	keepFreeDivisor           = 4
	lastResortKeepFreeDivisor = 16
)

// errNoSpace ends a compaction that would take disk space from the WAL.
var errNoSpace = errors.New("the disk became too full")

// compactor compacts partition files that contain a lot of free space, one at a time, on its own goroutine.
type compactor struct {
	engine    *Engine
	rate      int64 // bytes written per second
	automatic bool  // if false, only Compact starts compactions
	quit      <-chan struct{}

	// Only the compactor's goroutine uses these fields.
	candidates    map[partition.ID]*compactionCandidate
	flushedAt     time.Time // when flushAll last ended
	nextCheckAt   time.Time // when to look for candidates again while the disk has free space
	warnedNoSpace bool      // the compactor has logged that the disk is too full for compactions
	keepFree      int64     // disk space that compactions leave for the WAL and for flushes, in bytes

	unfinishedBytes atomic.Int64 // size of the file that is being written
	reclaimable     atomic.Int64 // estimate of what compactions would free, in bytes

	requests chan struct{} // requests signals a call of Compact

	mu     sync.Mutex // mu guards status
	status CompactionStatus
}

func newCompactor(e *Engine) *compactor {
	c := &compactor{
		engine:     e,
		rate:       e.options.CompactRate,
		automatic:  true,
		quit:       e.flusher.quit,
		candidates: map[partition.ID]*compactionCandidate{},
		requests:   make(chan struct{}, 1),
	}
	if c.rate < 0 { // a negative Options.CompactRate turns automatic compactions off
		c.rate = defaultCompactRate
		c.automatic = false
	}
	return c
}

func (c *compactor) run() {
	tick := time.NewTicker(compactPollInterval)
	defer tick.Stop()

	for {
		select {
		case <-c.quit:
			return
		case <-c.requests:
			c.serveRequest()
		case now := <-tick.C:
			if c.automatic {
				c.compactIfDue(now)
			}
		}
	}
}

// serveRequest runs the compaction that Compact has requested.
func (c *compactor) serveRequest() {
	c.flushAll()
	c.compactFiles(urgentThreshold, requestedCompaction)
	c.updateStatus(func(t *CompactionStatus) { t.Running = false })
}

// compactIfDue compacts files at every call while the disk is full, and otherwise once per compactInterval.
func (c *compactor) compactIfDue(now time.Time) {
	switch {
	case c.engine.DiskFull():
		if c.isFlushDue() {
			c.flushAll()
		}
		c.compactFiles(urgentThreshold, automaticCompaction)
	case !now.Before(c.nextCheckAt):
		c.warnedNoSpace = false
		c.compactFiles(normalThreshold, automaticCompaction)
		c.nextCheckAt = time.Now().Add(compactInterval)
	}
}

// isFlushDue reports whether a full disk would call for another flushAll by now.
func (c *compactor) isFlushDue() bool { return time.Since(c.flushedAt) >= fullDiskFlushInterval }

// flushAll flushes all partitions, the smallest memtable first, until the next one does not fit
// on the disk. It also waits for a flush that is running.
func (c *compactor) flushAll() {
	c.chooseKeepFree(0 /* need */)
	defer func() { c.flushedAt = time.Now() }()

	bytes := map[partition.ID]int64{}
	for _, id := range c.engine.partitionIDs() {
		_, p, err := c.engine.lookup(id)
		if err != nil {
			continue // the replica is gone
		}
		if n, unflushed := p.unflushedSize(); unflushed || p.isFlushing() {
			bytes[id] = n
		}
	}

	bySize := func(a, b partition.ID) int { return cmp.Compare(bytes[a], bytes[b]) }
	for _, id := range slices.SortedFunc(maps.Keys(bytes), bySize) {
		if c.isStopped() || bytes[id] > c.usableSpace() {
			return
		}
		_ = c.engine.flush(id, false /* force */) // the flusher retries and logs a failed flush
	}
}

func (c *compactor) isStopped() bool {
	select {
	case <-c.quit:
		return true
	default:
		return false
	}
}

// usableSpace returns how many bytes compactions may use now, which is none if the disk cannot be measured.
func (c *compactor) usableSpace() int64 {
	free, err := c.engine.options.FreeSpace(c.engine.options.Dir)
	if err != nil {
		return 0
	}
	return free - c.keepFree
}

// chooseKeepFree sets keepFree for a compaction that requires need bytes. It is normally a quarter of the disk reserve.
// If the disk is full and the compaction does not fit, it is only a sixteenth, which is four WAL segments by default,
// because flushes of accepted writes may have used the rest, and only a compaction can free space then.
func (c *compactor) chooseKeepFree(need int64) {
	c.keepFree = c.engine.options.DiskReserve / keepFreeDivisor
	if need > c.usableSpace() && c.engine.DiskFull() {
		c.keepFree = c.engine.options.DiskReserve / lastResortKeepFreeDivisor
	}
}

// compactionCause says what has started a compaction.
type compactionCause uint8

const (
	automaticCompaction compactionCause = iota
	requestedCompaction                 // Compact was called, so the compaction runs faster and reports its progress
)

// compactFiles compacts the files that meet a threshold. It begins with the smallest, which frees space for the
// next one.
func (c *compactor) compactFiles(threshold compactionThreshold, cause compactionCause) {
	files := c.measureCandidates(threshold)
	c.reportProgress(cause, func(t *CompactionStatus) { t.Candidates = len(files) })

	var done CompactionStatus
	for i, id := range files {
		if c.engine.DiskFull() && c.isFlushDue() {
			if cause == automaticCompaction {
				break // compactIfDue flushes next, and the flushed deletes may change the candidates
			}
			c.flushAll()
		}

		candidate := c.candidates[id]
		need := candidate.neededSpace()
		if i == 0 { // only the smallest file decides how much of the reserve may be used
			c.chooseKeepFree(need)
		}
		if need > c.usableSpace() {
			remaining := len(files) - i // the files are sorted by size, so none of the later ones fits either
			c.warnNoSpace(remaining, need)
			c.reportProgress(cause, func(t *CompactionStatus) { t.Skipped += remaining })
			break
		}

		before, after, err := c.compact(id, candidate, cause)
		if c.isStopped() {
			return
		}
		if err != nil {
			c.reportProgress(cause, func(t *CompactionStatus) { t.Skipped++ })
			continue
		}
		c.reportProgress(cause, func(t *CompactionStatus) { t.addFile(before, after) })
		done.addFile(before, after)
	}

	if done.Files > 0 {
		c.engine.options.Logger.Info("partition files compacted",
			"files", done.Files, "before", done.BytesBefore, "after", done.BytesAfter)
	}
}

// warnNoSpace logs once that compactions cannot free space on a full disk.
func (c *compactor) warnNoSpace(files int, need int64) {
	if !c.warnedNoSpace && c.engine.DiskFull() {
		c.warnedNoSpace = true
		c.engine.options.Logger.Warn(
			"disk too full to compact partition files: delete more keys, remove other files, or empty the quarantine",
			"files", files, "need", need, "free", c.engine.DiskFree())
	}
}

// compact compacts one file, and returns its size before and after.
func (c *compactor) compact(
	id partition.ID, candidate *compactionCandidate, cause compactionCause,
) (before, after int64, err error) {
	defer c.unfinishedBytes.Store(0)
	err = c.engine.compactFile(id, c.newBatchThrottle(cause))
	if err != nil {
		candidate.notBefore = time.Now().Add(compactRetryDelay)
		isObsolete := errors.Is(err, errReplaced) || errors.Is(err, ErrClosed) || partitionfile.IsClosed(err)
		if !isObsolete {
			c.engine.options.Logger.Warn("partition file not compacted; retrying in a minute or later",
				"partition", id.String(), "err", err)
		}
		return 0, 0, err
	}

	before = candidate.Size
	if compacted := c.refreshCandidate(id); compacted != nil {
		compacted.calibrate()
		after = compacted.Size
	}

	c.updateReclaimable()
	c.engine.metrics.compactions.Inc()
	c.engine.metrics.compactedBytes.Add(float64(max(0, before-after)))
	return before, after, nil
}

// newBatchThrottle returns the function that one compaction calls after each batch, with the size of its new file.
func (c *compactor) newBatchThrottle(cause compactionCause) func(size int64) error {
	began := time.Now()
	written := int64(0)
	return func(size int64) error {
		c.unfinishedBytes.Store(size)
		if c.usableSpace() < 0 {
			return errNoSpace
		}

		rate := c.rate
		if cause == requestedCompaction || c.engine.DiskFull() {
			rate *= urgentRateFactor
		}
		if !c.throttle(began, size-written, rate) {
			return ErrClosed
		}
		began = time.Now()
		written = size
		return nil
	}
}

// throttle sleeps until the bytes written since began are within the rate. It returns false if the engine
// closes.
func (c *compactor) throttle(began time.Time, bytes, rate int64) bool {
	target := time.Duration(float64(bytes) / float64(rate) * float64(time.Second))
	return sleep(c.quit, target-time.Since(began))
}
