package partitionfile

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestBitFlipsInPartitionFile flips single bits all over a closed partition file. Then each key
// has its value, or its read fails, or the file does not open. No read returns another value.
func TestBitFlipsInPartitionFile(t *testing.T) {
	t.Parallel()
	entries := puts(1, 120, 40)
	f := newTestFile(t, entries...)
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	path := f.path
	whole := readFile(t, path)

	flips := 0
	rejected := 0
	right := 0
	corrupt := 0

	// Most of a large page is unused, so a sample could miss all the bytes without which the file does not open.
	offsets := []int{bytes.LastIndex(whole, requestBucket)}
	for at := 0; at < len(whole); at += fullOrShort(31, 499) {
		offsets = append(offsets, at)
	}

	for _, at := range offsets {
		page := at / pageSize * pageSize
		if bytes.Count(whole[page:page+pageSize], []byte{0}) == pageSize {
			continue // an unused page
		}

		flips++
		writeByte(t, path, at, whole[at]^1<<(at%8))
		opened, err := Open(path, minMapSize)
		if err != nil {
			if (!errors.Is(err, disk.ErrCorrupt) && !errors.Is(err, disk.ErrUnsupportedFormat)) || !strings.Contains(err.Error(), path) {
				t.Errorf("flip in byte %d: open: %v, want ErrCorrupt with the path", at, err)
			}
			rejected++
			writeByte(t, path, at, whole[at])
			continue
		}

		for _, e := range entries {
			value, version, found, err := opened.get(e.Key)
			switch {
			case errors.Is(err, disk.ErrCorrupt):
				corrupt++
			case err != nil || !found:
				t.Fatalf("flip in byte %d: get %q: found %v, %v; want its value or ErrCorrupt", at, e.Key, found, err)
			case string(value) != string(e.Value):
				t.Fatalf("flip in byte %d: get %q: value %q, want %q", at, e.Key, value, e.Value)
			case version.Sequence != e.Sequence:
				t.Fatalf("flip in byte %d: get %q: sequence %d, want %d", at, e.Key, version.Sequence, e.Sequence)
			default:
				right++
			}
		}

		opened.ClearCorrupt()
		items, err := listBefore(opened, nil, len(entries)+1)
		slices.Reverse(items)
		isStored := func(i ScanItem, e *entry.Entry) bool {
			return bytes.Equal(i.Key, e.Key) && bytes.Equal(i.Value, e.Value)
		}
		if !errors.Is(err, disk.ErrCorrupt) && (err != nil || !slices.EqualFunc(items, entries, isStored)) {
			t.Fatalf("flip in byte %d: reverse list: %d items, %v; want all values or ErrCorrupt", at, len(items), err)
		}

		_ = opened.Close() // bbolt may report its corrupt pages
		writeByte(t, path, at, whole[at])
	}

	if rejected == 0 || corrupt == 0 || right == 0 {
		t.Errorf("%d files rejected, %d values corrupt, %d right; want some of each", rejected, corrupt, right)
	}
	t.Logf("%d flips: %d files rejected, %d values corrupt, %d right", flips, rejected, corrupt, right)
}

func TestBitFlipsInSnapshotChunk(t *testing.T) {
	t.Parallel()
	for number, chunk := range newTestFile(t, puts(1, 20, 30)...).chunks() {
		for at := range chunk {
			one := append([]byte(nil), chunk...)
			one[at] ^= 1 << (at % 8)
			err := decodeChunk(one, uint64(number), func(*chunkItem) error { return nil })
			if !errors.Is(err, disk.ErrCorrupt) && !errors.Is(err, disk.ErrUnsupportedFormat) {
				t.Fatalf("flip in byte %d of chunk %d: %v, want ErrCorrupt", at, number, err)
			}
		}
	}
}

// TestCorruptKeyIsNotAbsent flips bits of keys. That hides a key, and can mislead the search for
// others. Each read must return the right value or an error.
func TestCorruptKeyIsNotAbsent(t *testing.T) {
	t.Parallel()
	entries := puts(1, 400, 100)
	f := newTestFile(t, entries...)
	path := f.path
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	failed := 0
	for n := 0; n < len(entries); n += fullOrShort(7, 199) {
		key := entries[n].Key
		for at := bytes.Index(whole, key); at >= 0; {
			for bit := range 8 {
				writeByte(t, path, at+len(key)-1-n%2, whole[at+len(key)-1-n%2]^1<<bit)
				for i, e := range entries {
					f.corrupt.Store(false)
					items, err := listBefore(f.File, e.Key, 1)
					if err == nil && i > 0 && (len(items) == 0 || !bytes.Equal(items[0].Key, entries[i-1].Key)) {
						t.Fatalf("flip of bit %d in key %q at byte %d: got %v before %q; want the previous key or an error", bit, key, at, items, e.Key)
					}

					f.corrupt.Store(false) // as if no read had failed before
					value, _, found, err := f.get(e.Key)
					if err == nil && (!found || !bytes.Equal(value, e.Value)) {
						t.Fatalf("flip of bit %d in key %q at byte %d: get %q: found %v, %v; want its value or an error", bit, key, at, e.Key, found, err)
					}
					if err != nil {
						failed++
					}
				}
			}

			writeByte(t, path, at+len(key)-1-n%2, whole[at+len(key)-1-n%2])
			next := bytes.Index(whole[at+1:], key)
			if next < 0 {
				break
			}
			at += 1 + next
		}
	}

	if failed == 0 {
		t.Error("no read failed")
	}
}
