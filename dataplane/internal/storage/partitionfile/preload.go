package partitionfile

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

const (
	// maxPreloadWait is how long a batch waits for a sweep. So a copy makes steady progress, and no
	// timeout depends on the size of the file.
	maxPreloadWait = time.Second
	// windowLeaves is how many leaves one sweep loads if the page cache does not hold the file.
	windowLeaves = 2048
)

// preloader fills the page cache for a snapshot or a compaction, which copy a file in key order, in batches.
//
//  1. When a batch first waits for the disk, the preloader sweeps the whole file. It stops early if the cache evicts
//     what the sweep has loaded.
//  2. Whenever a later batch waits, the preloader sweeps a window: the next leaves in key order.
//
// Only the speed of the copy depends on the preloader. It is not safe for concurrent use, except that stop may run during
// beginBatch.
type preloader struct {
	file  *File
	pacer *Pacer

	goroutine  sync.WaitGroup
	cancel     context.CancelFunc // nil before the first sweep
	sweepEnded <-chan struct{}    // nil while no sweep runs

	hasSweptFile bool
	windowEnd    struct {
		kind bucketKind
		key  string // the first key of the window's last leaf
	}
	unpaced struct{ requests, bytes int } // the last batch has read this much from the disk itself
}

// beginBatch waits for the pacer, and for a running sweep. The caller needs no transaction.
func (p *preloader) beginBatch() {
	p.pacer.wait(p.unpaced.requests, p.unpaced.bytes)
	p.unpaced.requests = 0
	p.unpaced.bytes = 0
	if p.sweepEnded == nil {
		return
	}
	select {
	case <-p.sweepEnded:
		p.sweepEnded = nil
	case <-time.After(maxPreloadWait):
	}
}

// endBatch starts the next sweep, after a batch of some bytes. The cursor is at the next key of a bucket.
func (p *preloader) endBatch(c *cursor, kind bucketKind, key []byte, bytes int) {
	if c.tx.waits == 0 {
		return
	}
	switch {
	case p.sweepEnded != nil: // the batch has not waited long enough
	case !p.hasSweptFile:
		p.start(p.file.sweepUsedPages())
		p.hasSweptFile = true
	case kind != p.windowEnd.kind || string(key) >= p.windowEnd.key: // a tiny cache must not load a window again and again
		leaves, lastKey := nextLeaves(c, windowLeaves)
		p.start(sweep{pages: leaves, pageSize: p.file.pageSize})
		p.windowEnd.kind = kind
		p.windowEnd.key = string(lastKey)
	}
	p.unpaced.requests = c.tx.waits
	p.unpaced.bytes = bytes
	c.tx.waits = 0
}

// nextLeaves returns up to limit leaves that follow a cursor's leaf, and the first key of the last one. It reads only
// branches, because all leaves have the same level.
func nextLeaves(c *cursor, limit int) (leaves pageSet, lastKey []byte) {
	pageCount := uint64(len(c.tx.data) / c.tx.file.pageSize)
	leaves = newPageSet(pageCount)
	parentLevel := len(c.path) - 2
	var addChildren func(branch page, from, level int)
	addChildren = func(branch page, from, level int) {
		for i := from; branch.flags == branchPage && i < branch.count && limit > 0; i++ {
			if level < parentLevel {
				addChildren(c.tx.page(branch.child(i)), 0, level+1)
				continue
			}
			must(checkPageID(branch.child(i), pageCount))
			leaves.add(branch.child(i))
			lastKey = c.key(&branch, i)
			limit--
		}
	}
	for level := parentLevel; level >= 0; level-- {
		addChildren(c.path[level].page, c.path[level].index+1, level)
	}
	return leaves, lastKey
}

// start runs a sweep in the background.
func (p *preloader) start(s sweep) {
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	p.sweepEnded = ctx.Done()
	p.goroutine.Go(func() {
		defer cancel()
		if p.pacer.turn.Acquire(ctx, 1) == nil {
			defer p.pacer.turn.Release(1)
			p.load(ctx, s)
		}
	})
}

// stop ends a running sweep. The owner must call stop after its last batch.
func (p *preloader) stop() {
	if p.cancel != nil {
		p.cancel()
	}
	p.goroutine.Wait()
}

// load makes the requests of a sweep, except for those whose pages are cached.
func (p *preloader) load(ctx context.Context, s sweep) {
	var oldest uint64 // a page of the first request
	for first, count := s.next(maxReadBytes); count > 0 && ctx.Err() == nil; first, count = s.next(maxReadBytes) {
		missing, runs := p.findMissing(first, count)
		wanted := slices.IndexFunc(missing, s.pages.has)
		switch {
		case wanted < 0:
			continue
		case oldest == 0:
			oldest = missing[wanted]
		case p.isMissing(oldest):
			return // the cache is full
		}
		p.pacer.wait(runs, len(missing)*s.pageSize)
		if p.file.cache.read(ForMaintenance, int(first)*s.pageSize, count*s.pageSize) != nil {
			return // the batch that needs the page reports the error
		}
	}
}

// findMissing returns the pages of a request that are not cached. The system skips the others, so the disk gets a
// request for each run of missing pages.
func (p *preloader) findMissing(first uint64, count int) (missing []uint64, runs int) {
	for id := first; id < first+uint64(count); id++ {
		if !p.isMissing(id) {
			continue
		}
		if len(missing) == 0 || missing[len(missing)-1] != id-1 {
			runs++
		}
		missing = append(missing, id)
	}
	return missing, runs
}

// isMissing asks the system about a page. Unlike pageCache.isCached, it does not mark the page as used.
func (p *preloader) isMissing(id uint64) bool {
	return disk.MissingPages(p.file.cache.address.Load()+uintptr(id)*uintptr(p.file.pageSize), 1) != 0
}
