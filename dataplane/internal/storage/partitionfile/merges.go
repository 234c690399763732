package partitionfile

// merges tracks the deletes of one transaction. At commit, bbolt merges each page that has become too small with a
// sibling. That sibling may not be on the path to any changed key, so merges loads it and checks it for loops.
type merges struct {
	branches map[uint64]page // the branches that a merge may change, by ID
	roots    map[uint64]bool // the root pages of the buckets with deletes
	latest   leafDeletes     // deletes arrive in key order, so only the latest leaf needs a count
}

// leafDeletes counts what a transaction deletes from one leaf.
type leafDeletes struct {
	leaf         uint64 // page ID
	items, bytes int
}

// countDelete counts the item under the cursor, whose key and value take size bytes, as deleted. It returns the total
// for the item's leaf.
func (m *merges) countDelete(c *cursor, size int) leafDeletes {
	total := leafDeletes{leaf: c.top().id, items: 1, bytes: size}
	if m.latest.leaf == total.leaf {
		total.items += m.latest.items
		total.bytes += m.latest.bytes
	}

	// A prefetch only rehearses a later delete, which would otherwise be counted twice, and out of order.
	if c.tx.reader != forPrefetch {
		m.latest = total
	}
	return total
}

// loadSiblings loads the pages that the commit may merge with those on the cursor's path, and remembers the branches
// for check. isLeafMerged states whether the deletes so far make the cursor's leaf small enough for a merge.
func (m *merges) loadSiblings(c *cursor, isLeafMerged bool) {
	if m.branches == nil {
		m.branches = map[uint64]page{}
		m.roots = map[uint64]bool{}
	}
	m.roots[c.path[0].id] = true

	for level := range len(c.path) - 1 {
		parent := &c.path[level]
		m.branches[parent.id] = parent.page
		isBranch := c.path[level+1].flags == branchPage
		if !isLeafMerged && !isBranch { // branches are usually cached, so their merges are not predicted
			continue
		}

		// A first child merges with the next one, and any other with the previous one. A branch may merge twice.
		m.loadChild(c, &parent.page, parent.index-1)
		if parent.index == 0 || isBranch {
			m.loadChild(c, &parent.page, parent.index+1)
		}
	}
}

// loadChild loads child i of a branch, if that child exists, and remembers it for check if it is a branch too.
func (m *merges) loadChild(c *cursor, parent *page, i int) {
	if i < 0 || i >= parent.count {
		return
	}
	child := c.child(parent, i)
	c.tx.load(child.b)
	if _, isKnown := m.branches[child.id]; child.flags == branchPage && !isKnown {
		c.verifyElements(&child) // see rewriteChecks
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
