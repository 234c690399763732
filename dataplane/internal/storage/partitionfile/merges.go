package partitionfile

// merges tracks the deletes of one transaction. At commit, bbolt merges each page that has become too small with a
// sibling. That sibling may not be on the path to any changed key, so merges loads it and checks it for loops.
type merges struct {
	branches map[uint64]page // the branches that a merge may change, by ID
	roots    map[uint64]bool

	// Deletes arrive in key order. These fields identify the latest leaf, and how much was deleted from it.
	leaf         uint64
	items, bytes int
}

// noteDelete records that the item under the cursor, whose key and value take size bytes, is about to be deleted.
// It reports whether the deletes so far will cause the commit to merge the leaf.
func (m *merges) noteDelete(c *cursor, size int, fillPercent float64) (isMerged bool) {
	leaf := c.top()
	items := 1
	if m.leaf == leaf.id {
		items += m.items
		size += m.bytes
	}
	if c.tx.reader != forPrefetch {
		m.leaf = leaf.id
		m.items = items
		m.bytes = size
	}

	if m.branches == nil {
		m.branches = map[uint64]page{}
		m.roots = map[uint64]bool{}
	}
	m.roots[c.path[0].id] = true

	isMerged = leaf.isMergedWithout(items, size, int(fillPercent*float64(c.tx.file.pageSize)))
	for level := range len(c.path) - 1 {
		parent := &c.path[level]
		m.branches[parent.id] = parent.page
		isBranch := c.path[level+1].flags == branchPage
		if !isMerged && !isBranch { // branches are usually cached, so their merges are not predicted
			continue
		}

		// A first child merges with the next one, and any other with the previous one. A branch may merge twice.
		m.loadChild(c.tx, &parent.page, parent.index-1)
		if parent.index == 0 || isBranch {
			m.loadChild(c.tx, &parent.page, parent.index+1)
		}
	}
	return isMerged
}

func (m *merges) loadChild(tx *mappedTx, parent *page, i int) {
	if i < 0 || i >= parent.count {
		return
	}
	child := tx.page(parent.child(i))
	tx.load(child.b)
	if child.flags == branchPage {
		m.branches[child.id] = child
	}
}

// check returns an error unless the branches form trees. After a merge in a loop, bbolt overflows its stack, and Go
// cannot recover from that.
func (m *merges) check() error {
	hasParent := map[uint64]bool{}
	for _, parent := range m.branches {
		for i := range parent.count {
			id := parent.child(i)
			if _, isBranch := m.branches[id]; !isBranch {
				continue
			}
			if hasParent[id] || m.roots[id] {
				return corruptPage(id, "it has two parents")
			}
			hasParent[id] = true
		}
	}
	return nil
}
