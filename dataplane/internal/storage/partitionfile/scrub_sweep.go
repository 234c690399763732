package partitionfile

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sync"
	"unsafe"

	"github.com/cespare/xxhash/v2"
)

// maxSummaryBytes limits the memory of a scrub. With keys of 20 bytes it suffices for 2.4 GiB of leaves. The walk
// reads further leaves one by one.
const maxSummaryBytes = 32 << 20

// summaryLimit returns maxSummaryBytes, or less for a node with little memory.
func (m *PageMemory) summaryLimit() int {
	if m == nil {
		return maxSummaryBytes
	}
	return int(min(maxSummaryBytes, m.size/2))
}

// scrubSweep is the first phase of a scrub. It verifies leaves in the order of the file, and keeps a summary of each.
// The later walk of the tree uses the summary instead of reading the leaf. The sweep itself reports no damage: it skips
// a damaged leaf, which makes the walk read it.
//
// The sweep needs no transaction. bbolt overwrites a page only after an earlier commit has put the page into the
// freelist, so a summary is current if its page has not been in any freelist since the scrub began.
//
// Only forgetFreePages may run concurrently with the other methods.
type scrubSweep struct {
	mu sync.Mutex // guards plan, from which flushes remove pages
	// plan yields the disk requests. Its pages are those that have been in use ever since the scrub began, so they
	// also tell which summaries are current.
	plan sweep

	isDone    bool
	buffer    []byte           // the consecutive pages that the current step has read
	summaries []leafSummary    // in the order of their IDs
	lastKeys  []byte           // the last keys of all summaries, concatenated
	large     largeCollections // what the current Scrub.Step has found, in either phase
}

// leafSummary describes a leaf whose layout, key order and items are valid.
type leafSummary struct {
	sum          uint64 // the sum of itemSum over the items
	firstKeyHash uint64
	id, overflow uint32
	lastKeyAt    uint32 // offset in scrubSweep.lastKeys
	lastKeySize  uint16
	kind         uint8 // the bucketKind whose format the items have
}

// forgetFreePages removes the free pages from the plan. It must be called after each commit, before the next.
func (s *scrubSweep) forgetFreePages(f *File) {
	r := pageReader{file: f.handle, pageSize: f.pageSize}
	free, err := r.readNewestFreelist()

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.plan.pages = nil // any page may have been freed, so no summary can be trusted
		return
	}
	s.plan.pages.remove(free.ids)
}

// isUnchanged reports whether a page and its overflow pages have been in use since the scrub began.
func (s *scrubSweep) isUnchanged(id, overflow uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range overflow + 1 {
		if !s.plan.pages.has(id + i) {
			return false
		}
	}
	return true
}

// step reads and summarizes the next leaves. It reads up to maxBytes, and more only to complete the last leaf.
// It returns no error, because the walk reads every leaf without a summary, and reports any damage.
func (s *scrubSweep) step(r *pageReader, maxBytes int) {
	s.mu.Lock()
	first, count := s.plan.next(maxBytes)
	s.mu.Unlock()

	summaryBytes := len(s.summaries)*int(unsafe.Sizeof(leafSummary{})) + len(s.lastKeys)
	isFull := summaryBytes >= r.reserved.memory.summaryLimit()
	isAtEnd := count == 0 || first+uint64(count) > math.MaxUint32 // summaries store 32-bit page IDs
	s.buffer = s.buffer[:0]
	if isAtEnd || isFull {
		s.isDone = true
		return
	}
	if err := s.fill(r, first, count); err != nil {
		s.isDone = true // even the planned pages are unreadable, so the walk takes over
		return
	}
	if err := s.summarizeLeaves(r, first, count); err != nil {
		// Only the overflow of the last leaf is unreadable. The plan's position is still before those pages, so the
		// next step requests them again, and ends the sweep if they fail once more.
		return
	}

	// Do not request the overflow pages again that were read beyond the plan.
	pagesRead := len(s.buffer) / r.pageSize
	s.mu.Lock()
	s.plan.position = first + uint64(pagesRead)
	s.mu.Unlock()
}

