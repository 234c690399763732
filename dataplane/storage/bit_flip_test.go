package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// TestBitFlipsInPartitionFile flips single bits all over a closed partition file. Then each key
// has its value, or its read fails, or the file does not open. No read returns another value.
// Offsets in bbolt's pages have no checksum, so a flip there may hide keys; the scrub must find
// that.
func TestBitFlipsInPartitionFile(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	entries := puts(1, 120, 40)
	f.write(1, p, entries...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	f.close()
	path := partitionPath(filepath.Join(f.dir, "partitions"), 1)
	whole := readFile(t, path)
	flips, refused, right, corrupt, hidden := 0, 0, 0, 0, 0
	for at := 0; at < len(whole); at += fullOrShort(31, 499) {
		page := at / pageSize * pageSize
		if bytes.Count(whole[page:page+pageSize], []byte{0}) == pageSize {
			continue // an unused page
		}
		flips++
		writeByte(t, path, at, whole[at]^1<<(at%8))
		opened, _, err := openExistingFile(path, minMapSize)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrUnsupportedFormat) || !strings.Contains(err.Error(), path) {
				t.Errorf("flip in byte %d: open: %v, want ErrCorrupt with the path", at, err)
			}
			refused++
			writeByte(t, path, at, whole[at])
			continue
		}
		missing := false
		for _, e := range entries {
			value, version, found, err := opened.get(e.Key)
			switch {
			case errors.Is(err, ErrCorrupt):
				corrupt++
			case err == nil && !found && isPageStructure(whole[page:page+pageSize], at-page):
				hidden++
				missing = true
			case err != nil || !found || string(value) != string(e.Value) || version.Sequence != e.Sequence:
				t.Fatalf("flip in byte %d: get %q: %q, found %v, %v; want %q or ErrCorrupt", at, e.Key, value, found, err, e.Value)
			default:
				right++
			}
		}
		if missing && scrubOnce(opened, 1, 1) == nil {
			t.Errorf("flip in byte %d: keys are hidden, but the scrub finds no corruption", at)
		}
		_ = opened.Close() // bbolt may report its corrupt pages
		writeByte(t, path, at, whole[at])
	}
	if refused == 0 || corrupt == 0 || right == 0 {
		t.Errorf("%d files refused, %d values corrupt, %d right; want some of each", refused, corrupt, right)
	}
	t.Logf("%d flips: %d files refused, %d values corrupt, %d hidden, %d right", flips, refused, corrupt, hidden, right)
}

// scrubOnce verifies a whole file, as the scrub does.
func scrubOnce(f *partitionFile, id partition.ID, generation uint64) error {
	s, err := f.beginScrub(id, generation)
	if err != nil {
		return err
	}
	defer s.close()
	for done := false; !done && err == nil; {
		_, done, err = s.step()
	}
	return err
}

// isPageStructure reports whether an offset in a page has no checksum of ours: in the header, in
// a leaf's elements, or anywhere in a page that is not a leaf.
func isPageStructure(page []byte, at int) bool {
	const header, element, leaf = 16, 16, 2
	count := int(binary.NativeEndian.Uint16(page[10:]))
	return binary.NativeEndian.Uint16(page[8:]) != leaf || at < header+count*element
}

// TestBitFlipsInStoreFile flips every bit of store.json. The file must be refused each time.
func TestBitFlipsInStoreFile(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.close()
	path := filepath.Join(f.dir, storeFile)
	whole := readFile(t, path)
	for at := range whole {
		for bit := range 8 {
			writeByte(t, path, at, whole[at]^1<<bit)
			if _, _, err := readIdentity(f.dir, "n1"); err == nil || !strings.Contains(err.Error(), f.dir) {
				t.Fatalf("flip of bit %d in byte %d (%q): %v, want an error with the path", bit, at, whole[at], err)
			}
		}
		writeByte(t, path, at, whole[at])
	}
}

func TestBitFlipsInSnapshotChunk(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	from.write(1, from.CreatePartition(1, lineage), puts(1, 20, 30)...)
	_, all := chunks(t, from.Engine, 1)
	for number, chunk := range all {
		for at := range chunk {
			one := append([]byte(nil), chunk...)
			one[at] ^= 1 << (at % 8)
			if err := decodeChunk(one, uint64(number), func(*chunkItem) error { return nil }); !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrUnsupportedFormat) {
				t.Fatalf("flip in byte %d of chunk %d: %v, want ErrCorrupt", at, number, err)
			}
		}
	}
}
