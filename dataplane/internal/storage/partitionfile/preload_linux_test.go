package partitionfile

import (
	"errors"
	"io"
	"math/bits"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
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

// TestColdCopyIsPreloaded copies a file with and without room for it in the page cache. The bubble's clock advances
// only in the pacer.
func TestColdCopyIsPreloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, pages := newAgedFile(t, faultfiles.DiskDir(t))
		size := int64(pages * pageSize)

		minDuration := 80 * time.Millisecond
		if pageSize >= minRequestBytes { // a sweep skips most free pages of this size instead of reading through them
			used := 0
			for _, word := range f.planFileSweep().pages {
				used += bits.OnesCount64(word)
			}
			minDuration = minDuration * time.Duration(used) / time.Duration(pages)
		}

		var requests atomic.Int64
		f.ObserveWaits(func(Reader, time.Duration) { requests.Add(1) })
		for what, copyFile := range copies {
			for _, room := range []int64{size, size / 2} {
				f.evict()
				requests.Store(0)
				pacer := NewPacer(10*size, room)
				began := time.Now()
				var cached []int // the bytes after the first two batches
				err := copyFile(f.File, pacer, func() {
					p := preloader{file: f.File}
					if len(cached) < 2 {
						cached = append(cached, (pages-len(p.findMissing(0, pages)))*pageSize)
					}
				})

				if limit := maxRequests(pages, 5); err != nil || requests.Load() > int64(limit) {
					t.Fatalf("%s with room for %d bytes: %d requests, %v; want at most %d", what, room, requests.Load(), err, limit)
				}
				if isWhole := cached[1] > windowBytes*5/4; isWhole != (room == size) {
					t.Errorf("%s with room for %d bytes: %d of %d are preloaded", what, room, cached[1], size)
				}
				if took := time.Since(began); took < minDuration {
					t.Errorf("%s took %v at 10 files a second", what, took)
				}
				if !pacer.cache.TryAcquire(room) {
					t.Errorf("%s keeps its room after the end", what)
				}
			}
		}
	})
}

// TestSnapshotOutrunsSlowSweep checks that neither chunks nor Close depend on the sweep of another file.
func TestSnapshotOutrunsSlowSweep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newTestFileIn(t, faultfiles.DiskDir(t), puts(1, 400, 800)...)
		f.evict()
		pacer := unpaced()
		pacer.sweepSlot.TryAcquire(1)
		if err := copies["snapshot"](f.File, pacer, func() {}); err != nil {
			t.Error(err)
		}
	})
}

// Flushes wait for the end of a compaction, so it must not wait for the pacer.
func TestEndOfCompactionIsNotPaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newTestFile(t, puts(1, 10, 100)...)
		c, err := f.BeginCompaction(f.path+".new", minMapSize, NewPacer(1<<20, 1<<20))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Abort()
		if err := c.Copy(func(int64) error { return nil }); err != nil {
			t.Fatal(err)
		}
		f.flush(puts(11, 12, 1<<20)...)
		began := time.Now()
		if _, err := c.Finish(); err != nil || time.Since(began) > 0 {
			t.Errorf("got %v after a wait of %v", err, time.Since(began))
		}
	})
}
