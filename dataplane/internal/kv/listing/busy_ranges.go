package listing

import (
	"hash/maphash"
	"sync"
	"time"
)

// busyTime is how long a range counts as busy after a list has found it changing.
const busyTime = 10 * time.Second

// BusyRanges remembers the queries whose keys have changed while they were read, and have all fit into one page. Clients
// repeat such queries, and the first read of each repetition would be in vain too. A wrong answer costs a probe, or one
// hold of more keys than the page has. The zero value is ready for concurrent use.
type BusyRanges struct {
	mu    sync.Mutex
	slots [256]busyRange
}

type busyRange struct {
	hash  uint64
	until time.Time
}

// Contains returns the value for Query.IsBusy.
func (b *BusyRanges) Contains(q *Query) bool {
	hash := q.hash()
	b.mu.Lock()
	defer b.mu.Unlock()
	slot := b.slot(hash)
	return slot.hash == hash && q.Began.Before(slot.until)
}

// Note records the result of a query, which is empty after a failure. A range that may have outgrown its page is
// forgotten, because only a read can tell which of its keys a hold must cover.
func (b *BusyRanges) Note(q *Query, page *Page) {
	fitsIntoPage := page.At != nil && !page.More
	var until time.Time
	switch {
	case fitsIntoPage && page.HasMetChange:
		until = q.Began.Add(busyTime)
	case fitsIntoPage || !q.IsBusy:
		return
	}

	hash := q.hash()
	b.mu.Lock()
	defer b.mu.Unlock()
	*b.slot(hash) = busyRange{hash, until}
}

func (b *BusyRanges) slot(hash uint64) *busyRange { return &b.slots[hash%uint64(len(b.slots))] }

var querySeed = maphash.MakeSeed()

// hash identifies what decides where a query's page ends.
func (q *Query) hash() uint64 {
	type identity struct {
		start, end, delimiter string
		limit                 int
		hasValues             bool
	}
	keys := q.Range()
	return maphash.Comparable(querySeed, identity{string(keys.Start), string(keys.End), string(q.Delimiter), q.Limit, q.Values})
}
