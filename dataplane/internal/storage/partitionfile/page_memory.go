package partitionfile

import (
	"context"

	"golang.org/x/sync/semaphore"
)

// A bbolt commit copies each leaf that its transaction has changed or merged. A leaf holds up to four items, however
// large they are, so a change of two bytes may copy 32 MiB. Writers therefore count the leaves that they touch, commit
// early, and reserve the memory before the commit.

// PageMemory limits the pages that all flushes, compactions, received snapshots and scrubs of a node hold on the heap.
// Work that needs more than all of it runs alone. It is safe for concurrent use, and nil sets no limit.
type PageMemory struct {
	size int64
	free *semaphore.Weighted
}

// NewPageMemory returns a limit of that many bytes.
func NewPageMemory(size int64) *PageMemory {
	return &PageMemory{size: size, free: semaphore.NewWeighted(size)}
}

// Reserve waits until that many bytes are available, and holds them until release is called. The caller must hold no
// other reservation, and no read transaction.
func (m *PageMemory) Reserve(bytes int64) (release func()) {
	r := &reservation{memory: m}
	r.grow(bytes)
	return r.release
}

// reservation is the part of a PageMemory that one operation holds. With a nil memory, it covers any size.
type reservation struct {
	memory *PageMemory
	bytes  int64
}

// covers reports whether the reservation suffices for that many bytes. All of the memory suffices for any size.
func (r *reservation) covers(bytes int64) bool {
	return r.memory == nil || min(bytes, r.memory.size) <= r.bytes
}

// grow waits until the reservation covers the given size. It first releases what it holds, or two callers could
// deadlock. The caller must not have a read transaction open, because a commit that holds memory may wait for readers.
func (r *reservation) grow(bytes int64) {
	if r.covers(bytes) {
		return
	}
	r.release()
	r.bytes = min(bytes, r.memory.size)
	_ = r.memory.free.Acquire(context.Background(), r.bytes) // only the context can make Acquire fail
}

func (r *reservation) release() {
	if r.bytes > 0 {
		r.memory.free.Release(r.bytes)
		r.bytes = 0
	}
}

const (
	// itemOverhead is about how much memory bbolt takes for a changed item besides its key and value, in bytes.
	itemOverhead = 176
	// inodeBytes is how much memory bbolt takes for each unchanged item ("inode") of a changed page.
	inodeBytes = 64
)

// itemMemory returns the memory of an item that a transaction puts. The item exists twice: encoded, and in its page.
func itemMemory(size int) int64 { return int64(itemOverhead + 2*size) }

// memory returns how many bytes a commit takes to rewrite the page.
func (p *page) memory() int64 { return int64(len(p.b) + inodeBytes*p.count) }

// footprint estimates the memory that a write transaction takes when it commits.
type footprint struct {
	bytes int64
	pages map[uint64]struct{} // bytes includes these pages
	leaf  changedLeaf
}

// changedLeaf is the leaf of the latest change. Deletes come in key order, so earlier leaves need no tracking.
type changedLeaf struct {
	id                      uint64
	hasDelete, hasOverwrite bool
	hasNeighbours           bool // the footprint includes the leaves on both sides
}

// addPath counts the pages on the way to a key that changes.
func (f *footprint) addPath(c *cursor) {
	if c.top().id == f.leaf.id {
		return
	}
	f.leaf = changedLeaf{id: c.top().id}

	if f.pages == nil {
		f.pages = map[uint64]struct{}{}
	}
	for i := range c.path {
		if _, isCounted := f.pages[c.path[i].id]; !isCounted {
			f.pages[c.path[i].id] = struct{}{}
			f.bytes += c.path[i].memory()
		}
	}
}

// beginsMerge reports whether the commit may merge the current leaf with a neighbour, once for each leaf. isMerged
// means that the deletes alone make the leaf small enough. A leaf with fewer deletes may still be merged if an
// overwrite shortens one of its values.
func (f *footprint) beginsMerge(isMerged bool) bool {
	mayMerge := isMerged || (f.leaf.hasDelete && f.leaf.hasOverwrite)
	if !mayMerge || f.leaf.hasNeighbours {
		return false
	}
	f.leaf.hasNeighbours = true
	return true
}
