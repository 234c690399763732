package partitionfile

import "math/bits"

// Flushes scatter the leaves of a file, so a reader in key order needs a disk request for each leaf. The scrub,
// snapshots and compactions first sweep the file instead: they read it in its own order, in large requests.

// minRequestBytes is the minimum cost of a disk request. A cloud disk of 3,000 IOPS and 125 MB/s transfers about this
// much in the time of one request.
const minRequestBytes = 64 << 10

// sweep divides a set of pages into requests, in the order of the file. The zero value has no pages.
type sweep struct {
	pages    pageSet
	pageSize int
	position uint64 // the sweep has passed all pages with lower IDs
}

// next returns the next request, of at most maxBytes or one page. A request includes pages outside the set if reading
// them costs less than a separate request would. count is 0 at the end.
func (s *sweep) next(maxBytes int) (first uint64, count int) {
	first, found := s.pages.firstFrom(s.position)
	if !found {
		return 0, 0
	}

	maxPages := maxBytes / s.pageSize
	maxGap := minRequestBytes / s.pageSize
	count = 1
	for i := 1; i < maxPages && i-count <= maxGap; i++ {
		if s.pages.has(first + uint64(i)) {
			count = i + 1
		}
	}
	s.position = first + uint64(count)
	return first, count
}

// pageSet is a set of page IDs, with a bit for each page of the file.
type pageSet []uint64

func newPageSet(pageCount uint64) pageSet { return make(pageSet, (pageCount+63)/64) }

func (s pageSet) has(id uint64) bool { return id/64 < uint64(len(s)) && s[id/64]&(1<<(id%64)) != 0 }

func (s pageSet) add(id uint64) { s[id/64] |= 1 << (id % 64) }

func (s pageSet) remove(ids []uint64) {
	for _, id := range ids {
		if s.has(id) {
			s[id/64] &^= 1 << (id % 64)
		}
	}
}

// firstFrom returns the lowest member that is not less than id.
func (s pageSet) firstFrom(id uint64) (first uint64, found bool) {
	for id/64 < uint64(len(s)) {
		if rest := s[id/64] >> (id % 64); rest != 0 {
			return id + uint64(bits.TrailingZeros64(rest)), true
		}
		id += 64 - id%64 // continue at the start of the next word
	}
	return 0, false
}

// planFileSweep returns a sweep of the pages in use. These are exact only if the caller holds the write lock. If the
// freelist is damaged, the sweep is empty, which only makes its user slower.
func (f *File) planFileSweep() sweep {
	r := pageReader{file: f.handle, pageSize: f.pageSize}
	free, err := r.readNewestFreelist()
	if err != nil {
		return sweep{}
	}

	pages := newPageSet(r.pageCount)
	for id := uint64(metaPages); id < r.pageCount; id++ {
		pages.add(id)
	}
	pages.remove(free.ids)
	return sweep{pages: pages, pageSize: f.pageSize}
}
