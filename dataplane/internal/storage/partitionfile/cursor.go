package partitionfile

import (
	"bytes"
	"slices"
)

// cursor reads the items of a bucket in key order, and finds the same items on the same path as bbolt's cursor does.
// It exists because bbolt's cursor waits for the disk in page faults, and follows a branch that leads back to itself
// until the process runs out of memory.
//
// bbolt's pages have no checksum, so the cursor compares each number that it follows with another part of the file that
// repeats it. A flipped bit then fails the read instead of hiding keys. ../DESIGN.md lists the checks.
//
// The movements return a nil key beyond the bucket's ends. Keys and values alias the memory map.
type cursor struct {
	tx               *mappedTx
	root             bucketRoot
	isBucketList     bool    // all items must be buckets; otherwise none may be one
	loadsOnlyHeaders bool    // the caller loads the rest of a large value
	path             []place // from the root to the current item
	leavesPassed     int     // how many leaves the cursor has passed since the last search
	depth            int     // the length of the path to any leaf; 0 until the cursor has entered one
	hasSeenFirstLeaf bool    // verifyLastLeaf has nothing left to do
	mustCountKeys    bool    // verifyOnlyLeaf applies, and has not passed yet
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

// Prev moves to the previous item. From beyond the bucket's end, it moves to the last item.
func (c *cursor) Prev() (key, stored []byte) {
	c.top().index--
	return c.moveToItem(backward)
}

// Last moves to the last item.
func (c *cursor) Last() (key, stored []byte) {
	root := c.enterRoot()
	root.index = root.count
	c.verifyLastLeaf()
	return c.Prev()
}

// Get returns the value of a key, or nil. The cursor stays in the leaf to which the key belongs. Unlike findItem, Get
// does not prove that the key is absent.
func (c *cursor) Get(key []byte) []byte {
	if !c.search(key) {
		return nil
	}
	found, stored := c.item()
	if !bytes.Equal(found, key) { // the leaf is out of order
		return nil
	}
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
// take the same path even in a damaged branch, and a successful search proves that bbolt will meet no loop. It
// reports whether it has met the key in the leaf.
func (c *cursor) search(key []byte) (isEqual bool) {
	for at := c.enterRoot(); ; at = c.enterChild() {
		at.index, isEqual = c.searchPage(&at.page, key)
		if at.flags == leafPage {
			return isEqual
		}
		// A branch stores the first key of each child, so any other key belongs to the preceding child.
		if !isEqual && at.index > 0 {
			at.index--
		}
	}
}

// searchPage returns the first element whose key is not less than the given one, and whether it has met that key. It
// is sort.Search over cursor.key, whose calls for each comparison would make a read about 5 % dearer.
func (c *cursor) searchPage(p *page, key []byte) (index int, isEqual bool) {
	b := p.b
	keyFields := p.keyFields()
	low, high := 0, p.count
	for low < high {
		middle := (low + high) >> 1
		other := keyAt(b, keyFields, middle)
		if len(b) > maxWholePage {
			c.tx.load(other)
		}

		switch order := bytes.Compare(other, key); {
		case order < 0:
			low = middle + 1
		case order == 0:
			isEqual = true
			high = middle
		default:
			high = middle
		}
	}
	return low, isEqual
}

// enterRoot restarts the path at the bucket's root page.
func (c *cursor) enterRoot() *place {
	c.tx.now = currentPeriod()
	c.path = c.path[:0]
	c.leavesPassed = 0
	if c.root.pageID != inlineRoot {
		root := c.enter(c.tx.page(c.root.pageID))
		if root.flags == leafPage && c.mustCountKeys {
			c.verifyOnlyLeaf(&root.page)
		}
		return root
	}

	p, err := decodeInlinePage(c.tx.load(c.root.inline))
	must(err)
	must(p.checkCount())
	return c.enter(p)
}

// verifyOnlyLeaf compares the root of the data bucket with the meta record. No parent vouches for a root, so a wrong
// page ID could make one leaf pass for the whole bucket.
func (c *cursor) verifyOnlyLeaf(root *page) {
	m, err := c.tx.meta()
	must(err)
	if int64(root.count) != m.Stats.Keys {
		must(corruptPage(root.id, "it is the only leaf, but has %d of %d keys", root.count, m.Stats.Keys))
	}
	c.mustCountKeys = false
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
	return c.enter(c.child(&parent.page, parent.index))
}

// child returns child i of a branch. A branch stores the first key of each child, so a wrong page ID shows in that key.
func (c *cursor) child(parent *page, i int) page {
	child := c.tx.page(parent.child(i))
	if first := c.key(parent, i); child.count == 0 || !bytes.Equal(c.key(&child, 0), first) {
		must(corruptPage(child.id, "it does not begin with key %q, which its parent names", first))
	}
	return child
}

// enter extends the path by a page. All leaves have the same depth, unless a wrong page ID has skipped a branch.
func (c *cursor) enter(p page) *place {
	c.path = slices.Grow(c.path, 1)[:len(c.path)+1] // append would copy the page twice more
	at := c.top()
	at.page = p
	at.index = 0

	if p.flags == leafPage {
		if c.depth != 0 && c.depth != len(c.path) {
			must(corruptPage(p.id, "it is a leaf at depth %d, and another one has depth %d", len(c.path), c.depth))
		}
		c.depth = len(c.path)
	}
	return at
}

// verifyLastLeaf runs when the cursor is beyond the end of the bucket. No leaf follows whose depth could reveal a
// skipped branch, so verifyLastLeaf enters the first one.
func (c *cursor) verifyLastLeaf() {
	if c.hasSeenFirstLeaf || c.depth == 1 {
		return
	}
	c.search(nil)
	c.hasSeenFirstLeaf = true

	c.path = c.path[:1]
	c.top().index = c.top().count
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
			if direction == forward {
				c.verifyLastLeaf()
			}
			return nil, nil
		default:
			// The page is exhausted, so continue in its parent.
			c.tx.now = currentPeriod()
			c.path = c.path[:len(c.path)-1]
			c.top().index += direction
			if at.flags == leafPage {
				c.readAhead(direction)
			}
		}
	}
}

