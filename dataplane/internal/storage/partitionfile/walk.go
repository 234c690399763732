package partitionfile

import (
	"bytes"
	"errors"
	"math"
)

// errBatchFull ends a walk because the batch has read enough bytes. The walk can continue at
// treeWalk.next.
var errBatchFull = errors.New("batch full")

// treeWalk visits the items of a bucket in key order. It verifies that a search finds each
// item: every page's keys must be between the bounds that its parent sets.
type treeWalk struct {
	pages *pageReader
	from  string                        // items with lower keys are skipped
	item  func(key, value []byte) error // item is called for each item that is not skipped
	until int64                         // a limit for pages.bytesRead, which is checked after each leaf
	next  string                        // where the walk has ended: all lower keys were visited; "" at the end

	// skipLeaf, if set, is called before a page is read. It returns true if the page is a leaf within these bounds
	// whose items the caller has already verified, in which case the walk does not read the page.
	skipLeaf     func(id uint64, low, high []byte) bool
	isBucketList bool // all items must be buckets; otherwise none may be one
}

// visitRoot visits a whole tree.
func (w *treeWalk) visitRoot(id uint64) error {
	return w.visitTree(id, 0 /* level */, nil /* low */, nil /* high */)
}

// visitTree visits a page and its descendants. All keys must be in [low, high); high nil
// means no upper bound.
func (w *treeWalk) visitTree(id uint64, level int, low, high []byte) error {
	if w.skipLeaf != nil && string(low) >= w.from { // a leaf that was partly visited cannot be skipped as a whole
		if w.skipLeaf(id, low, high) {
			return w.endLeaf(high)
		}
	}

	p, err := w.pages.readPage(id, level)
	if err != nil {
		return err
	}
	all, err := p.elements(w.pages.pageSize)
	if err != nil {
		return err
	}
	if err := checkKeyBounds(id, all, low, high); err != nil {
		return err
	}

	if p.flags == leafPage {
		return w.visitLeaf(id, all, high)
	}
	return w.visitChildren(all, level, high)
}

// checkKeyBounds verifies that the sorted elements of a page lie within the bounds that its parent sets.
func checkKeyBounds(id uint64, all []element, low, high []byte) error {
	if len(all) == 0 {
		return nil
	}
	first, last := all[0].key, all[len(all)-1].key
	if bytes.Compare(first, low) < 0 || (high != nil && bytes.Compare(last, high) >= 0) {
		return corruptPage(id, "its keys are %q to %q, but its parent sets the bounds %q and %q",
			first, last, low, high)
	}
	return nil
}

// visitChildren visits the subtrees of a branch with the given level and upper bound.
func (w *treeWalk) visitChildren(children []element, level int, high []byte) error {
	for i := range children {
		bound := high
		if i+1 < len(children) {
			bound = children[i+1].key
		}
		endsBeforeStart := w.from != "" && bound != nil && string(bound) <= w.from
		if endsBeforeStart {
			continue
		}
		if err := w.visitTree(children[i].child, level+1, children[i].key, bound); err != nil {
			return err
		}
	}
	return nil
}

func (w *treeWalk) visitLeaf(id uint64, items []element, high []byte) error {
	for i := range items {
		e := &items[i]
		if e.isBucket != w.isBucketList {
			return corruptPage(id, "key %q is marked as a bucket: %t, want %t", e.key, e.isBucket, w.isBucketList)
		}
		if string(e.key) < w.from {
			continue
		}
		if err := w.item(e.key, e.value); err != nil {
			return err
		}
	}
	return w.endLeaf(high)
}

// endLeaf records that all keys below high were visited. It returns errBatchFull if the walk has reached its limit,
// unless the leaf was the last one, which has no upper bound.
func (w *treeWalk) endLeaf(high []byte) error {
	w.next = string(high)
	if high != nil && w.pages.bytesRead >= w.until {
		return errBatchFull
	}
	return nil
}

// bucketRoot locates the items of a bucket: in a tree of pages, or, in a small bucket, in
// an inline page.
type bucketRoot struct {
	pageID uint64 // the root page, or inlineRoot
	inline []byte
}

// inlineRoot is the root of a bucket whose only page is inside the list of buckets.
const inlineRoot = 0

// readBuckets returns the buckets of a file by name. root is the page ID in the meta page. The list may span
// several leaves, because each inline bucket takes up to a quarter of a page.
func (r *pageReader) readBuckets(root uint64) (map[string]bucketRoot, error) {
	out := map[string]bucketRoot{}
	w := treeWalk{pages: r, until: math.MaxInt64, isBucketList: true, item: func(name, value []byte) error {
		b, err := decodeBucket(name, bytes.Clone(value))
		if err != nil {
			return err
		}
		out[string(name)] = b
		return nil
	}}
	if err := w.visitRoot(root); err != nil {
		return nil, err
	}
	return out, nil
}

// visitBucket visits the items of a bucket. It returns errBatchFull if the walk did not reach the end.
func (w *treeWalk) visitBucket(b bucketRoot) error {
	if b.pageID != inlineRoot {
		return w.visitRoot(b.pageID)
	}

	p, err := decodeInlinePage(b.inline)
	if err != nil {
		return err
	}
	items, err := p.elements(w.pages.pageSize)
	if err != nil {
		return err
	}
	return w.visitLeaf(inlineRoot, items, nil /* high */)
}
