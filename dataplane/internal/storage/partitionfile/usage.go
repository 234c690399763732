package partitionfile

// Usage describes how much of a file is in use. All fields are in bytes.
type Usage struct {
	Size          int64
	CompactedSize int64 // an estimate of Size after a compaction
	EmptySize     int64 // roughly the size of a compacted file without keys
	BytesRead     int64 // roughly how much was read to make the estimate
}

// Usage estimates the file's usage from its freelist and a sample of pages. Deletes all over a
// file leave half-empty pages and few free ones. ok is false if flushes replaced the meta page
// meanwhile.
func (f *File) Usage() (u Usage, ok bool, err error) {
	err = f.view(ForMaintenance, func(tx *mappedTx) error {
		r := pageReader{file: f.handle, pageSize: f.pageSize}
		txID := uint64(tx.bolt.ID())
		m, valid, err := r.readMetaPage(txID % metaPages)
		if err != nil {
			return err
		}
		if !valid || m.txID != txID {
			return nil // a flush has replaced the meta page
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
		u = Usage{
			BytesRead:     usageSamples * int64(f.pageSize),
			Size:          int64(m.pageCount) * int64(f.pageSize),
			EmptySize:     emptyFilePages * int64(f.pageSize),
			CompactedSize: int64(inUse * min(1, fullness/sortedFillPercent) * float64(f.pageSize)),
		}
		ok = true
		return nil
	})
	return u, ok, err
}

// emptyFilePages is roughly the number of pages in a compacted file without keys.
const emptyFilePages = 8

// usageSamples is how many pages are read to estimate how full all pages are.
const usageSamples = 64

// fullness returns how full the pages in use are on average, from 0 to 1.
func (r *pageReader) fullness(free *freelist) (float64, error) {
	b := make([]byte, r.pageSize)
	sum := 0.0
	samples := 0
	stride := max(1, r.pageCount/usageSamples)
	for id := uint64(metaPages); id < r.pageCount; id += stride {
		if err := free.checkNotFree(id, id); err != nil {
			continue // the page is free
		}
		if err := r.readPages(b, id); err != nil {
			return 0, err
		}
		sum += pageFullness(b, id)
		samples++
	}

	if samples == 0 {
		return 1, nil
	}
	return sum / float64(samples), nil
}
