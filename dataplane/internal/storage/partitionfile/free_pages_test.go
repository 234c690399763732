package partitionfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestFlipInFreelist flips the bits of the freelist, and then flushes until the free pages have been used. No read may
// return a wrong result. Unless the flip has turned one page ID into another that is still in order, the flushes must
// not harm the file either.
func TestFlipInFreelist(t *testing.T) {
	t.Parallel()
	w := newWornFile(t)
	_, m := w.newestMeta()
	start := int(m.freelist) * pageSize
	count := decodePage(w.whole[start:]).count

	harmed := 0
	for n := 0; n < 8*(pageHeaderSize+8*count); n++ {
		at := n / 8
		isHighByteOfID := at >= pageHeaderSize+8 && at%8 > 0 // the first ID stands for the others
		isSampled := n%fullOrShort(1, 5) == 0
		if isHighByteOfID || !isSampled {
			continue
		}
		damaged := slices.Clone(w.whole)
		damaged[start+at] ^= 1 << (n % 8)

		isHarmed, err := w.flushDamaged(t, damaged)
		if err != nil {
			t.Errorf("bit %d of byte %d: %v", n%8, at, err)
		}
		if isHarmed {
			harmed++
		}
		if isHarmed && (at < pageHeaderSize || !isAscending(damaged[start+pageHeaderSize:][:8*count], m.pageCount)) {
			t.Errorf("bit %d of byte %d: a flush has made intact keys unreadable", n%8, at)
		}
	}
	t.Logf("after %d flips, reads reported an overwritten page", harmed)
}

// isAscending reports whether b contains ascending IDs of pages within the file.
func isAscending(b []byte, pageCount uint64) bool {
	previous := uint64(metaPages - 1)
	for encoded := range slices.Chunk(b, 8) {
		id := binary.NativeEndian.Uint64(encoded)
		if id <= previous {
			return false
		}
		previous = id
	}
	return previous < pageCount
}

// flushDamaged opens a damaged copy of the file, and flushes ever more keys at its start. isHarmed means that a read
// failed afterwards. The error reports a wrong result, or a failure that does not count as corruption.
func (w *wornFile) flushDamaged(t *testing.T, damaged []byte) (isHarmed bool, err error) {
	path := w.path + ".copy"
	if err := os.WriteFile(path, damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(path)

	f, err := Open(path, minMapSize)
	if err != nil {
		return false, ignoreCorruption(err)
	}
	defer f.Close()
	f.db.NoSync = true
	f.db.NoGrowSync = true

	want := maps.Clone(w.want)
	sequence := w.sequence
	for _, keys := range []int{1, 8, wornKeys} {
		var entries []*entry.Entry
		for number := range keys {
			sequence++
			entries = append(entries, wornEntry(sequence, number))
		}
		if _, err := f.Write(&Flush{Meta: f.Meta(), Entries: entries, IsUrgent: true}, 32<<20); err != nil {
			return isHarmed, ignoreCorruption(err)
		}
		want.apply(entries)

		wrong, failure := want.check(f)
		if err := errors.Join(wrong, ignoreCorruption(failure)); err != nil {
			return false, fmt.Errorf("after a flush of %d keys: %w", keys, err)
		}
		isHarmed = isHarmed || failure != nil
	}
	return isHarmed, nil
}

// TestMalformedFreelistStopsOnlyWrites damages the list of an open file, whose header bbolt reads at each commit.
func TestMalformedFreelistStopsOnlyWrites(t *testing.T) {
	t.Parallel()
	w := newWornFile(t)
	_, m := w.newestMeta()
	w.writeBytes(int(m.freelist), 0, binary.NativeEndian.AppendUint64(nil, m.root+1<<20)...)
	before := readFile(t, w.path)

	if err := w.tryFlush(wornEntry(w.sequence+1, 0)); !disk.IsCorrupt(err) {
		t.Errorf("the flush returned %v, want corruption", err)
	}
	if !bytes.Equal(readFile(t, w.path), before) {
		t.Error("the flush has changed the file")
	}
	if err := errors.Join(w.want.check(w.File)); err != nil {
		t.Error(err)
	}
}

// bbolt allocates memory for as many IDs as a long freelist counts, and Go cannot recover if that fails.
func TestHugeCountOfFreelistFailsOpen(t *testing.T) {
	t.Parallel()
	w := newWornFile(t)
	_, m := w.newestMeta()
	w.writeBytes(int(m.freelist), 10, binary.NativeEndian.AppendUint16(nil, longFreelist)...)
	w.writeBytes(int(m.freelist), pageHeaderSize, binary.NativeEndian.AppendUint64(nil, 1<<43)...)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	if _, err := Open(w.path, minMapSize); !disk.IsCorrupt(err) {
		t.Errorf("got %v, want corruption", err)
	}
}

// TestFreelistOfEverySizeIsHealthy lets the list shrink by one page at a time, past the sizes at which it needs a page
// less. Each flush verifies the list of the previous one.
func TestFreelistOfEverySizeIsHealthy(t *testing.T) {
	t.Parallel()
	if pageSize > 4096 {
		t.Skip("a freelist of three large pages needs a file of a GiB")
	}
	f := newTestFile(t)
	f.db.NoSync = true
	f.db.NoGrowSync = true

	const freePages = 2*4096/8 + 40
	large := put(1, "large", string(make([]byte, freePages*pageSize)))
	f.flush(large)
	f.flush(put(2, "large", ""))
	for sequence := range uint64(3 * freePages) {
		f.flush(put(3+sequence, fmt.Sprintf("%05d", sequence), string(make([]byte, pageSize/3))))
	}
}
