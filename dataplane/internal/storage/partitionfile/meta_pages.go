package partitionfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// boltMeta is the content of a meta page.
type boltMeta struct {
	root, freelist uint64 // page IDs
	pageCount      uint64
	txID           uint64
	pageSize       int
}

// readMetaPage reads meta page 0 or 1. valid is false if its checksum or a fixed field is wrong.
func (r *pageReader) readMetaPage(which uint64) (m boltMeta, valid bool, err error) {
	b := r.pageBuffer(0 /* level */)
	if err := r.readPages(b, which); err != nil {
		return m, false, err
	}
	m, valid = decodeMetaPage(b, which)
	return m, valid, nil
}

// decodeMetaPage decodes what was read as meta page 0 or 1. The offsets follow the layout at the top of pages.go.
func decodeMetaPage(b []byte, which uint64) (m boltMeta, valid bool) {
	flags := binary.NativeEndian.Uint16(b[8:])
	b = b[pageHeaderSize:][:boltMetaSize]
	sum := fnv.New64a()
	_, _ = sum.Write(b[:boltMetaSize-8]) // Write never fails

	m = boltMeta{
		pageSize:  int(binary.NativeEndian.Uint32(b[8:])),
		root:      binary.NativeEndian.Uint64(b[16:]),
		freelist:  binary.NativeEndian.Uint64(b[32:]),
		pageCount: binary.NativeEndian.Uint64(b[40:]),
		txID:      binary.NativeEndian.Uint64(b[48:]),
	}

	hasMagic := binary.NativeEndian.Uint32(b) == boltMagic && binary.NativeEndian.Uint32(b[4:]) == boltVersion
	hasChecksum := binary.NativeEndian.Uint64(b[56:]) == sum.Sum64()
	isInPlace := flags == metaPage && m.txID%metaPages == which // transactions write the meta pages in turn
	return m, hasMagic && hasChecksum && isInPlace
}

// freelistOf returns the page ID of the freelist in a valid meta page.
func freelistOf(meta []byte) uint64 { return binary.NativeEndian.Uint64(meta[pageHeaderSize+32:]) }

// freelist holds the sorted IDs of the free pages. A nil freelist is empty.
type freelist struct{ ids []uint64 }

var errFreelistExceedsFile = errors.New("the freelist counts more pages than the file has")

// readFreelist reads the freelist that begins at a page.
func (r *pageReader) readFreelist(id uint64) (*freelist, error) {
	p, err := r.readPage(id, 0 /* level */)
	if err != nil {
		return nil, err
	}
	return decodeFreelist(p, r.pageCount)
}

// decodeFreelist decodes the freelist: page IDs, 8 bytes each. If there are more than fit into the
// header's count, the count is longFreelist, and the number of IDs (8 bytes) precedes the IDs.
func decodeFreelist(p page, pageCount uint64) (*freelist, error) {
	id := p.id
	if p.flags != freelistPage {
		return nil, corruptPage(id, "it has kind %#x, want the freelist", p.flags)
	}

	b := p.b[pageHeaderSize:]
	count := p.count
	if count == longFreelist {
		long := binary.NativeEndian.Uint64(b)
		if long >= pageCount {
			return nil, fmt.Errorf("%w: page %d: %w", disk.ErrCorrupt, id, errFreelistExceedsFile)
		}
		count = int(long)
		b = b[8:]
	}
	if count*8 > len(b) {
		return nil, corruptPage(id, "it is too small for a freelist of %d pages", count)
	}

	// bbolt sizes the list before it takes the list's own pages out of it, and allows for a long count.
	pages := int(p.overflow()) + 1
	if largest := pageHeaderSize + 8*(count+pages+1); largest < len(p.b)-len(p.b)/pages {
		return nil, corruptPage(id, "its %d pages are too many for a freelist of %d pages", pages, count)
	}

	free := &freelist{ids: make([]uint64, count)}
	for i := range free.ids {
		n := binary.NativeEndian.Uint64(b[8*i:])
		free.ids[i] = n
		isInRange := n >= metaPages && n < pageCount
		isInOrder := i == 0 || n > free.ids[i-1]
		if !isInRange || !isInOrder {
			return nil, corruptPage(id, "the freelist is out of order or out of range at page %d", n)
		}
	}

	// The freelist must not list its own pages.
	err := free.checkNotFree(id, id+p.overflow())
	return free, err
}

// readNewestFreelist reads the freelist of the newest valid meta page, and sets pageCount.
func (r *pageReader) readNewestFreelist() (*freelist, error) {
	var newest boltMeta
	for which := range uint64(metaPages) {
		m, valid, err := r.readMetaPage(which)
		if err != nil {
			return nil, err
		}
		if valid && m.txID > newest.txID {
			newest = m
		}
	}

	r.pageCount = newest.pageCount
	return r.readFreelist(newest.freelist)
}

// checkNotFree checks that the pages from first to last, which are in use, are not in the
// freelist. The next flush would overwrite such pages.
func (f *freelist) checkNotFree(first, last uint64) error {
	if f == nil {
		return nil
	}
	low, _ := slices.BinarySearch(f.ids, first)
	if low < len(f.ids) && f.ids[low] <= last {
		return corruptPage(f.ids[low], "it is in use, but listed as free")
	}
	return nil
}
