package partitionfile

import (
	"maps"
	"slices"
)

// checkLoops returns an error if a branch page of a transaction leads back to itself. bbolt would follow the loop
// until the stack or the heap is exhausted, and Go cannot recover from either.
//
// checkLoops ignores all other damage, which reads and the scrub report: the rest of such a file can still serve.
func (f *File) checkLoops(txID int) error {
	pages := &pageReader{file: f.handle, pageSize: f.pageSize}
	m, _, err := pages.readMetaPage(uint64(txID) % 2) // bbolt has verified the page
	if err != nil {
		return err
	}
	pages.pageCount = m.pageCount
	free, _ := pages.readFreelist(m.freelist)
	buckets, _ := pages.readBuckets(m.root)
	trees := slices.AppendSeq([]bucketRoot{{root: m.root}}, maps.Values(buckets)) // the list of buckets is a tree too
	for _, b := range trees {
		if b.root == inlineRoot {
			continue
		}
		s := loopSearch{pages: pages, free: free, leafLevel: maxTreeDepth, visited: map[uint64]bool{}}
		if id, found := s.find(b.root, make([]uint64, 0, maxTreeDepth)); found {
			return corruptPage(id, "it is its own descendant")
		}
	}
	return nil
}

// loopSearch searches the tree of one bucket. All leaves have the same level, so the search reads only the first.
type loopSearch struct {
	pages     *pageReader
	free      *freelist
	leafLevel int
	visited   map[uint64]bool
}

// find returns a page of a loop at or below a page.
func (s *loopSearch) find(id uint64, ancestors []uint64) (inLoop uint64, found bool) {
	if slices.Contains(ancestors, id) {
		return id, true
	}
	level := len(ancestors)
	mayBeBranch := level < s.leafLevel || s.free.checkNotFree(id, id) != nil // a free page may be an old branch
	if !mayBeBranch || s.visited[id] {
		return 0, false
	}
	s.visited[id] = true
	p, err := s.pages.readPage(id, level, 1)
	if err != nil {
		return 0, false
	}
	if p.flags == leafPage {
		s.leafLevel = min(s.leafLevel, level)
	}
	if p.flags != branchPage {
		return 0, false
	}
	ancestors = append(ancestors, id)
	for i := range min(p.count, (len(p.b)-pageHeaderSize)/pageElementSize) {
		if inLoop, found = s.find(p.child(i), ancestors); found {
			return inLoop, true
		}
	}
	return 0, false
}
