package partitionfile

// A commit writes each page that it changes or merges anew, with a valid count and valid offsets. It would thereby
// remove the traces by which reads recognize damage, and keep the loss. bbolt also searches such a page again after
// each change, so a corrupt key could make it store a second version of another key. A write therefore verifies
// whole pages, whereas a read verifies only the elements that it uses.

// rewriteChecks remembers what a write transaction has verified. Its cursors see the state before the transaction, so
// nothing needs a second check. A page is identified by its address, because all inline pages have the same ID.
type rewriteChecks struct {
	pages map[*byte]bool
	leaf  *byte // the leaf of the latest path
	gap   gap   // the place of the latest new key
}

// gap is the place before an element of a leaf.
type gap struct {
	leaf  *byte
	index int
}

// verifyPath verifies the pages from the root to the cursor's leaf.
func (r *rewriteChecks) verifyPath(c *cursor) {
	leaf := &c.top().b[0]
	if leaf == r.leaf {
		return
	}
	r.leaf = leaf

	if r.pages == nil {
		r.pages = map[*byte]bool{}
	}
	for i := range c.path {
		if p := &c.path[i].page; !r.pages[&p.b[0]] {
			c.verifyElements(p)
			r.pages[&p.b[0]] = true
		}
	}
}

// verifyPlace verifies the result of the cursor's Get, which is old. Reads report a key that a corrupt one hides only
// while the corrupt one is beside its place, so a write must neither replace that item nor put another one next to it.
func (r *rewriteChecks) verifyPlace(c *cursor, kind bucketKind, key, old []byte) {
	if old != nil {
		if kind == dataKind {
			_, err := decodeVersion(key, old)
			must(err)
		}
		return
	}

	leaf := c.top()
	at := gap{leaf: &leaf.b[0], index: leaf.index}
	if at == r.gap {
		return
	}
	r.gap = at

	leavesLeaf := !leaf.isValid()
	must(verifyAbsent(c, kind, key))
	if leavesLeaf {
		c.search(key)
	}
}
