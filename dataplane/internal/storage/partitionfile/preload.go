package partitionfile

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

const (
	// maxPreloadWait is how long a batch waits for a sweep. The limit ensures that a copy makes steady progress, and no
	// timeout depends on the size of the file.
	maxPreloadWait = time.Second
	// windowBytes is how many bytes of leaves are preloaded at a time if the whole file does not fit into the cache.
	windowBytes = 8 << 20
)

// preloader fills the page cache for a snapshot or a compaction, which copy a file in key order, in batches.
//
// A sweep reads a set of pages in the order of the file, in large requests. When a batch has waited for the disk, the
// preloader sweeps the whole file, provided that the file fits into the Pacer's share of the page cache. If it does not
// fit, or if the system evicts its pages again, the preloader sweeps only a window: the next leaves in key order.
//
// The preloader affects only the speed of the copy. It is not safe for concurrent use, except that stop may run
// during beginBatch.
type preloader struct {
	file  *File
	pacer *Pacer

	goroutine  sync.WaitGroup
	cancel     context.CancelFunc // nil before the first sweep
	sweepEnded <-chan struct{}    // nil while no sweep runs

	reservedBytes int64 // what the file holds of Pacer.cache; 0 before the sweep of the whole file
	windowEnd     struct {
		kind bucketKind
		key  string // the first key of the window's last leaf
	}
	unpaced struct{ requests, bytes int } // the last batch's own disk reads, which beginBatch charges to the pacer
}

// isSweeping reports whether a sweep has started whose end beginBatch has not seen yet.
func (p *preloader) isSweeping() bool { return p.sweepEnded != nil }

// hasBegunFileSweep reports whether the one sweep of the whole file has been started.
func (p *preloader) hasBegunFileSweep() bool { return p.reservedBytes != 0 }

// beginBatch waits for the pacer, and for a running sweep. The caller needs no transaction.
func (p *preloader) beginBatch() {
	p.pacer.wait(p.unpaced.requests, p.unpaced.bytes)
	p.unpaced.requests = 0
	p.unpaced.bytes = 0

	if !p.isSweeping() {
		return
	}
	select {
	case <-p.sweepEnded:
		p.sweepEnded = nil
	case <-time.After(maxPreloadWait):
	}
}

// endBatch accounts for a batch of the given size, and starts the next sweep if the batch had to wait for the disk.
// The cursor is at key, the next one to be copied. endBatch resets the count of waits in the cursor's transaction.
func (p *preloader) endBatch(c *cursor, kind bucketKind, key []byte, bytes int) {
	if c.tx.waits == 0 {
		return
	}

	if !p.isSweeping() {
		p.startNextSweep(c, kind, key)
	}

	p.unpaced.requests = c.tx.waits
	p.unpaced.bytes = bytes
	c.tx.waits = 0
}

// startNextSweep sweeps the whole file if it can, and otherwise the window that follows the cursor.
func (p *preloader) startNextSweep(c *cursor, kind bucketKind, key []byte) {
	if !p.hasBegunFileSweep() {
		fileBytes := int64(len(c.tx.data))
		if p.pacer.cache.TryAcquire(fileBytes) {
			p.start(p.file.planFileSweep())
			p.reservedBytes = fileBytes
			return
		}
	}

	isInPreviousWindow := kind == p.windowEnd.kind && string(key) < p.windowEnd.key
	if isInPreviousWindow {
		return // a tiny cache would load the same window over and over
	}
	leaves, lastKey := nextLeaves(c, windowBytes/p.file.pageSize)
	p.start(sweep{pages: leaves, pageSize: p.file.pageSize})
	p.windowEnd.kind = kind
	p.windowEnd.key = string(lastKey)
}

// nextLeaves returns about limit pages of the leaves that follow the cursor's leaf, and the first key of the last one.
// It needs to read only branches, because all leaves are on the same level. Branches do not record the sizes of their
// leaves, so nextLeaves assumes that all are as large as the cursor's.
func nextLeaves(c *cursor, limit int) (leaves pageSet, lastKey []byte) {
	pageCount := uint64(len(c.tx.data) / c.tx.file.pageSize)
	w := leafWindow{
		cursor:      c,
		pageCount:   pageCount,
		leafPages:   c.top().overflow() + 1,
		parentLevel: len(c.path) - 2, // the path ends with the leaf
		pagesLeft:   limit,
		pages:       newPageSet(pageCount),
	}

	// Climb from the leaf's parent to the root. The children to the right of the path follow in key order.
	for level := w.parentLevel; level >= 0; level-- {
		w.addChildren(c.path[level].page, c.path[level].index+1, level)
	}
	return w.pages, w.lastKey
}

