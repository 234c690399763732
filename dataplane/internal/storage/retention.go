package storage

import (
	"sort"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// retention tracks which part of the WAL is still needed. The WAL is divided into segments of a
// few MiB. For each partition, retention keeps the entries that are not in the partition's file,
// and the segments that contain them. It is safe for concurrent use.
type retention struct {
	unflushedBytes atomic.Int64 // memory of all entries in unflushed

	mu        sync.Mutex   // mu guards the fields below
	segments  []walSegment // the oldest segment is first
	unflushed map[partition.ID]*unflushedLog
	// generations records the current generation of each partition whose replica was replaced since Open.
	generations map[partition.ID]uint64
}

// unflushedLog holds the entries of one partition that are not in its file.
type unflushedLog struct {
	spans   []segmentSpan  // the spans are sorted by sequence and have no gaps; there is at least one
	entries []*entry.Entry // the entries of all spans
}

// walSegment is one file of the WAL. Its first batch starts with a checkpoint.
type walSegment struct {
	first uint64 // the index of the first batch identifies the segment
	bytes int64
}

// segmentSpan is the range of a partition's entries in one segment.
type segmentSpan struct {
	segment  uint64 // the segment is named by walSegment.first
	min, max uint64 // the lowest and the highest sequence
}

func newRetention() *retention {
	return &retention{unflushed: map[partition.ID]*unflushedLog{}, generations: map[partition.ID]uint64{}}
}

// beginSegment records a new segment that begins with the given batch.
func (r *retention) beginSegment(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.segments = append(r.segments, walSegment{first: index})
}

// addBytes adds the size of a batch to the last segment.
func (r *retention) addBytes(bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.segments[len(r.segments)-1].bytes += int64(bytes)
}

// add records an entry in the last segment. The entry replaces the partition's entries from its
// sequence on.
func (r *retention) add(id partition.ID, e *entry.Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()

	u := r.unflushed[id]
	if u == nil {
		u = &unflushedLog{}
		r.unflushed[id] = u
	}
	freed := u.truncate(e.Sequence)
	r.unflushedBytes.Add(unflushedCost(e) - freed)

	current := r.segments[len(r.segments)-1].first
	if last := len(u.spans) - 1; last >= 0 && u.spans[last].segment == current {
		u.spans[last].max = e.Sequence
	} else {
		u.spans = append(u.spans, segmentSpan{segment: current, min: e.Sequence, max: e.Sequence})
	}
	u.entries = append(u.entries, e)
}

// truncate removes the entries from a sequence on, and returns the memory that they took.
func (u *unflushedLog) truncate(sequence uint64) (freed int64) {
	// In the usual case, avoid touching an entry: that cache miss took a sixth of the WAL writer's CPU time.
	if n := len(u.spans); n > 0 && u.spans[n-1].max < sequence {
		return 0
	}

	for len(u.spans) > 0 {
		last := &u.spans[len(u.spans)-1]
		if last.min < sequence {
			last.max = min(last.max, sequence-1)
			break
		}
		u.spans = u.spans[:len(u.spans)-1]
	}

	for len(u.entries) > 0 && u.entries[len(u.entries)-1].Sequence >= sequence {
		freed += unflushedCost(u.entries[len(u.entries)-1])
		u.entries[len(u.entries)-1] = nil
		u.entries = u.entries[:len(u.entries)-1]
	}
	return freed
}

// forget removes all entries of a partition, so that they no longer keep any WAL segment.
func (r *retention) forget(id partition.ID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(id)
}

// beginGeneration is like forget, and also records that the partition's later entries belong to a new replica.
func (r *retention) beginGeneration(id partition.ID, generation uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(id)
	r.generations[id] = generation
}

func (r *retention) forgetLocked(id partition.ID) {
	if u := r.unflushed[id]; u != nil {
		freed := u.truncate(0)
		r.unflushedBytes.Add(-freed)
		delete(r.unflushed, id)
	}
}

// releaseFlushed removes a partition's entries up to sequence, which are now in its file. It ignores a flush of an
// earlier generation, whose sequences refer to different entries.
func (r *retention) releaseFlushed(id partition.ID, generation, sequence uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.unflushed[id]
	if u == nil || generation < r.generations[id] {
		return
	}

	for len(u.spans) > 0 && u.spans[0].max <= sequence {
		u.spans = u.spans[1:]
	}
	if len(u.spans) == 0 {
		r.forgetLocked(id)
		return
	}
	u.spans[0].min = max(u.spans[0].min, sequence+1)

	done := 0
	for done < len(u.entries) && u.entries[done].Sequence <= sequence {
		r.unflushedBytes.Add(-unflushedCost(u.entries[done]))
		done++
	}
	// Copy the rest, because the old array would keep the flushed entries in memory.
	u.entries = append([]*entry.Entry(nil), u.entries[done:]...)
}

// unflushedEntries returns a partition's entries that are not in its file, and about how many
// bytes they take in the WAL.
func (r *retention) unflushedEntries(id partition.ID) (entries []*entry.Entry, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if u := r.unflushed[id]; u != nil {
		entries = append(entries, u.entries...)
	}
	for _, e := range entries {
		bytes += int64(e.Size())
	}
	return entries, bytes
}

// entriesFrom returns a partition's unflushed entries starting at sequence, until their size reaches maxBytes.
// more reports whether further entries follow.
func (r *retention) entriesFrom(id partition.ID, sequence uint64, maxBytes int) (entries []*entry.Entry, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.unflushed[id]
	if u == nil {
		return nil, false
	}

	i := sort.Search(len(u.entries), func(i int) bool { return u.entries[i].Sequence >= sequence })
	for bytes := 0; i < len(u.entries) && bytes < maxBytes; i++ {
		entries = append(entries, u.entries[i])
		bytes += u.entries[i].Size()
	}
	return entries, i < len(u.entries)
}

// markRewritten records that all unflushed entries of a partition are now in the given segment or later ones.
func (r *retention) markRewritten(id partition.ID, segment uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if u := r.unflushed[id]; u != nil {
		for i := range u.spans {
			u.spans[i].segment = max(u.spans[i].segment, segment)
		}
	}
}

// firstNeeded returns the index of the first batch that must be kept; 0 for an empty WAL.
func (r *retention) firstNeeded() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.segments) == 0 {
		return 0
	}
	first := r.segments[len(r.segments)-1].first
	for _, u := range r.unflushed {
		first = min(first, u.spans[0].segment)
	}
	return first
}

