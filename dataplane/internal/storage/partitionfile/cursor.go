package partitionfile

import (
	"bytes"
	"sort"
)

// cursor reads the items of a bucket in key order, and finds the same items on the same path as bbolt's cursor does.
// It exists because bbolt's cursor waits for the disk in page faults, and follows a branch that leads back to itself
// until the process runs out of memory.
//
// The movements return a nil key beyond the bucket's ends. Keys and values alias the memory map.
type cursor struct {
	tx               *mappedTx
	root             bucketRoot
	isBucketList     bool    // all items must be buckets; otherwise none may be one
	loadsOnlyHeaders bool    // the caller loads the rest of a large value
	path             []place // from the root to the current item
	leavesPassed     int     // how many leaves Next has passed since the last search
}

// place is the cursor's position within one page. The index may be outside the page's elements.
type place struct {
	page
	index int
}

func (p *place) isValid() bool { return p.index >= 0 && p.index < p.count }

// usualTreeDepth is enough for a file of 1 GiB with short keys.
const usualTreeDepth = 4

// The directions of a movement.
const (
	forward  = 1
	backward = -1
)

// First moves to the first item.
func (c *cursor) First() (key, stored []byte) { return c.Seek(nil) }

// Last moves to the last item.
func (c *cursor) Last() (key, stored []byte) {
	root := c.enterRoot()
	root.index = root.count - 1
	return c.moveToItem(backward)
}

// Seek moves to the first item whose key is not less than the given one.
func (c *cursor) Seek(from []byte) (key, stored []byte) {
	c.search(from)
	return c.moveToItem(forward)
}

// Next moves to the next item.
func (c *cursor) Next() (key, stored []byte) {
	c.top().index++
	return c.moveToItem(forward)
}

// Prev moves to the previous item.
func (c *cursor) Prev() (key, stored []byte) {
	c.top().index--
	return c.moveToItem(backward)
}

// Get returns the value of a key, or nil. The cursor stays in the leaf to which the key belongs.
func (c *cursor) Get(key []byte) []byte {
	c.search(key)
	if leaf := c.top(); !leaf.isValid() || !bytes.Equal(c.key(&leaf.page, leaf.index), key) {
		return nil
	}
	_, stored := c.item()
	return stored
}

// ForEach passes all items to visit, until visit fails.
func (c *cursor) ForEach(visit func(key, stored []byte) error) error {
	for key, stored := c.First(); key != nil; key, stored = c.Next() {
		if err := visit(key, stored); err != nil {
			return err
		}
	}
	return nil
}

// top returns the last place of the path, which is the deepest one in the tree.
func (c *cursor) top() *place { return &c.path[len(c.path)-1] }

// search moves to the place of a key, which may be the end of a leaf. Because it compares the same keys as bbolt, both
// take the same path even in a damaged branch, and a successful search proves that bbolt will meet no loop.
func (c *cursor) search(key []byte) {
	for at := c.enterRoot(); ; at = c.enterChild() {
		isEqual := false
		at.index = sort.Search(at.count, func(i int) bool {
			order := bytes.Compare(c.key(&at.page, i), key)
			isEqual = isEqual || order == 0
			return order >= 0
		})
		if at.flags == leafPage {
			return
		}
		// A branch stores the first key of each child, so any other key belongs to the preceding child.
		if !isEqual && at.index > 0 {
			at.index--
		}
	}
}

// enterRoot restarts the path at the bucket's root page.
func (c *cursor) enterRoot() *place {
	c.tx.now = currentPeriod()
	c.path = c.path[:0]
	c.leavesPassed = 0
	if c.root.pageID != inlineRoot {
		return c.enter(c.tx.page(c.root.pageID))
	}

	p, err := decodeInlinePage(c.tx.load(c.root.inline))
	must(err)
	return c.enter(p)
}

// enterChild extends the path by the child that the current branch element points to. It panics if that closes a loop.
func (c *cursor) enterChild() *place {
	parent := c.top()
	id := parent.child(parent.index)
	for i := range c.path {
		if c.path[i].id == id {
			must(corruptPage(id, "it is its own descendant"))
		}
	}
	return c.enter(c.tx.page(id))
}

func (c *cursor) enter(p page) *place {
	c.path = append(c.path, place{page: p})
	return c.top()
}

// moveToItem moves in a direction until the cursor is at an item, and returns the item.
func (c *cursor) moveToItem(direction int) (key, stored []byte) {
	for {
		switch at := c.top(); {
		case at.isValid() && at.flags == leafPage:
			return c.item()
		case at.isValid():
			// Descend from a branch.
			child := c.enterChild()
			if direction == backward {
				child.index = child.count - 1
			}
		case len(c.path) == 1:
			// The root is exhausted.
			return nil, nil
		default:
			// The page is exhausted, so continue in its parent.
			c.tx.now = currentPeriod()
			c.path = c.path[:len(c.path)-1]
			c.top().index += direction
			if at.flags == leafPage && direction == forward {
				c.readAhead()
			}
		}
	}
}

// A cursor prefetches one leaf for every leavesPerReadahead that it has read, up to maxReadaheadLeaves.
const (
	leavesPerReadahead = 4
	maxReadaheadLeaves = 4
)

// readAhead prefetches the next leaves of a cold scan. Their number grows with the scan, so that a short scan wastes
// no read.
func (c *cursor) readAhead() {
	c.leavesPassed++
	if c.tx.waits == 0 {
		return // all pages so far were cached
	}
	if c.tx.reader == ForMaintenance {
		return // prefetches would bypass the Pacer, which limits the disk traffic of maintenance
	}

	parent := c.top()
	count := min(c.leavesPassed/leavesPerReadahead, maxReadaheadLeaves)
	last := min(parent.index+count, parent.count-1)
	for i := parent.index + 1; i <= last; i++ {
		c.tx.prefetch(func() { c.tx.page(parent.child(i)) })
	}
}

// key returns the key of element i. It loads the key first if the page is too large to have been loaded in full.
func (c *cursor) key(p *page, i int) []byte {
	if len(p.b) > maxWholePage {
		return c.tx.load(p.key(i))
	}
	return p.key(i)
}

// item loads and returns the item under the cursor, which must be at an element of a leaf.
func (c *cursor) item() (key, stored []byte) {
	leaf := c.top()
	key = c.key(&leaf.page, leaf.index)
	stored, isBucket := leaf.value(leaf.index)
	if isBucket != c.isBucketList {
		must(corruptPage(leaf.id, "key %q is marked as a bucket: %t, want %t", key, isBucket, c.isBucketList))
	}

	switch {
	case len(leaf.b) <= maxWholePage: // the page is already loaded in full
	case c.loadsOnlyHeaders:
		c.tx.load(stored[:min(len(stored), maxValueHeaderSize)])
	default:
		c.tx.load(stored)
	}
	return key, stored
}

// loadLeaf loads all of the current leaf.
func (c *cursor) loadLeaf() {
	if leaf := c.top(); len(leaf.b) > maxWholePage {
		c.tx.load(leaf.b)
	}
}
