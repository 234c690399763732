package partitionfile

import (
	"encoding/binary"
	"errors"
	"runtime"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func idOf(n uint64) (id entry.IdempotencyID) {
	binary.BigEndian.PutUint64(id[:], n*0x9e3779b97f4a7c15)
	return id
}

// keyedPuts returns entries whose IDs are idOf their sequences.
func keyedPuts(first, last uint64, at entry.LoggedTime) (entries []*entry.Entry) {
	for s := first; s <= last; s++ {
		e := put(s, "key", "value")
		e.LoggedAt = at
		e.Idempotency = &entry.Idempotency{ID: idOf(s)}
		entries = append(entries, e)
	}
	return entries
}

// wantResults checks that a file has the results from first to last, and no others.
func wantResults(t *testing.T, f *File, first, last uint64) {
	t.Helper()
	for s := uint64(1); s <= last+100; s++ {
		r, found, err := f.IdempotencyResult(ForRequest, idOf(s), nil)
		if err != nil {
			t.Fatalf("result %d: %v", s, err)
		}
		if want := first <= s && s <= last; found != want {
			t.Fatalf("result %d: found %t, want only the results %d to %d", s, found, first, last)
		}
		if found && r.Result.Sequence != s {
			t.Fatalf("result %d has sequence %d, want %d", s, r.Result.Sequence, s)
		}
	}
}

func TestRunsAreFoundUntilForgotten(t *testing.T) {
	t.Parallel()
	f := newTestFile(t)
	for round := range uint64(12) {
		f.flush(keyedPuts(100*round+1, 100*round+100, entry.LoggedTime(round)*entry.IdempotencyRetention/4)...)
		if round%3 > 0 { // the filters miss some flushes
			wantResults(t, f.File, 100*(max(round, 3)-3)+1, 100*round+100)
		}
	}

	reads := 0
	for n := range uint64(10_000) {
		if len(f.currentFilters().candidates(idOf(1<<32+n))) > 0 {
			reads++
		}
	}
	if reads > 30 {
		t.Errorf("%d of 10,000 new IDs need the file, want about 10", reads)
	}

	// A flush long after the last result makes the file forget them all.
	last := put(1201, "key", "value")
	last.LoggedAt = 10 * entry.IdempotencyRetention
	f.flush(last)
	if runs := len(f.filters.Load().runs); runs > 0 || f.Meta().sums[idempotencyKind] != 0 {
		t.Errorf("forgotten results remain, with %d filters", runs)
	}
}

// A client may use an ID again when its result is forgotten, and the file may still have that result.
func TestLatestResultCounts(t *testing.T) {
	t.Parallel()
	entries := keyedPuts(1, 3, 0)
	for _, e := range entries {
		e.Idempotency.ID = idOf(1)
	}
	f := newTestFile(t, entries[0])
	f.flush(entries[1:]...)
	if r, _, err := f.IdempotencyResult(ForRequest, idOf(1), nil); err != nil || r.Result.Sequence != 3 {
		t.Errorf("got %+v, %v; want the result of entry 3", r, err)
	}
}

func TestHiddenBlockIsNotAbsent(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, keyedPuts(1, 100, 0)...)
	err := f.update(func(tx *mappedTx) error {
		c := tx.bolt.Bucket(idempotencyBucket).Cursor()
		c.Last()
		return c.Delete()
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, _, err := f.IdempotencyResult(ForRequest, idOf(101), nil); !errors.Is(err, disk.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

func TestSnapshotWithManyResults(t *testing.T) {
	t.Parallel()
	const n = 12_000
	f := newTestFile(t, keyedPuts(1, n, 0)...)

	w := newWriter(t, f.Meta().Applied)
	for i, chunk := range f.chunks() {
		if err := w.Write(chunk); err != nil {
			t.Fatal(err)
		}
		if i == 5 && w.file.committedTx.Load() == 0 {
			t.Error("six chunks of results are in one transaction, want at most 256 KiB")
		}
	}

	received, err := w.Finish(0)
	if err != nil {
		t.Fatal(err)
	}
	wantResults(t, received, 1, n)
}

// The earlier layout had a fifth sum, and then only the statistics.
func TestEarlierLayoutIsRejected(t *testing.T) {
	t.Parallel()
	b := (&Meta{}).encode()
	b = append(b[:len(b)-8-8-6-4], make([]byte, 8+2)...)
	if _, err := decodeMeta(disk.AppendChecksum(b, 0)); !errors.Is(err, disk.ErrUnsupportedFormat) {
		t.Errorf("got %v, want ErrUnsupportedFormat", err)
	}
}

// A reader that must not wait does not read the whole bucket.
func TestLookupIsColdUntilFiltersExist(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, keyedPuts(1, 100, 0)...)
	if _, _, err := f.IdempotencyResult(CacheOnly, idOf(101), nil); !errors.Is(err, ErrCold) || len(f.filters.Load().runs) > 0 {
		t.Error("want a cold lookup, and no filters yet")
	}
	if _, _, err := f.IdempotencyResult(ForRequest, idOf(101), nil); err != nil {
		t.Fatal(err)
	}
	f.flush(keyedPuts(101, 200, 0)...)
	if _, found, err := f.IdempotencyResult(CacheOnly, idOf(101), nil); !found {
		t.Errorf("the result of the next flush is not found in the page cache: %v", err)
	}
}

func TestFiltersFitTheirMemory(t *testing.T) {
	t.Parallel()
	const runs = 8
	const maxLines = 20
	f := newTestFile(t)
	for run := range uint64(runs) {
		f.flush(keyedPuts(100*run+1, 100*run+100, 0)...)
	}

	memory := NewFilterMemory(32 * maxLines)
	if _, err := f.updateFilters(ForRequest, memory); err != nil {
		t.Fatal(err)
	}
	wantResults(t, f.File, 1, 100*runs)
	lines := 0
	for _, run := range f.currentFilters().runs {
		lines += len(run.lines)
	}
	if lines > maxLines+runs {
		t.Errorf("got %d lines, want at most %d and one for each run", lines, maxLines)
	}

	f.dropForgottenFilters(10 * entry.IdempotencyRetention)
	waittest.Eventually(t, "the memory is free", func() bool {
		runtime.GC()
		return memory.used.Load() == 0
	})
}
