package storage

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// maxLargeCollections is how many large collections a replica remembers.
const maxLargeCollections = 8

// LargeCollection is a Redis hash, list, set or sorted set that exceeds entry.LargeCollectionBytes.
type LargeCollection struct {
	Key   string
	Bytes int
}

// largeCollections contains the largest collections of a replica. No file stores them: Apply sees each one that grows,
// and the scrub finds those that have not been written since the replica was opened.
type largeCollections struct {
	largest []LargeCollection // the largest comes first
	// pendingKey is the key that the scrub is looking up. A write clears it, because the result may then be outdated.
	pendingKey string
}

// record notes the new value of a key. The size of a deleted key is 0.
func (l *largeCollections) record(key []byte, format entry.Format, size int) {
	if l.pendingKey == string(key) {
		l.pendingKey = ""
	}
	if len(l.largest) > 0 {
		l.largest = slices.DeleteFunc(l.largest, func(c LargeCollection) bool { return c.Key == string(key) })
	}
	if format.IsLargeCollection(size) {
		l.largest = append(l.largest, LargeCollection{string(key), size})
		slices.SortStableFunc(l.largest, func(a, b LargeCollection) int { return cmp.Compare(b.Bytes, a.Bytes) })
		l.largest = l.largest[:min(len(l.largest), maxLargeCollections)]
	}
}

// measureCollection records the current value of a key that the scrub has found in the file.
func (p *Partition) measureCollection(key string) {
	p.mu.Lock()
	p.large.pendingKey = key
	p.mu.Unlock()

	_, size, version, _, err := p.GetUpTo(partitionfile.ForMaintenance, []byte(key), partitionfile.OnlySize)
	if err != nil {
		return // GetUpTo reports corruption itself
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.large.pendingKey == key {
		p.large.record([]byte(key), version.Format, size)
	}
}

// LargeCollections calls yield with the largest collections of each replica. It does not wait for the disk.
func (e *Engine) LargeCollections(yield func(partition.ID, LargeCollection) bool) {
	for _, id := range e.partitionIDs() {
		_, p, err := e.lookup(id)
		if err != nil {
			continue // the replica is gone
		}
		p.mu.RLock()
		largest := slices.Clone(p.large.largest)
		p.mu.RUnlock()

		for _, c := range largest {
			if !yield(id, c) {
				return
			}
		}
	}
}

func (e *Engine) largestCollectionBytes() float64 {
	largest := 0
	for _, c := range e.LargeCollections {
		largest = max(largest, c.Bytes)
	}
	return float64(largest)
}
