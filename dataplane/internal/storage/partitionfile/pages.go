package partitionfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"unsafe"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// bbolt's pages (go.etcd.io/bbolt/internal/common, as of testedBoltVersion). Numbers have the machine's byte
// order. Every page starts with a header:
//
//	page ID   8
//	flags     2  branchPage, leafPage, metaPage or freelistPage
//	count     2  number of elements
//	overflow  4  number of pages that continue this one
//
// A leaf contains an element for each item, a branch one for each child. Offsets are from the
// element's start.
//
//	leaf:   flags 4 (bucketElement or 0), offset of the key 4, key size 4, value size 4
//	branch: offset of the key 4, key size 4, page ID of the child 8
//
// The keys and values follow the elements in the same order, without gaps. The value of a bucket
// element is: root page ID 8, sequence 8. With root 0 the bucket's only page follows inside the
// value.
//
// In the two meta pages (IDs 0 and 1), the header is followed by:
//
//	magic 4, version 4, page size 4, flags 4, root bucket 16, freelist's page ID 8,
//	number of pages in use 8, transaction ID 8, FNV-1a checksum of these fields 8
const (
	// The sizes of the structures above, in bytes.
	pageHeaderSize   = 16
	pageElementSize  = 16
	bucketHeaderSize = 16
	boltMetaSize     = 64

	// The flags of a page.
	branchPage   = 0x01
	leafPage     = 0x02
	metaPage     = 0x04
	freelistPage = 0x10

	// bucketElement is the flag of a leaf element whose value is a bucket.
	bucketElement = 0x01
	// longFreelist is the count in the header of a freelist whose real count does not fit there.
	longFreelist = 0xFFFF

	boltMagic   = 0xED0CDAED
	boltVersion = 2
	metaPages   = 2

	// maxTreeDepth limits the search in a tree. A corrupt branch may point to one of its ancestors.
	maxTreeDepth = 32
)

// pageReader reads the pages of a bbolt file without bbolt, and verifies each one: its ID, its
// kind, and the positions of its items. The caller must have a read transaction open, so that the
// pages in use do not change.
type pageReader struct {
	file      io.ReaderAt
	pageSize  int
	pageCount uint64 // pages from this ID on are not in use
	bytesRead int64
	freelist  *freelist            // if set, reading a page that it lists is an error
	buffers   [maxTreeDepth][]byte // there is one buffer for each level of the tree
	reserved  reservation          // the memory of a buffer larger than maxKeptBuffer
}

// maxKeptBuffer is the size of the largest buffer that a scrub keeps between two steps, without a reservation.
const maxKeptBuffer = 1 << 20

// largePageError reports that a pageReader must reserve this many bytes before it can read a page.
type largePageError int64

// Error implements error.
func (e largePageError) Error() string {
	return fmt.Sprintf("a page of %d bytes needs a reservation", int64(e))
}

// page is a page with its overflow pages.
type page struct {
	id    uint64
	flags uint16
	count int
	b     []byte // the content, including the header
}

// decodePage decodes the header at the start of b.
func decodePage(b []byte) page {
	return page{
		id:    binary.NativeEndian.Uint64(b),
		flags: binary.NativeEndian.Uint16(b[8:]),
		count: int(binary.NativeEndian.Uint16(b[10:])),
		b:     b,
	}
}

func (p *page) overflow() uint64 { return uint64(binary.NativeEndian.Uint32(p.b[12:])) }

// checkPageID verifies a reference to a page.
func checkPageID(id, pageCount uint64) error {
	if id < metaPages || id >= pageCount {
		return corruptPage(id, "a page refers to it, but the file uses only %d pages", pageCount)
	}
	return nil
}

// checkHeader verifies the ID and the size of the page that was read as page id.
func (p *page) checkHeader(id, pageCount uint64) error {
	if p.id != id {
		return corruptPage(id, "its header has ID %d", p.id)
	}
	if p.overflow() >= pageCount-id {
		return corruptPage(id, "its %d overflow pages exceed the file", p.overflow())
	}
	return nil
}

