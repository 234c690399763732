package partitionfile

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// No parent vouches for the root of a bucket. A flipped bit in its page ID can lead to one of its descendants, which is
// a valid tree that lacks the other keys. An open file therefore remembers the roots that each commit has written. For
// a flip that precedes Open, there is nothing to remember, so Open looks for the real root instead.

// knownRoots are the page IDs of the roots after a commit. A missing bucket counts as inline. The value is immutable.
type knownRoots struct {
	txID    int
	pageIDs [numBuckets]uint64
}

// readRoots returns the roots of the transaction's state. Like every cursor, it verifies them if they are known.
func (t *mappedTx) readRoots() *knownRoots {
	roots := &knownRoots{txID: t.committedID}
	for kind, name := range bucketNames {
		if c := t.cursor(name); c != nil {
			roots.pageIDs[kind] = c.root.pageID
		}
	}
	return roots
}

// rememberRoots records the roots of the commit that has just ended, while the page cache still contains them as they
// were written. The commit stands even if they cannot be read, and view marks the file if the cause is corruption.
func (f *File) rememberRoots() {
	_ = f.view(ForFlush, func(tx *mappedTx) error {
		f.roots.Store(tx.readRoots())
		return nil
	})
}

// checkRoot compares the root of a bucket with the one that the commit has written.
func (t *mappedTx) checkRoot(bucket []byte, root bucketRoot) error {
	if t.roots == nil || t.roots.txID != t.committedID {
		return nil // the transaction began before rememberRoots had finished
	}
	kind := slices.IndexFunc(bucketNames[:], func(name []byte) bool { return bytes.Equal(name, bucket) })
	if kind >= 0 && root.pageID != t.roots.pageIDs[kind] {
		return fmt.Errorf("%w: the root of bucket %s has changed from page %d to page %d",
			disk.ErrCorrupt, bucket, t.roots.pageIDs[kind], root.pageID)
	}
	return nil
}

// verifyRoots fails if a flipped bit has replaced the root of a bucket with one of its descendants.
//
// An ancestor is only a suspicion, because a part of a large value can look like any page. The sum decides, at the price
// of reading the whole bucket.
func (t *mappedTx) verifyRoots(sums *bucketSums) error {
	for kind := range numBuckets {
		c := t.cursor(bucketNames[kind])
		if c == nil || c.root.pageID == inlineRoot || !t.hasAncestor(c.root.pageID) {
			continue
		}

		var sum uint64
		for key, stored := c.First(); key != nil; key, stored = c.Next() {
			sum += itemSum(kind, key, stored)
		}
		if err := sums.verify(kind, sum); err != nil {
			return err
		}
	}
	return nil
}

// hasAncestor reports whether a page is a descendant of one whose ID differs in a single bit. A file of 1 GiB has 18
// such pages, which the disk reads in parallel.
func (t *mappedTx) hasAncestor(id uint64) bool {
	var candidates []uint64
	for bit := uint64(1); bit < uint64(len(t.data)/t.file.pageSize); bit <<= 1 {
		candidates = append(candidates, id^bit)
		t.prefetch(func() { t.page(id ^ bit) })
	}
	return slices.ContainsFunc(candidates, func(other uint64) bool { return t.isAncestor(other, id) })
}

// isAncestor reports whether the search for the first key of page id leads there from another page. That page may be
// anything, such as a free page or a part of a value, so a failure means that it does not.
func (t *mappedTx) isAncestor(other, id uint64) (found bool) {
	_ = recoverFault(t.file.path, func() error {
		if t.page(other).flags != branchPage {
			return nil
		}
		p := t.page(id)
		c := &cursor{tx: t, root: bucketRoot{pageID: other}}
		c.search(c.key(&p, 0))
		found = slices.ContainsFunc(c.path, func(at place) bool { return at.id == id })
		return nil
	})
	return found
}
