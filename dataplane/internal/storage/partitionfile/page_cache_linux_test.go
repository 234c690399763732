package partitionfile

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// evict removes the file from the page cache.
func (f *testFile) evict() {
	f.t.Helper()
	f.evictUnnoticed()
	f.cache.groups.Store(nil)
}

func (f *testFile) evictUnnoticed() {
	f.t.Helper()
	if err := f.view(ForRequest, func(tx *mappedTx) error { return unix.Madvise(tx.data, unix.MADV_DONTNEED) }); err != nil {
		f.t.Fatal(err)
	}
	if err := f.handle.Sync(); err != nil { // dirty pages cannot be evicted, and this binary may skip syncs
		f.t.Fatal(err)
	}
	disk.DropPageCache(f.handle)
}

func majorFaults(t *testing.T) int64 {
	t.Helper()
	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return usage.Majflt
}

// newMixedFile returns a file with small values, values of a few pages, large ones, and items in all buckets.
func newMixedFile(t *testing.T) *testFile {
	t.Helper()
	entries := slices.Concat(puts(1, 6000, 900), puts(6001, 6010, 9000), puts(6011, 6020, 600_000))
	for _, e := range entries {
		e.Expires = entry.LoggedTime(1 + e.Sequence*7919%6020)
	}
	return newTestFileIn(t, faultfiles.DiskDir(t), slices.Concat(entries, keyedPuts(7001, 8000, 0))...)
}

func keyOf(n int) []byte { return fmt.Appendf(nil, "key-%06d", n) }

// coldReads has each kind of read of a mixed file.
var coldReads = map[string]func(*File, Reader) error{
	"small value":  func(f *File, r Reader) error { return getAll(f, r, 1, 3000) },
	"medium value": func(f *File, r Reader) error { return getAll(f, r, 6002, 6009) },
	"large value":  func(f *File, r Reader) error { return getAll(f, r, 6012, 6020) },
	"list":         scanAll,
	"reverse list": func(f *File, r Reader) error {
		_, err := iterate(f, r, backward, nil, math.MaxInt)
		return err
	},
	"version of a large value": func(f *File, r Reader) error {
		_, _, err := f.Lookup(r, keyOf(6016))
		return err
	},
	"absent keys": func(f *File, r Reader) (err error) {
		for n := 5900; n < 6030 && err == nil; n += 7 {
			_, _, err = f.Lookup(r, append(keyOf(n), 'x'))
		}
		return err
	},
	"idempotency result": func(f *File, r Reader) error {
		_, _, err := f.IdempotencyResult(r, idOf(7500), nil)
		return err
	},
	"expiry": func(f *File, r Reader) error {
		keys, _, err := f.Expired(r, ExpiryScan{}, 10_000, 300)
		for _, key := range keys {
			if _, _, err := f.Lookup(CacheOnly, key); err != nil {
				return errors.New("an expired key is cold")
			}
		}
		return err
	},
}

func getAll(f *File, reader Reader, keys ...int) error {
	for _, n := range keys {
		if _, _, _, _, err := f.Get(reader, keyOf(n), AnySize); err != nil {
			return err
		}
	}
	return nil
}

// The test counts the page faults of the process, so it does not run in parallel.
func TestColdReadsTakeNoPageFault(t *testing.T) {
	f := newMixedFile(t)
	waits := 0
	f.ObserveWaits(func(Reader, time.Duration) { waits++ })

	for name, read := range coldReads {
		_ = read(f.File, ForRequest) // the code of the test may be cold too
		f.evict()
		waits = 0
		before := majorFaults(t)

		if err := read(f.File, CacheOnly); !errors.Is(err, ErrCold) || waits > 0 {
			t.Errorf("%s from the cache: got %v after %d waits, want ErrCold at once", name, err, waits)
		}
		if err := read(f.File, ForRequest); err != nil || waits == 0 {
			t.Errorf("%s from the disk: got %v after %d waits", name, err, waits)
		}
		if err := read(f.File, CacheOnly); err != nil {
			t.Errorf("%s after the read from the disk: %v", name, err)
		}
		if faults := majorFaults(t) - before; faults > 0 {
			t.Errorf("%s: %d page faults", name, faults)
		}
	}
}