// checkKind verifies that the page may be a part of a tree.
func (p *page) checkKind() error {
	if p.flags != leafPage && p.flags != branchPage {
		return corruptPage(p.id, "it has kind %#x, want a leaf or a branch", p.flags)
	}
	if p.flags == branchPage && p.count == 0 {
		return corruptPage(p.id, "it is a branch without children")
	}
	return nil
}

// checkCount verifies the number of elements, which would hide keys if it were too low. The first key follows the last
// element, so its offset repeats the count. In an empty page, that offset is zero or missing.
func (p *page) checkCount() error {
	offset := 0
	if len(p.b) >= pageHeaderSize+pageElementSize {
		offset, _ = p.extent(0)
	}
	if offset != p.count*pageElementSize {
		return corruptPage(p.id, "its first key does not follow its %d elements", p.count)
	}
	return nil
}

// checkPosition verifies that the key of element i follows the preceding item. Among items of equal size, a wrong
// offset can lead to another item, whose checksums are valid. checkCount covers the first element.
func (p *page) checkPosition(i int) error {
	if i == 0 {
		return nil
	}
	previousOffset, previousSize := p.extent(i - 1)
	if offset, _ := p.extent(i); offset+pageElementSize != previousOffset+previousSize {
		return corruptPage(p.id, "element %d of %d has a wrong position", i, p.count)
	}
	return nil
}

// extent returns the offset of the key of element i, and the size of the key together with its value.
func (p *page) extent(i int) (offset, size int) {
	at := pageHeaderSize + i*pageElementSize
	e := (*[pageElementSize]byte)(p.b[at : at+pageElementSize])
	if p.flags == branchPage {
		return int(binary.NativeEndian.Uint32(e[0:])), int(binary.NativeEndian.Uint32(e[4:]))
	}
	size = int(binary.NativeEndian.Uint32(e[8:])) + int(binary.NativeEndian.Uint32(e[12:]))
	return int(binary.NativeEndian.Uint32(e[4:])), size
}

func corruptPage(id uint64, why string, args ...any) error {
	return fmt.Errorf("%w: page %d: %s", disk.ErrCorrupt, id, fmt.Sprintf(why, args...))
}

// alignedBuffer returns a buffer whose address is a multiple of alignment, for O_DIRECT.
func alignedBuffer(size, alignment int) []byte {
	b := make([]byte, size+alignment)
	address := uintptr(unsafe.Pointer(unsafe.SliceData(b)))
	misalignment := int(address % uintptr(alignment))
	skip := (alignment - misalignment) % alignment
	return b[skip : skip+size]
}

// readPages fills b with consecutive pages.
func (r *pageReader) readPages(b []byte, id uint64) error {
	n, err := r.file.ReadAt(b, int64(id)*int64(r.pageSize))
	r.bytesRead += int64(n)
	if err != nil && !errors.Is(err, os.ErrClosed) {
		return corruptPage(id, "it cannot be read: %v", err)
	}
	return err
}

// pageBuffer returns the first page of a level's buffer, which it allocates on first use.
func (r *pageReader) pageBuffer(level int) []byte {
	if len(r.buffers[level]) == 0 {
		r.buffers[level] = alignedBuffer(r.pageSize, r.pageSize)
	}
	return r.buffers[level][:r.pageSize]
}

// readPage reads a page in use. The page is valid until the next one of the same level is read.
func (r *pageReader) readPage(id uint64, level int) (page, error) {
	if err := checkPageID(id, r.pageCount); err != nil {
		return page{}, err
	}
	if level >= maxTreeDepth {
		return page{}, corruptPage(id, "it is more than %d levels below its bucket", maxTreeDepth)
	}

	b := r.pageBuffer(level)
	if err := r.readPages(b, id); err != nil {
		return page{}, err
	}
	return r.finishPage(b, id, level)
}