// summarizeLeaves summarizes the leaves that begin in the buffer, which contains count pages from the ID first on. It
// extends the buffer if the last leaf overflows it.
func (s *scrubSweep) summarizeLeaves(r *pageReader, first uint64, count int) error {
	for index := 0; index < count; {
		startByte := index * r.pageSize
		p := decodePage(s.buffer[startByte:])
		isLeaf := p.id == first+uint64(index) && p.flags == leafPage // an overflow page has no header with its ID
		if !isLeaf || !s.isUnchanged(p.id, p.overflow()) {
			index++
			continue
		}

		leafPages := 1 + int(p.overflow())
		if err := s.fill(r, first, index+leafPages); err != nil {
			return err
		}
		endByte := startByte + leafPages*r.pageSize
		p.b = s.buffer[startByte:endByte] // fill may have replaced the buffer
		s.summarize(&p, r.pageSize)
		index += leafPages
	}
	return nil
}

// fill reads until the buffer, which begins with page first, contains count pages.
func (s *scrubSweep) fill(r *pageReader, first uint64, count int) error {
	size := count * r.pageSize
	if size > maxKeptBuffer {
		r.reserved.grow(int64(size))
	}
	if cap(s.buffer) < size {
		s.buffer = append(alignedBuffer(size, r.pageSize)[:0], s.buffer...)
	}

	for len(s.buffer) < size {
		filledBytes := len(s.buffer)
		nextPage := first + uint64(filledBytes/r.pageSize)
		s.buffer = s.buffer[:min(size, filledBytes+maxReadBytes)]
		if err := r.readPages(s.buffer[filledBytes:], nextPage); err != nil {
			return err
		}
	}
	return nil
}

// summarize adds the summary of a leaf, if the leaf is valid. A leaf does not name its bucket, so summarize tries each.
func (s *scrubSweep) summarize(p *page, pageSize int) {
	items, err := p.elements(pageSize)
	if err != nil || len(items) == 0 {
		return
	}

	last := items[len(items)-1].key
	if len(last) > math.MaxUint16 {
		return // lastKeySize cannot hold the size
	}

	for kind := range numBuckets {
		if sum, areValid := sumItems(kind, items); areValid {
			s.addSummary(p, kind, items, sum)
			return
		}
	}
}

// addSummary records a leaf whose items are valid for a bucket, and notes the large collections among them.
func (s *scrubSweep) addSummary(p *page, kind bucketKind, items []element, sum uint64) {
	last := items[len(items)-1].key
	s.summaries = append(s.summaries, leafSummary{
		sum:          sum,
		firstKeyHash: xxhash.Sum64(items[0].key),
		id:           uint32(p.id),
		overflow:     uint32(p.overflow()),
		lastKeyAt:    uint32(len(s.lastKeys)),
		lastKeySize:  uint16(len(last)),
		kind:         uint8(kind),
	})
	s.lastKeys = append(s.lastKeys, last...)

	for _, e := range items {
		s.large.note(kind, e.key, e.value)
	}
}

// sumItems returns the sum of a leaf's items, provided that all of them are valid items of the given bucket.
func sumItems(kind bucketKind, items []element) (sum uint64, areValid bool) {
	for _, e := range items {
		if e.isBucket || checkItem(kind, e.key, e.value) != nil {
			return 0, false
		}
		sum += itemSum(kind, e.key, e.value)
	}
	return sum, true
}

// sumOf returns the sum of a page's items, if a current summary proves all that the walk would verify. The page's
// parent sets the bounds [low, high).
func (s *scrubSweep) sumOf(id uint64, kind bucketKind, low, high []byte, free *freelist) (sum uint64, isProven bool) {
	i, found := slices.BinarySearchFunc(s.summaries, id, func(l leafSummary, id uint64) int {
		return cmp.Compare(uint64(l.id), id)
	})
	if !found {
		return 0, false
	}

	leaf := &s.summaries[i]
	overflow := uint64(leaf.overflow)
	beginsInBounds := low == nil || xxhash.Sum64(low) == leaf.firstKeyHash // a branch stores each child's first key
	endsInBounds := high == nil || bytes.Compare(s.lastKeys[leaf.lastKeyAt:][:leaf.lastKeySize], high) < 0
	isInUse := s.isUnchanged(id, overflow) && free.checkNotFree(id, id+overflow) == nil
	isInBounds := beginsInBounds && endsInBounds
	if bucketKind(leaf.kind) != kind || !isInBounds || !isInUse {
		return 0, false
	}
	return leaf.sum, true
}
