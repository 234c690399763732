package storage

import (
	"testing"

	"go.etcd.io/bbolt"
)

// TestReadaheadRanges checks that readahead requests each byte once, stays ahead of the scan, and
// has requested the whole file when half of it is scanned.
func TestReadaheadRanges(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{1, 4096, readaheadWindow - 1, readaheadWindow, 7<<20 + 4096, 1 << 30} {
		var a readahead
		requested, calls := int64(0), int64(0)
		for read := int64(0); read < size; read += 64 << 10 {
			from, to := a.nextRange(read, size)
			if from < to {
				if calls++; from != requested || to > size {
					t.Fatalf("file of %d bytes, %d read: request %d to %d, want it to begin at %d", size, read, from, to, requested)
				}
				requested = to
			}
			if requested < min(size, read+readaheadWindow/2) || read >= size/2 && requested < size {
				t.Fatalf("file of %d bytes, %d read: requested only %d", size, read, requested)
			}
		}
		if calls > 2+size/(2*readaheadStep) {
			t.Errorf("file of %d bytes: %d requests, want fewer", size, calls)
		}
	}
}

// TestWillNeed checks that the system accepts the requests of a scan.
func TestWillNeed(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 4000, 1000)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	file := p.currentFile()
	var size int64
	err := file.view(func(tx *bbolt.Tx) error {
		size = tx.Size()
		var a readahead
		for read := int64(0); read < size; read += targetChunkSize + 77 {
			if from, to := a.nextRange(read, size); from < to {
				if err := willNeed(tx, from, to); err != nil {
					t.Errorf("request %d to %d of %d bytes: %v", from, to, size, err)
				}
			}
		}
		return nil
	})
	if err != nil || size < 4*readaheadWindow {
		t.Fatalf("file has %d bytes, %v; want at least %d", size, err, 4*readaheadWindow)
	}
}