// finishPage verifies the header of the page in b, and reads its overflow pages.
func (r *pageReader) finishPage(b []byte, id uint64, level int) (page, error) {
	p := decodePage(b)
	if err := p.checkHeader(id, r.pageCount); err != nil {
		return p, err
	}
	overflow := p.overflow()
	if err := r.freelist.checkNotFree(id, id+overflow); err != nil {
		return p, err
	}
	if overflow == 0 {
		return p, nil
	}

	size := int(overflow+1) * r.pageSize
	if p.flags == leafPage && size > maxKeptBuffer && !r.reserved.covers(int64(size)) {
		return p, largePageError(size)
	}
	if len(r.buffers[level]) < size {
		r.buffers[level] = alignedBuffer(size, r.pageSize)
		copy(r.buffers[level], b)
	}
	p.b = r.buffers[level][:size]
	return p, r.readPages(p.b[r.pageSize:], id+1)
}

// element is an item of a leaf or a child of a branch.
type element struct {
	key, value []byte
	isBucket   bool   // the value is a bucket
	child      uint64 // page ID
}

// elements returns the elements of a leaf or branch, in order. The elements alias the page.
func (p *page) elements(pageSize int) ([]element, error) {
	if err := p.checkKind(); err != nil {
		return nil, err
	}
	nextKeyAt := pageHeaderSize + p.count*pageElementSize
	if nextKeyAt > len(p.b) {
		return nil, corruptPage(p.id, "it is too small for %d elements", p.count)
	}

	out := make([]element, p.count)
	for i := range out {
		header, err := p.decodeElement(i)
		if err != nil {
			return nil, err
		}
		start := pageHeaderSize + i*pageElementSize + int(header.keyOffset)
		end := int64(nextKeyAt) + int64(header.keySize) + int64(header.valueSize)
		if start != nextKeyAt || header.keySize == 0 || end > int64(len(p.b)) {
			return nil, corruptPage(p.id, "element %d of %d has a wrong position or size", i, p.count)
		}

		valueAt := start + int(header.keySize)
		e := element{key: p.b[start:valueAt], value: p.b[valueAt:end], isBucket: header.isBucket, child: header.child}
		out[i] = e
		nextKeyAt = int(end)
		if i > 0 && bytes.Compare(out[i-1].key, e.key) >= 0 {
			return nil, corruptPage(p.id, "keys out of order: %q is before %q", out[i-1].key, e.key)
		}
	}

	// bbolt allocates no more overflow pages than the elements need.
	if p.id != inlineRoot && len(p.b)-nextKeyAt >= pageSize {
		return nil, corruptPage(p.id, "its %d elements take only %d of %d bytes", p.count, nextKeyAt, len(p.b))
	}
	return out, nil
}

// elementHeader is the fixed-size part of an element.
type elementHeader struct {
	keyOffset, keySize uint32
	valueSize          uint32 // only in a leaf
	isBucket           bool   // only in a leaf
	child              uint64 // only in a branch
}

// decodeElement decodes the header of element i.
func (p *page) decodeElement(i int) (elementHeader, error) {
	b := p.b[pageHeaderSize+i*pageElementSize:][:pageElementSize]
	if p.flags == branchPage {
		return elementHeader{
			keyOffset: binary.NativeEndian.Uint32(b),
			keySize:   binary.NativeEndian.Uint32(b[4:]),
			child:     p.child(i),
		}, nil
	}

	flags := binary.NativeEndian.Uint32(b)
	if flags > bucketElement {
		return elementHeader{}, corruptPage(p.id, "element %d has unknown flags %#x", i, flags)
	}
	return elementHeader{
		isBucket:  flags == bucketElement,
		keyOffset: binary.NativeEndian.Uint32(b[4:]),
		keySize:   binary.NativeEndian.Uint32(b[8:]),
		valueSize: binary.NativeEndian.Uint32(b[12:]),
	}, nil
}

