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
		t.free = shared
		return
	}

	pageCount := uint64(len(t.data) / t.file.pageSize)
	free := &freePages{txID: t.committedID, bits: make([]byte, pageCount/8+1)}
	for _, id := range t.freeIDs(pageCount) {
		free.bits[id/8] |= 1 << (id % 8)
	}
	t.free = free
	t.file.free.Store(free)
}

// freeIDs returns the content of the freelist. It returns nothing for a malformed list, which the scrub reports. Such
// damage hides no key, so it must not stop the reads of what may be the last copy.
func (t *mappedTx) freeIDs(pageCount uint64) []uint64 {
	size := t.file.pageSize
	rest := t.data[int(t.freelistID)*size:]
	p := decodePage(t.load(rest[:size]))
	if p.checkHeader(t.freelistID, pageCount) != nil {
		return nil
	}

	p.b = t.load(rest[:int(p.overflow()+1)*size])
	list, err := decodeFreelist(p, pageCount)
	if err != nil {
		return nil
	}
	return list.ids
}
