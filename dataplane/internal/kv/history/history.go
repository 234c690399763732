// Package history keeps the newest committed entries of a node's replicas in memory, so that watches
// can follow them and resume after a disconnect. Package storage adds the entries that it applies.
//
// The entries are stored encoded, in blocks without pointers. A node keeps up to a million of them, and the garbage
// collector would otherwise follow their pointers in every cycle. Only entries with large values stay decoded.
package history

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Log manages the histories of all replicas of a node. Their total size is limited: the
// oldest entries are dropped first. It is safe for concurrent use.
type Log struct {
	limit   int64       // the size limit, in bytes
	watched atomic.Bool // a watch was seen in the cluster, so the whole limit is used

	mu        sync.Mutex
	bytes     int64
	chunks    []chunk       // the oldest chunk is first
	changed   chan struct{} // the next entries close this channel; nil if no goroutine waits
	keepTimer *time.Timer   // the timer that ends KeepAllFor; nil if none is in effect
}

// chunk accounts for the entries of one call to Add.
type chunk struct {
	history *History
	last    uint64 // the sequence of the last entry
	bytes   int64
}

// Until a node learns of a watch in the cluster, it keeps 1/unwatchedShare of its limit, and at least
// minUnwatched bytes. That covers the time until the node learns of one.
const (
	unwatchedShare = 32
	minUnwatched   = 8 << 20
)

// NewLog returns an empty log. It uses only a part of the limit until MarkWatched or KeepAllFor is called.
func NewLog(limit int64) *Log { return &Log{limit: limit} }

// MarkWatched makes the log use its whole limit from now on.
func (l *Log) MarkWatched() { l.watched.Store(true) }

// KeepAllFor makes the log use its whole limit for some time from now on. Then the log drops the excess.
func (l *Log) KeepAllFor(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.keepTimer != nil {
		l.keepTimer.Reset(d)
		return
	}
	l.keepTimer = time.AfterFunc(d, func() {
		l.mu.Lock()
		l.keepTimer = nil
		l.trimAndUnlock()
	})
}

// currentLimit returns the size limit that applies now. The caller holds mu.
func (l *Log) currentLimit() int64 {
	if l.watched.Load() || l.keepTimer != nil {
		return l.limit
	}
	return min(l.limit, max(l.limit/unwatchedShare, minUnwatched))
}

// Changed returns a channel that is closed when any replica applies entries.
func (l *Log) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	return l.changed
}

// Bytes returns the size of all entries.
func (l *Log) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// History contains the newest entries of one replica. It is safe for concurrent use.
type History struct {
	log  *Log // without a log, no entries are kept
	last atomic.Uint64

	mu     sync.Mutex
	first  uint64  // the sequence of the oldest entry; it exceeds last if the history is empty
	blocks []block // the blocks reach last without gaps; the oldest may begin before first
}

// Begin returns an empty history for a replica that has applied all entries up to the given sequence. If l is nil, the
// history tracks the last sequence, but keeps no entries.
func (l *Log) Begin(applied uint64) *History {
	h := &History{log: l, first: applied + 1}
	h.last.Store(applied)
	return h
}

// keepsEntries reports whether the history stores entries, rather than only the last sequence.
func (h *History) keepsEntries() bool { return h.log != nil }

// Last returns the sequence of the last applied entry.
func (h *History) Last() uint64 { return h.last.Load() }

// Add adds the entries that the replica has just applied. They follow the last one without a gap.
func (h *History) Add(entries []*entry.Entry) {
	if len(entries) == 0 {
		return
	}
	last := entries[len(entries)-1].Sequence
	if !h.keepsEntries() {
		h.last.Store(last)
		return
	}

	size := 0
	h.mu.Lock()
	for _, e := range entries {
		size += h.storeLocked(e)
	}
	h.last.Store(last)
	h.mu.Unlock()

	h.log.add(chunk{history: h, last: last, bytes: int64(size)})
}