// neighbour returns a cursor in the leaf before or after the current one, or nil if there is none.
func (c *cursor) neighbour(direction int) *cursor {
	other := *c
	other.path = slices.Clone(c.path)
	other.loadsOnlyHeaders = true
	other.leavesPassed = 0
	other.top().index = -1 // any invalid index makes moveToItem leave the leaf, in either direction
	if key, _ := other.moveToItem(direction); key == nil {
		return nil
	}
	return &other
}

// A cursor prefetches one leaf for every leavesPerReadahead that it has read, up to maxReadaheadLeaves.
const (
	leavesPerReadahead = 4
	maxReadaheadLeaves = 4
)

// readAhead prefetches the next leaves in the direction of a cold scan. Their number grows with the scan, so that a
// short scan wastes no read.
func (c *cursor) readAhead(direction int) {
	c.leavesPassed++
	if c.tx.waits == 0 {
		return // all pages so far were cached
	}
	if c.tx.reader == ForMaintenance {
		return // prefetches would bypass the Pacer, which limits the disk traffic of maintenance
	}

	parent := c.top()
	count := min(c.leavesPassed/leavesPerReadahead, maxReadaheadLeaves)
	for distance := 1; distance <= count; distance++ {
		i := parent.index + distance*direction
		if i < 0 || i >= parent.count {
			return
		}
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
	must(leaf.checkPosition(leaf.index))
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

// loadValue loads all of the value that the cursor has returned last, and returns it.
func (c *cursor) loadValue(stored []byte) []byte {
	if len(c.top().b) > maxWholePage {
		c.tx.load(stored)
	}
	return stored
}

// loadLeaf loads all of the current leaf.
func (c *cursor) loadLeaf() {
	if leaf := c.top(); len(leaf.b) > maxWholePage {
		c.tx.load(leaf.b)
	}
}

// verifyElements checks the position and the order of all elements of a page.
func (c *cursor) verifyElements(p *page) {
	var previous []byte
	for i := range p.count {
		must(p.checkPosition(i))
		key := c.key(p, i)
		if bytes.Compare(previous, key) >= 0 {
			must(corruptPage(p.id, "keys out of order: %q is before %q", previous, key))
		}
		previous = key
	}
}