// oldestHolders returns the oldest segment that must be kept, and its holders, which are the partitions that need that
// segment. The map contains the sequence of each holder's first unflushed entry.
func (r *retention) oldestHolders() (first uint64, holders map[partition.ID]uint64) {
	first = r.firstNeeded()
	r.mu.Lock()
	defer r.mu.Unlock()
	holders = map[partition.ID]uint64{}
	for id, u := range r.unflushed {
		if u.spans[0].segment == first {
			holders[id] = u.spans[0].min
		}
	}
	return first, holders
}

// needsOldSegment reports whether a partition has unflushed entries before the last segment.
func (r *retention) needsOldSegment(id partition.ID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.unflushed[id]
	return u != nil && u.spans[0].segment < r.segments[len(r.segments)-1].first
}

// lastSegment returns the index of the first batch of the last segment.
func (r *retention) lastSegment() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.segments[len(r.segments)-1].first
}

// dropBefore forgets the segments before the one that begins at index. It returns false if there
// were none.
func (r *retention) dropBefore(index uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.segments)
	for len(r.segments) > 1 && r.segments[0].first < index {
		r.segments = r.segments[1:]
	}
	return len(r.segments) < before
}

// bytes returns the size of the WAL.
func (r *retention) bytes() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	var sum int64
	for _, s := range r.segments {
		sum += s.bytes
	}
	return sum
}

// unflushedOverhead is the memory of an unflushed entry apart from its key and value, in bytes: the
// entry itself, and its places in the replica's log window, in retention and in the memtable. At a
// secondary the entry also keeps the rest of its encoding. Heap profiles show 370 bytes for a key and
// a value of 110 bytes.
const unflushedOverhead = 260

func unflushedCost(e *entry.Entry) int64 {
	return int64(len(e.Format) + len(e.Key) + len(e.Value) + unflushedOverhead*max(1, e.ItemCount()))
}
