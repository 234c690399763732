package partitionfile

import (
	"io"
	"os"
)

// A file keeps the page size of the machine that created it, and may be copied to a machine with a different one.
// Everything that interprets a file must therefore use the file's page size. The system's matters only for calls such
// as mincore and madvise.

// NewFilePageSize is the page size of the files that this process creates. Only tests change it, in TestMain.
var NewFilePageSize = os.Getpagesize()

// pageSizes lists the page sizes that 64-bit Linux and macOS use. It is in ascending order, so that a search reaches
// the real meta pages before any value that resembles one.
var pageSizes = []int{4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10}

// recordedPageSize returns the page size that a valid meta page records. It has to try each size, because the
// position of the second meta page depends on it.
func recordedPageSize(file io.ReaderAt) (pageSize int, found bool) {
	for _, size := range pageSizes {
		r := pageReader{file: file, pageSize: size}
		for which := range uint64(metaPages) {
			m, valid, err := r.readMetaPage(which)
			if err != nil {
				continue // the other meta page may be readable
			}
			if valid && m.pageSize == size {
				return size, true
			}
		}
	}
	return 0, false
}

// detectPageSize returns the page size of a file that may be damaged.
func detectPageSize(file io.ReaderAt, fileSize int64) int {
	if size, found := recordedPageSize(file); found {
		return size
	}

	// Both meta pages are lost, but any intact leaf or branch reveals the size as well: the ID in its header matches
	// its offset only for the right one.
	readers := make([]pageReader, len(pageSizes))
	for i, size := range pageSizes {
		readers[i] = pageReader{file: file, pageSize: size, pageCount: uint64(fileSize) / uint64(size)}
	}
	for id := uint64(metaPages); id < readers[0].pageCount; id++ {
		for i := range readers {
			if readers[i].isIntactTreePage(id) {
				return readers[i].pageSize
			}
		}
	}
	return pageSizes[0] // nothing is left to read, so any size will do
}

// isIntactTreePage reports whether a page is a well-formed leaf or branch with at least one element.
func (r *pageReader) isIntactTreePage(id uint64) bool {
	p, err := r.readPage(id, 0 /* level */)
	if err != nil {
		return false
	}
	elements, err := p.elements(r.pageSize)
	return err == nil && len(elements) > 0
}