// storeLocked appends an entry to the blocks, and returns how much memory it takes. The caller holds mu.
func (h *History) storeLocked(e *entry.Entry) (bytes int) {
	if len(e.Value) >= largeValue {
		large := *e // e may be a part of an array with all entries of a message
		// The block counts one entry, whose encoding is empty. The value keeps its whole array alive.
		h.blocks = append(h.blocks, block{first: e.Sequence, ends: []uint32{0}, large: &large})
		return e.Size() + cap(e.Value) - len(e.Value)
	}

	hasBlocks := len(h.blocks) > 0
	if !hasBlocks || h.blocks[len(h.blocks)-1].isFull() {
		h.blocks = append(h.blocks, newBlock(e.Sequence, hasBlocks))
	}
	return h.blocks[len(h.blocks)-1].add(e)
}

// add accounts for new entries, drops the oldest ones if there are too many, and wakes the waiters.
func (l *Log) add(c chunk) {
	l.mu.Lock()
	l.chunks = append(l.chunks, c)
	l.bytes += c.bytes
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
	l.trimAndUnlock()
}

// trimAndUnlock drops the oldest entries beyond the limit. It unlocks mu before the slow part.
func (l *Log) trimAndUnlock() {
	dropped := 0
	for limit := l.currentLimit(); l.bytes > limit && dropped < len(l.chunks); dropped++ {
		l.bytes -= l.chunks[dropped].bytes
	}
	oldest := l.chunks[:dropped]
	l.chunks = l.chunks[dropped:]
	l.mu.Unlock()

	for i := range oldest {
		oldest[i].history.dropUpTo(oldest[i].last)
		oldest[i] = chunk{}
	}
}

// dropUpTo drops the oldest entries. Calls may come out of order.
func (h *History) dropUpTo(sequence uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.first = max(h.first, sequence+1)
	n := 0
	for n < len(h.blocks) && h.blocks[n].end() <= h.first {
		h.blocks[n] = block{}
		n++
	}
	h.blocks = h.blocks[n:]
}

// largeValue is the size from which the history shares a value with the memtable instead of copying it. Copying values
// of 32 KiB made up 40 % of a node's allocations. At 8 MiB, it took 16 % of the CPU time and blocked the executor.
const largeValue = 16 << 10

// fullBlock is the size at which a block is full. It is small because even a quiet partition occupies a block, and
// because dropped entries take memory until their whole block is dropped.
const fullBlock = 4 << 10

// block stores encoded entries with consecutive sequences. Its bytes never change after they were added, so
// they may be read while others are added.
type block struct {
	first uint64   // the sequence of the first entry
	ends  []uint32 // where each entry ends in data
	data  []byte
	large *entry.Entry // the only entry of the block, in place of data; or nil
}

// newBlock returns an empty block. For a busy replica it preallocates the block, including room for the entry that
// crosses fullBlock.
func newBlock(first uint64, busy bool) block {
	if !busy {
		return block{first: first}
	}
	const typicalEntries = 32
	return block{first: first, data: make([]byte, 0, fullBlock+fullBlock/4), ends: make([]uint32, 0, typicalEntries)}
}

// isFull reports whether the next entry must begin a new block.
func (b *block) isFull() bool { return len(b.data) >= fullBlock || b.large != nil }

// add adds an entry, and returns how much memory it takes. That includes its share of the block's unused
// room and of Log.chunks, which is a third for small entries.
func (b *block) add(e *entry.Entry) (bytes int) {
	before := len(b.data)
	b.data = e.AppendTo(b.data)
	b.ends = append(b.ends, uint32(len(b.data)))

	const endBytes = 4 // one element of ends
	size := len(b.data) - before
	return size + min(size, fullBlock)/3 + endBytes
}

// end returns the sequence after the last entry.
func (b *block) end() uint64 { return b.first + uint64(len(b.ends)) }

// get returns the encoding of an entry, which must be in the block.
func (b *block) get(sequence uint64) []byte {
	i := sequence - b.first
	from := uint32(0)
	if i > 0 {
		from = b.ends[i-1]
	}
	return b.data[from:b.ends[i]]
}
