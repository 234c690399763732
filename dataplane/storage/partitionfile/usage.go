package partitionfile

import (
	"encoding/binary"

	"go.etcd.io/bbolt"
)

// Usage says how much of a file is in use. All fields are bytes.
type Usage struct {
	Size          int64
	CompactedSize int64 // an estimate of Size after a compaction
	BytesRead     int64 // the estimate has read about this much
}

// ReclaimableShare returns the share of the file that a compaction would free, from 0 to 1.
func (u Usage) ReclaimableShare() float64 {
	return float64(max(0, u.Size-u.CompactedSize)) / float64(max(1, u.Size))
}

// usageSamples is how many pages are read to estimate how full all pages are.
const usageSamples = 64

// Usage estimates the file's usage from its freelist and a sample of pages. Deletes all over a
// file leave half-empty pages and few free ones. ok is false if flushes replaced the meta page
// meanwhile.
func (f *File) Usage() (u Usage, ok bool, err error) {
	err = f.view(func(tx *bbolt.Tx) error {
		r := pageReader{file: f.handle, pageSize: f.pageSize}
		m, valid, err := r.readMetaPage(uint64(tx.ID()) % 2)
		if err != nil || !valid || m.txID != uint64(tx.ID()) {
			return err
		}
		r.pageCount = m.pageCount
		free, err := r.readFreelist(m.freelist)
		if err != nil {
			return err
		}
		fullness, err := r.fullness(free)
		if err != nil {
			return err
		}
		inUse := float64(m.pageCount) - float64(len(free.ids))
		u = Usage{BytesRead: usageSamples * int64(f.pageSize), Size: int64(m.pageCount) * int64(f.pageSize), CompactedSize: int64(inUse * min(1, fullness/sortedFillPercent) * float64(f.pageSize))}
		ok = true
		return nil
	})
	return u, ok, err
}

// fullness returns how full the pages in use are on average, from 0 to 1.
func (r *pageReader) fullness(free *freelist) (float64, error) {
	b := make([]byte, r.pageSize)
	sum, samples := 0.0, 0
	for id := uint64(2); id < r.pageCount; id += max(1, r.pageCount/usageSamples) {
		if free.checkNotFree(id, id) != nil {
			continue
		}
		if err := r.readPages(b, id); err != nil {
			return 0, err
		}
		sum, samples = sum+pageFullness(b, id), samples+1
	}
	if samples == 0 {
		return 1, nil
	}
	return sum / float64(samples), nil
}

// pageFullness returns how full a leaf or branch page is, from 0 to 1. It returns 1 for a page
// that belongs to a large value.
func pageFullness(b []byte, id uint64) float64 {
	flags, count, overflow := binary.NativeEndian.Uint16(b[8:]), int(binary.NativeEndian.Uint16(b[10:])), binary.NativeEndian.Uint32(b[12:])
	last := pageHeaderSize + (count-1)*pageElementSize
	if binary.NativeEndian.Uint64(b) != id || overflow > 0 || count == 0 || last+pageElementSize > len(b) {
		return 1
	}
	h := b[last:] // the last element ends where the page's content ends
	end := int64(last)
	switch flags {
	case leafPage: // the element has offset, key size and value size
		end += int64(binary.NativeEndian.Uint32(h[4:])) + int64(binary.NativeEndian.Uint32(h[8:])) + int64(binary.NativeEndian.Uint32(h[12:]))
	case branchPage: // the element has offset and key size
		end += int64(binary.NativeEndian.Uint32(h)) + int64(binary.NativeEndian.Uint32(h[4:]))
	default:
		return 1
	}
	return min(1, float64(end)/float64(len(b)))
}