// child returns the page ID in element i of a branch.
func (p *page) child(i int) uint64 {
	return binary.NativeEndian.Uint64(p.b[pageHeaderSize+i*pageElementSize+8:])
}

// key returns the key of element i. It panics if the key is outside the page.
func (p *page) key(i int) []byte { return keyAt(p.b, p.keyFields(), i) }

// keyFields returns where the offset and the size of a key begin within an element.
func (p *page) keyFields() int {
	if p.flags == leafPage {
		return 4 // they follow the flags
	}
	return 0
}

// keyAt is page.key for a loop, which can keep the page's content and its keyFields in registers.
func keyAt(b []byte, keyFields, i int) []byte {
	element := pageHeaderSize + i*pageElementSize
	at := element + keyFields
	fields := (*[8]byte)(b[at : at+8])
	start := element + int(binary.NativeEndian.Uint32(fields[:]))
	end := start + int(binary.NativeEndian.Uint32(fields[4:]))
	return b[start:end:end]
}

// value returns the value of element i of a leaf. It panics if the value is outside the page.
func (p *page) value(i int) (value []byte, isBucket bool) {
	at := pageHeaderSize + i*pageElementSize
	e := (*[pageElementSize]byte)(p.b[at : at+pageElementSize])
	flags := binary.NativeEndian.Uint32(e[0:])
	start := at + int(binary.NativeEndian.Uint32(e[4:])) + int(binary.NativeEndian.Uint32(e[8:]))
	end := start + int(binary.NativeEndian.Uint32(e[12:]))
	return p.b[start:end:end], flags&bucketElement != 0
}

// isMergedWithout reports whether bbolt merges a leaf with a sibling after some of its items are deleted. deletedBytes
// is the size of their keys and values, and fillBytes is the size up to which bbolt fills a page.
func (p *page) isMergedWithout(deletedItems, deletedBytes, fillBytes int) bool {
	// As in bbolt's node.rebalance, a leaf stays only if it exceeds this size and has more than one item.
	threshold := fillBytes / 2

	// Subtract the deleted bytes first, so that the loop can stop as soon as the leaf is known to be large enough.
	remainingItems := p.count - deletedItems
	remainingBytes := pageHeaderSize + remainingItems*pageElementSize - deletedBytes
	for i := 0; i < p.count && remainingBytes <= threshold; i++ {
		value, _ := p.value(i)
		remainingBytes += len(p.key(i)) + len(value)
	}
	return remainingItems <= 1 || remainingBytes <= threshold
}

// decodeBucket decodes an item of the list of buckets. The result aliases the value.
func decodeBucket(name, value []byte) (bucketRoot, error) {
	if len(value) < bucketHeaderSize {
		return bucketRoot{}, fmt.Errorf("%w: %q is not a bucket", disk.ErrCorrupt, name)
	}
	b := bucketRoot{pageID: binary.NativeEndian.Uint64(value)}
	if b.pageID == inlineRoot {
		b.inline = value[bucketHeaderSize:]
	}
	return b, nil
}

// decodeInlinePage returns the only page of a small bucket.
func decodeInlinePage(b []byte) (page, error) {
	if len(b) < pageHeaderSize {
		return page{}, corruptPage(inlineRoot, "an inline bucket has only %d bytes", len(b))
	}
	p := decodePage(b)
	p.id = inlineRoot
	if p.flags != leafPage {
		return p, corruptPage(inlineRoot, "an inline bucket has kind %#x, want a leaf", p.flags)
	}
	return p, nil
}

// pageFullness returns how full the page in b is, from 0 to 1. It returns 1 for a part of a large value, and for any
// other page that is not a valid leaf or branch.
func pageFullness(b []byte, id uint64) float64 {
	p := decodePage(b)
	all, err := p.elements(len(b))
	if p.id != id || err != nil || len(all) == 0 {
		return 1
	}

	used := pageHeaderSize
	for _, e := range all {
		used += pageElementSize + len(e.key) + len(e.value)
	}
	return float64(used) / float64(len(b))
}