func TestColdScanReadsAhead(t *testing.T) {
	t.Parallel()
	const start, scanned = 300, 80
	f := newTestFileIn(t, faultfiles.DiskDir(t), puts(1, 2*start, pageSize/5)...) // a leaf has at most four keys

	for _, direction := range []int{forward, backward} {
		f.evict()
		if _, err := iterate(f.File, ForList, direction, keyOf(start), scanned); err != nil {
			t.Fatal(err)
		}
		unread := start + direction*(scanned+7)
		waittest.Eventually(t, fmt.Sprintf("key %d in the page cache", unread), func() bool {
			return getAll(f.File, CacheOnly, unread) == nil
		})
	}
}

func TestColdFlushTakesNoPageFault(t *testing.T) {
	f := newMixedFile(t)
	for round := range 2 { // in the first round, the code of the test may be cold
		entries := keyedPuts(uint64(9001+round), uint64(9001+round), 0)
		for n := 100 + 500*round; n < 6000; n += 1000 {
			entries = append(entries, put(1, string(keyOf(n+100)), "update"), put(1, string(keyOf(n+200))+"x", "insert"))
			for i := range 3 { // a leaf with one key is merged
				entries = append(entries, &entry.Entry{Kind: entry.Delete, Key: keyOf(n + i + n/1000)})
			}
		}
		entries = append(entries, put(uint64(9100+round), string(keyOf(6012+5*round)), "beside large values"))
		f.evict()
		before := majorFaults(t)
		f.flush(entries...)
		if faults := majorFaults(t) - before; faults > 0 && round > 0 {
			t.Errorf("%d page faults", faults)
		}
	}
}

func TestEvictionIsNoticedAfterTrustPeriod(t *testing.T) {
	t.Parallel()
	f := newTestFileIn(t, faultfiles.DiskDir(t), puts(1, 1000, 900)...)
	if err := getAll(f.File, ForRequest, 500); err != nil {
		t.Fatal(err)
	}
	f.evictUnnoticed()
	evicted := currentPeriod()
	waittest.Eventually(t, "the next period", func() bool { return currentPeriod() > evicted })
	if err := getAll(f.File, CacheOnly, 500); !errors.Is(err, ErrCold) {
		t.Errorf("got %v, want ErrCold", err)
	}
}

// A commit that grows the file may move the memory map, and only the next transaction finds the new address.
func TestChecksOfFormerMapAreNotTrusted(t *testing.T) {
	t.Parallel()
	f := newTestFileIn(t, faultfiles.DiskDir(t), puts(1, 10, 900)...)
	f.evict()
	unmapped := uintptr(systemPageSize)
	f.cache.address.Store(unmapped)

	if err := getAll(f.File, CacheOnly, 5); !errors.Is(err, ErrCold) {
		t.Errorf("got %v, want ErrCold", err)
	}
}

// A start must not read the data. A file of twice the size costs only one more page, in the search for the real root.
func TestOpenReadsFewPages(t *testing.T) {
	t.Parallel()
	entries := puts(1, 3000, 10)
	for _, e := range entries {
		e.Key = fmt.Appendf(e.Key, "%*s", pageSize/10, "") // long keys make many branches
	}
	f := newTestFileIn(t, faultfiles.DiskDir(t), entries...)
	f.evict()
	f.Close()

	opened, err := Open(f.path, minMapSize)
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()

	cached := 0
	for page := range int(opened.cache.pages.Load()) {
		if opened.cache.probe(page, currentPeriod()) {
			cached++
		}
	}
	want := 10 + bits.Len(uint(int(opened.cache.pages.Load())*systemPageSize/pageSize))
	if cached*systemPageSize > want*pageSize {
		t.Errorf("Open has read %d pages, want at most %d", cached*systemPageSize/pageSize, want)
	}
}
