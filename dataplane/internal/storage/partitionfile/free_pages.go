package partitionfile

// bbolt writes each changed page to a new place, and leaves the old copy intact until it reuses that page. A flipped
// bit in a page ID can therefore lead to an earlier version of the right page, with valid checksums and the same first
// key. Only the freelist tells the two apart, so a cursor refuses to enter a page that is listed there.

// freePages is the set of pages that are free after a commit. It takes 32 KiB for each GiB of the file, and is immutable.
type freePages struct {
	txID int
	bits []byte
}

// contains requires the ID of a page within the file.
func (s *freePages) contains(id uint64) bool { return s.bits[id/8]&(1<<(id%8)) != 0 }

// loadFreePages sets t.free. The first transaction after a commit builds the set, and the others share it.
func (t *mappedTx) loadFreePages() {
	if shared := t.file.free.Load(); shared != nil && shared.txID == t.committedID {
		t.free = *shared
		return
	}

	pageCount := len(t.data) / t.file.pageSize
	free := &freePages{txID: t.committedID, bits: make([]byte, pageCount/8+1)}

	// A malformed list hides no key, so it must not stop the reads of what may be the last copy.
	if list, err := t.freelist(); err == nil {
		for _, id := range list.ids {
			free.bits[id/8] |= 1 << (id % 8)
		}
	}
	t.free = *free
	t.file.free.Store(free)
}

// verifyFreelist must precede a commit, because bbolt trusts the freelist. It would write to any page that the list
// names, even twice or far beyond the end of the file, and would free whichever pages the list's header names.
//
// A flipped bit that leaves the list in order can still name a page in use, and only a walk through all pages could
// tell. Reads refuse that page while it is listed, and later find that it is not the page that its parent names.
func (t *mappedTx) verifyFreelist() {
	_, err := t.freelist()
	must(err)
}

// freelist loads and decodes the freelist.
func (t *mappedTx) freelist() (*freelist, error) {
	size := t.file.pageSize
	pageCount := uint64(len(t.data) / size)
	rest := t.data[int(t.freelistID)*size:]
	p := decodePage(t.load(rest[:size]))
	if err := p.checkHeader(t.freelistID, pageCount); err != nil {
		return nil, err
	}

	p.b = t.load(rest[:int(p.overflow()+1)*size])
	return decodeFreelist(p, pageCount)
}
