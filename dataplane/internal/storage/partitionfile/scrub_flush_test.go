package partitionfile

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestScrubBetweenFlushes flushes between the steps of a scrub. The file is valid, so the scrub
// must report nothing.
func TestScrubBetweenFlushes(t *testing.T) {
	t.Parallel()
	for seed := range fullOrShort[uint64](4, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			b := newBusyFile(t, seed)

			for range 3 {
				steps, err := b.pass(func(int) {
					for range b.random.IntN(3) {
						b.flushSome()
					}
				})
				if err != nil {
					t.Fatal(err)
				}
				if steps < 80 {
					t.Fatalf("pass took %d steps, want at least 80", steps)
				}
			}
		})
	}
}

// TestScrubDuringFlushes scrubs a valid file while another goroutine flushes. The scrub must report
// nothing.
func TestScrubDuringFlushes(t *testing.T) {
	t.Parallel()
	b := newBusyFile(t, 1)
	var flushing sync.WaitGroup
	var end atomic.Bool
	flushing.Go(func() {
		for !end.Load() {
			b.flushSome()
		}
	})

	for range 10 {
		if _, err := b.pass(func(int) {}); err != nil {
			t.Error(err)
		}
	}
	end.Store(true)
	flushing.Wait()
}

// TestScrubScanAppliesFlushOnce checks that the changes of a flush count once, in whatever order
// the flush is announced, committed and read.
func TestScrubScanAppliesFlushOnce(t *testing.T) {
	t.Parallel()
	// The scan is at key d: a and c were read, and e was not. The flush changes the sum by a
	// different power of ten for each key.
	changes := []sumChange{{dataKind, "a", 1}, {dataKind, "c", 10}, {dataKind, "e", 100}, {expiryKind, "a", 1000}}

	type event = func(s *scrubScan, f *announcedFlush) *announcedFlush
	announce := func(s *scrubScan, _ *announcedFlush) *announcedFlush { return s.announce(2, changes) }
	commit := func(_ *scrubScan, f *announcedFlush) *announcedFlush { f.markCommitted(); return f }
	begin := func(txID int) event {
		return func(s *scrubScan, f *announcedFlush) *announcedFlush {
			if _, _, err := s.begin(func() (int, error) { return txID, nil }); err != nil {
				t.Error(err)
			}
			return f
		}
	}
	end := func(to string) event {
		return func(s *scrubScan, f *announcedFlush) *announcedFlush {
			s.end(scanPosition{dataKind, to}, s.sums)
			return f
		}
	}

	for what, c := range map[string]struct {
		events []event
		want   uint64 // the changes before the position that no transaction has read
	}{
		"flush between two transactions":            {[]event{announce, commit, begin(2), end("z")}, 11},
		"flush during an older transaction":         {[]event{begin(1), announce, commit, end("f"), begin(2), end("z")}, 111},
		"transaction reads it before markCommitted": {[]event{announce, begin(2), end("f"), commit, begin(2), end("z")}, 11},
		"markCommitted during the transaction":      {[]event{announce, begin(2), commit, end("f")}, 11},
		"markCommitted after an older transaction":  {[]event{announce, begin(1), end("f"), commit}, 111},
		"older transaction, then one that reads it": {[]event{announce, begin(1), end("f"), begin(2), commit, end("z")}, 111},
	} {
		s := &scrubScan{position: scanPosition{dataKind, "d"}}
		var f *announcedFlush
		for _, e := range c.events {
			f = e(s, f)
		}

		if s.sums[dataKind] != c.want {
			t.Errorf("%s: sum of the data is %d, want %d", what, s.sums[dataKind], c.want)
		}
		if s.sums[expiryKind] != 0 {
			t.Errorf("%s: sum of the expiry index is %d, want 0", what, s.sums[expiryKind])
		}
		if len(s.pending) != 0 {
			t.Errorf("%s: %d pending flushes, want 0", what, len(s.pending))
		}
	}
}

// TestScrubFindsCorruptionDuringFlushes corrupts a page of each bucket during a pass with flushes
// between all steps. This pass or the next one must find it.
func TestScrubFindsCorruptionDuringFlushes(t *testing.T) {
	t.Parallel()
	for kind := range fullOrShort(numBuckets, 1) {
		for _, h := range corruptions {
			t.Run(fmt.Sprintf("%s %s", bucketNames[kind], h.what), func(t *testing.T) {
				t.Parallel()
				b := newBusyFile(t, uint64(kind))
				at := 1 + b.random.IntN(80)
				corrupted := false

				_, err := b.pass(func(step int) {
					if !corrupted {
						b.flushSome()
					} else {
						b.flushAllowingCorruption()
					}
					if step == at {
						corrupted = true
						branches, leaves := b.pagesOf(kind)
						pages := leaves
						if h.onBranch {
							pages = branches
						}
						id := pages[len(pages)/2]
						h.apply(b, kind, b.page(id), id)
					}
				})

				if !corrupted {
					t.Fatal("the pass ended before the corruption")
				}
				if err == nil { // the pass had read the page already
					_, err = b.pass(func(int) { b.flushAllowingCorruption() })
				}
				if !errors.Is(err, disk.ErrCorrupt) || !strings.Contains(err.Error(), b.path) {
					t.Errorf("scrub returns %v, want ErrCorrupt with the path", err)
				}
			})
		}
	}
}