// leafWindow collects the result of nextLeaves.
type leafWindow struct {
	cursor      *cursor
	pageCount   uint64 // the number of pages in the file
	leafPages   uint64 // the assumed size of each leaf
	parentLevel int    // the level of the branches whose children are leaves

	pagesLeft int
	pages     pageSet
	lastKey   []byte // the first key of the last leaf that was added
}

// addChildren adds the leaves below a branch, beginning with the child at index from, until the window is full.
func (w *leafWindow) addChildren(branch page, from, level int) {
	if branch.flags != branchPage {
		return // only a damaged tree has a leaf on this level
	}

	for i := from; i < branch.count && w.pagesLeft > 0; i++ {
		child := branch.child(i)
		if level < w.parentLevel {
			w.addChildren(w.cursor.tx.page(child), 0 /* from */, level+1)
			continue
		}
		w.addLeaf(child)
		w.lastKey = w.cursor.key(&branch, i)
	}
}

func (w *leafWindow) addLeaf(id uint64) {
	must(checkPageID(id, w.pageCount))
	for offset := range min(w.leafPages, w.pageCount-id) {
		w.pages.add(id + offset)
	}
	w.pagesLeft -= int(w.leafPages)
}

// start runs a sweep in the background.
func (p *preloader) start(s sweep) {
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	p.sweepEnded = ctx.Done()
	p.goroutine.Go(func() {
		defer cancel()
		if err := p.pacer.sweepSlot.Acquire(ctx, 1); err != nil {
			return // stop was called
		}
		defer p.pacer.sweepSlot.Release(1)
		p.load(ctx, s)
	})
}

// stop ends a running sweep and releases the file's share of the cache. The owner must call it after its last batch.
func (p *preloader) stop() {
	if p.cancel != nil {
		p.cancel()
	}
	p.goroutine.Wait()
	p.pacer.cache.Release(p.reservedBytes)
	p.reservedBytes = 0
}

// load makes the requests of a sweep, except for those whose pages are cached.
func (p *preloader) load(ctx context.Context, s sweep) {
	for ctx.Err() == nil {
		first, count := s.next(maxReadBytes)
		if count == 0 {
			return
		}
		missing := p.findMissing(first, count)
		if !slices.ContainsFunc(missing, s.pages.has) {
			continue
		}

		p.pacer.wait(len(splitRuns(missing)), len(missing)*s.pageSize) // the system splits a request at cached pages
		if err := p.file.cache.read(ForMaintenance, int(first)*s.pageSize, count*s.pageSize); err != nil {
			return // the batch that needs the page reports the error
		}

		// The request has also read the unwanted pages between those of the sweep. Drop them from the cache, because
		// they would take several times the memory of a window.
		gaps := slices.DeleteFunc(missing, s.pages.has)
		for _, run := range splitRuns(gaps) {
			disk.DropPages(p.file.handle, int64(run[0])*int64(s.pageSize), int64(len(run)*s.pageSize))
		}
	}
}

// findMissing returns the pages of a request that are not cached. Unlike pageCache.probe, it marks none as used.
func (p *preloader) findMissing(first uint64, count int) (missing []uint64) {
	for id := first; id < first+uint64(count); id++ {
		if p.file.cache.isAnyMissing(int(id)*p.file.pageSize, p.file.pageSize) {
			missing = append(missing, id)
		}
	}
	return missing
}

// splitRuns splits ascending page IDs into runs of consecutive ones.
func splitRuns(ids []uint64) (runs [][]uint64) {
	start := 0
	for i, id := range ids {
		if i+1 == len(ids) || ids[i+1] != id+1 {
			runs = append(runs, ids[start:i+1])
			start = i + 1
		}
	}
	return runs
}
