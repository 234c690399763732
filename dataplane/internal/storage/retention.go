package storage

import (
	"sort"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// retention tracks which part of the log is still needed. The log is divided into intervals of a
// few MiB. For each partition, retention keeps the entries that are not in the partition's file,
// and the intervals that have these entries. It is safe for concurrent use.
type retention struct {
	unflushedBytes atomic.Int64 // memory of all entries in unflushed

	mu        sync.Mutex
	intervals []logInterval // the oldest interval is first
	unflushed map[partition.ID]*unflushedLog
	// generations has the generation that each partition's entries belong to, if the generation has changed since the start.
	generations map[partition.ID]uint64
}

// unflushedLog has the entries of one partition that are not in its file.
type unflushedLog struct {
	spans   []intervalSpan // the spans are sorted by sequence and have no gaps; there is at least one
	entries []*entry.Entry // the entries of all spans
}

// logInterval is a file of the log. Its first batch starts with a checkpoint.
type logInterval struct {
	first uint64 // the index of the first batch identifies the interval
	bytes int64
}

// intervalSpan is the range of a partition's entries in one interval.
type intervalSpan struct {
	interval uint64 // the interval is named by logInterval.first
	min, max uint64 // the lowest and the highest sequence
}

func newRetention() *retention {
	return &retention{unflushed: map[partition.ID]*unflushedLog{}, generations: map[partition.ID]uint64{}}
}

// beginInterval begins an interval with the batch of that index.
func (r *retention) beginInterval(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intervals = append(r.intervals, logInterval{first: index})
}

// addBytes adds the size of a batch to the last interval.
func (r *retention) addBytes(bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intervals[len(r.intervals)-1].bytes += int64(bytes)
}

// add records an entry in the last interval. The entry replaces the partition's entries from its
// sequence on.
func (r *retention) add(id partition.ID, e *entry.Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.unflushed[id]
	if u == nil {
		u = &unflushedLog{}
		r.unflushed[id] = u
	}
	r.unflushedBytes.Add(unflushedCost(e) - u.truncate(e.Sequence))
	current := r.intervals[len(r.intervals)-1].first
	if last := len(u.spans) - 1; last >= 0 && u.spans[last].interval == current {
		u.spans[last].max = e.Sequence
	} else {
		u.spans = append(u.spans, intervalSpan{interval: current, min: e.Sequence, max: e.Sequence})
	}
	u.entries = append(u.entries, e)
}

// truncate removes the entries from a sequence on, and returns the memory that they took.
func (u *unflushedLog) truncate(sequence uint64) (freed int64) {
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

// forget removes all entries of a partition whose log is void.
func (r *retention) forget(id partition.ID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(id)
}

// beginGeneration is forget for a partition whose later entries belong to another replica.
func (r *retention) beginGeneration(id partition.ID, generation uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(id)
	r.generations[id] = generation
}

func (r *retention) forgetLocked(id partition.ID) {
	if u := r.unflushed[id]; u != nil {
		r.unflushedBytes.Add(-u.truncate(0))
		delete(r.unflushed, id)
	}
}

// flushed removes a partition's entries up to a sequence, which are in its file. flushed ignores the flush of an
// earlier generation, whose sequences mean other entries.
func (r *retention) flushed(id partition.ID, generation, sequence uint64) {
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
	u.entries = append([]*entry.Entry(nil), u.entries[done:]...)
}

// unflushedEntries returns a partition's entries that are not in its file, and about how many
// bytes they take in the log.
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

// entriesFrom returns a partition's unflushed entries from a sequence on, until they take maxBytes.
// more is true if there are later ones.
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

// rewritten records that the log has all unflushed entries of a partition in the intervals from
// first on.
func (r *retention) rewritten(id partition.ID, first uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if u := r.unflushed[id]; u != nil {
		for i := range u.spans {
			u.spans[i].interval = max(u.spans[i].interval, first)
		}
	}
}

// firstNeeded returns the index of the first batch that must be kept; 0 for an empty log.
func (r *retention) firstNeeded() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.intervals) == 0 {
		return 0
	}
	first := r.intervals[len(r.intervals)-1].first
	for _, u := range r.unflushed {
		first = min(first, u.spans[0].interval)
	}
	return first
}

// oldestHolders returns the oldest interval that must be kept, and the partitions that need that
// interval, each with its first entry there.
func (r *retention) oldestHolders() (first uint64, holders map[partition.ID]uint64) {
	first = r.firstNeeded()
	r.mu.Lock()
	defer r.mu.Unlock()
	holders = map[partition.ID]uint64{}
	for id, u := range r.unflushed {
		if u.spans[0].interval == first {
			holders[id] = u.spans[0].min
		}
	}
	return first, holders
}

// lastInterval returns the index of the first batch of the last interval.
func (r *retention) lastInterval() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.intervals[len(r.intervals)-1].first
}

// dropBefore forgets the intervals before the one that begins at index. It returns false if there
// were none.
func (r *retention) dropBefore(index uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.intervals)
	for len(r.intervals) > 1 && r.intervals[0].first < index {
		r.intervals = r.intervals[1:]
	}
	return len(r.intervals) < before
}

// bytes returns the size of the log.
func (r *retention) bytes() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	var sum int64
	for _, s := range r.intervals {
		sum += s.bytes
	}
	return sum
}

// unflushedOverhead is the memory of an unflushed entry beside its key and value, in bytes: the
// entry itself, and its places in the replica's log window, in retention and in the memtable. At a
// secondary the entry also keeps the rest of its encoding. Heap profiles show 370 bytes for a key and
// a value of 110 bytes.
const unflushedOverhead = 260

func unflushedCost(e *entry.Entry) int64 {
	return int64(len(e.Format) + len(e.Key) + len(e.Value) + unflushedOverhead*max(1, e.WriteCount()))
}
