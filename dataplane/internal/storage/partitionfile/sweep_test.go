package partitionfile

import (
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// newAgedFile returns a file whose leaves many flushes have scattered, and its number of pages.
func newAgedFile(t *testing.T, dir string) (f *testFile, pages int) {
	t.Helper()
	entries := slices.Concat(puts(1, 8000, 800), puts(8001, 8004, 300_000))
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(entries), func(i, j int) {
		key := entries[i].Key
		entries[i].Key = entries[j].Key
		entries[j].Key = key
	})
	f = newTestFileIn(t, dir)
	f.db.NoSync = true
	for some := range slices.Chunk(entries, 500) {
		f.flush(some...)
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
	return f, len(readFile(t, f.path)) / pageSize
}

// maxRequests returns how many requests may read a file, if they average perRequest pages. Where that many pages do
// not fit into a request, the requests must be half full.
func maxRequests(pages, perRequest int) int { return pages / min(perRequest, maxReadBytes/2/pageSize) }

func TestSweepRequests(t *testing.T) {
	t.Parallel()
	type request struct {
		first uint64
		count int
	}

	for what, c := range map[string]struct {
		pages []uint64
		want  []request
	}{
		"no pages":        {},
		"short gap":       {[]uint64{60, 77}, []request{{60, 18}}},
		"long gaps":       {[]uint64{60, 78, 255}, []request{{60, 1}, {78, 1}, {255, 1}}},
		"largest request": {[]uint64{2, 18, 34, 50, 65, 66}, []request{{2, 64}, {66, 1}}},
	} {
		s := sweep{pages: newPageSet(256), pageSize: 4096}
		for _, id := range c.pages {
			s.pages.add(id)
		}

		var got []request
		for first, count := s.next(maxReadBytes); count > 0; first, count = s.next(maxReadBytes) {
			got = append(got, request{first, count})
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", what, got, c.want)
		}
	}
}

type countingReader struct {
	io.ReaderAt
	requests int
}

func (r *countingReader) ReadAt(b []byte, at int64) (int, error) {
	r.requests++
	return r.ReaderAt.ReadAt(b, at)
}

// TestScrubReadsAgedFileInLargeRequests also checks that a flush costs only the leaves that it changes.
func TestScrubReadsAgedFileInLargeRequests(t *testing.T) {
	t.Parallel()
	f, pages := newAgedFile(t, t.TempDir())
	s, err := f.BeginScrub(1, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	counter := &countingReader{ReaderAt: s.pages.file}
	s.pages.file = counter

	f.flush(put(9000, "key-004000", "changed"))
	for done := false; !done; {
		if _, done, err = s.Step(scrubBatchBytes); err != nil {
			t.Fatal(err)
		}
	}

	limit := maxRequests(pages, 8)
	if read := int(s.pages.bytesRead) / pageSize; counter.requests > limit || read > pages*21/20 {
		t.Errorf("the scrub read %d of %d pages in %d requests, want each once in at most %d", read, pages, counter.requests, limit)
	}
}

// TestScrubForgetsReusedPages rewrites a swept leaf until it is in its first page again, with another value.
func TestScrubForgetsReusedPages(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 20, 800)...)
	sequence := uint64(20)
	for flushes := range 6 {
		s, err := f.BeginScrub(1, 1, nil)
		for err == nil && !s.scan.sweep.isDone {
			_, _, err = s.Step(scrubBatchBytes)
		}

		for range flushes {
			sequence++
			f.flush(put(sequence, "key-000010", "changed"))
		}

		for done := false; err == nil && !done; {
			_, done, err = s.Step(scrubBatchBytes)
		}
		if err != nil {
			t.Fatalf("after %d flushes: %v", flushes, err)
		}
		s.Close()
	}
}

func TestPacer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := NewPacer(64<<20, 0)
		p.wait(1, pacerBurst)
		for requests, bytes := range map[int]int{1: 64 << 20, 1024: 4 << 20} {
			began := time.Now()
			p.wait(requests, bytes)
			if took := time.Since(began).Round(time.Millisecond); took != time.Second {
				t.Errorf("%d requests with %d bytes took %v, want 1s", requests, bytes, took)
			}
		}
	})
}

func TestReceivedSnapshotIsPaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newTestFile(t, puts(1, 300, 10_000)...)
		w := newWriter(t, f.Meta().Applied)
		w.pacer = NewPacer(1<<20, 0)
		began := time.Now()
		for _, chunk := range f.chunks() {
			if err := w.Write(chunk); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 2*time.Second {
			t.Errorf("3 MB took %v at 1 MiB/s", took)
		}
	})
}
