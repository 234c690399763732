package partitionfile

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// copies has the ways to copy a file. Each calls afterBatch after each batch.
var copies = map[string]func(f *File, pacer *Pacer, afterBatch func()) error{
	"snapshot": func(f *File, pacer *Pacer, afterBatch func()) error {
		s, err := f.BeginSnapshot(lineage, pacer)
		for err == nil {
			_, err = s.Next()
			afterBatch()
		}
		if errors.Is(err, io.EOF) {
			return s.Close()
		}
		return err
	},
	"compaction": func(f *File, pacer *Pacer, afterBatch func()) error {
		c, err := f.BeginCompaction(f.path+".new", minMapSize, pacer)
		if err != nil {
			return err
		}
		err = c.Copy(func(int64) error {
			afterBatch()
			return nil
		})
		return errors.Join(err, c.Abort())
	},
}

// TestColdCopyIsPreloaded evicts the file again during the copy, as a cache does that is too small. The bubble's clock
// advances only in the pacer, so it measures the cost of all requests.
func TestColdCopyIsPreloaded(t *testing.T) {
	t.Parallel()
	for what, copyFile := range copies {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f, pages := newAgedFile(t)
				var requests atomic.Int64
				f.ObserveWaits(func(Reader, time.Duration) { requests.Add(1) })
				f.evict()
				began := time.Now()
				batches := 0
				err := copyFile(f.File, NewPacer(int64(10*pages*pageSize)), func() {
					batches++
					if batches == 2 || batches == 4 {
						if missing := countMissing(f, pages); missing > pages/2 {
							t.Errorf("after batch %d, %d of %d pages are not cached", batches, missing, pages)
						}
					}
					if batches == 2 {
						f.evict()
					}
				})
				if err != nil || requests.Load() > int64(pages/5) {
					t.Errorf("%d requests for %d pages, %v; want at most %d", requests.Load(), pages, err, pages/5)
				}
				if took := time.Since(began); took < 150*time.Millisecond {
					t.Errorf("two reads of the file took %v at 10 files a second", took)
				}
			})
		})
	}
}

func countMissing(f *testFile, pages int) int {
	p := preloader{file: f.File}
	missing, _ := p.findMissing(0, pages)
	return len(missing)
}

// TestSnapshotOutrunsSlowSweep checks that neither chunks nor Close depend on the sweep of another file.
func TestSnapshotOutrunsSlowSweep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newTestFile(t, puts(1, 400, 800)...)
		f.evict()
		pacer := unpaced()
		pacer.turn.TryAcquire(1)
		if err := copies["snapshot"](f.File, pacer, func() {}); err != nil {
			t.Error(err)
		}
	})
}

func TestSweepStopsWhenCacheIsFull(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 2000, 800)...)
	f.evict()
	requests := 0
	f.ObserveWaits(func(reader Reader, _ time.Duration) {
		if reader == ForMaintenance {
			requests++
			f.evict()
		}
	})
	p := preloader{file: f.File, pacer: unpaced()}
	p.load(t.Context(), f.sweepUsedPages())
	if requests != 1 {
		t.Errorf("got %d requests, want 1", requests)
	}
}
