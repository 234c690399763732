package partitionfile

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
)

// TestCrashDuringFlush checks the states in which a crash during a flush can leave a partition's
// file. bbolt writes the changed pages, syncs, writes one meta page, and syncs. So any of the
// pages may be on disk without the meta page, and the meta page only together with all of them.
// Each state must have the content before the flush or the content after it.
func TestCrashDuringFlush(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	for name, second := range map[string][]*entry.Entry{
		"few pages":  puts(201, 203, 50),
		"many pages": puts(100, 500, 200),
	} {
		f := newTestFile(t, puts(1, 200, 100)...)
		path := f.path
		before := readFile(t, path)
		for i, e := range second { // consecutive sequences, also for the keys of the first flush
			e.Sequence = uint64(201 + i)
			e.Request.Counter = e.Sequence
		}
		f.flush(second...)
		after := readFile(t, path)
		states := map[string]map[string]string{"before": readImage(t, before), "after": readImage(t, after)}

		pages, meta := diffPages(before, after)
		if len(pages) < 3 {
			t.Fatalf("%s: pages %v changed, want at least 3", name, pages)
		}
		images := subsets(len(pages), random)
		images = images[:fullOrShort(len(images), 4)]
		for _, written := range images {
			wantContent(t, fmt.Sprintf("%s: pages %v without the meta page", name, written),
				mixPages(before, after, selectPages(pages, written)), states, "before")
		}

		wantContent(t, name+": all pages", mixPages(before, after, append(slices.Clone(pages), meta)), states, "after")

		torn := mixPages(before, after, pages)
		for cut := faultfiles.Sector; cut < pageSize; cut += faultfiles.Sector {
			one := slices.Clone(torn)
			copy(one[meta*pageSize:meta*pageSize+cut], after[meta*pageSize:])
			wantContent(t, fmt.Sprintf("%s: %d bytes of the meta page", name, cut), one, states, "before", "after")
		}

		t.Logf("%s: %d pages changed, %d images", name, len(pages), len(images)+8)
	}
}

// diffPages returns the pages that differ between two states of a file, and the meta page that
// differs.
func diffPages(before, after []byte) (pages []int, meta int) {
	for p := range len(after) / pageSize {
		at := p * pageSize
		same := at+pageSize <= len(before) && bytes.Equal(before[at:at+pageSize], after[at:at+pageSize])
		switch {
		case same:
		case p < 2:
			meta = p
		default:
			pages = append(pages, p)
		}
	}
	return pages, meta
}

// subsets returns all subsets of n indexes, or random ones if there are too many.
func subsets(n int, random *rand.Rand) (out [][]int) {
	const limit = 256
	if n <= 8 {
		for bits := range 1 << n {
			out = append(out, selectIndexes(n, func(i int) bool { return bits>>i&1 == 1 }))
		}
		return out
	}
	for i := range limit {
		tenths := 1 + i%9
		out = append(out, selectIndexes(n, func(int) bool { return random.IntN(10) < tenths }))
	}
	return append(out, selectIndexes(n, func(int) bool { return true }))
}

func selectIndexes(n int, is func(int) bool) (out []int) {
	for i := range n {
		if is(i) {
			out = append(out, i)
		}
	}
	return out
}

func selectPages(pages, indexes []int) (out []int) {
	for _, i := range indexes {
		out = append(out, pages[i])
	}
	return out
}

// mixPages returns the file before the flush, with the size and some pages of the file after it.
func mixPages(before, after []byte, pages []int) []byte {
	b := make([]byte, len(after))
	copy(b, before)
	for _, p := range pages {
		copy(b[p*pageSize:(p+1)*pageSize], after[p*pageSize:])
	}
	return b
}

// readImage opens a state of a partition's file and returns all its content.
func readImage(t *testing.T, image []byte) map[string]string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "00001.db")
	if err := os.WriteFile(path, image, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := Open(path, minMapSize)
	if err != nil {
		return map[string]string{"error": err.Error()}
	}
	defer f.Close() //nolint:errcheck // only read from
	content := map[string]string{"applied": fmt.Sprint(f.Meta().Applied), "hash": fmt.Sprint(f.Meta().Hash)}
	for n := uint64(1); n <= 500; n++ {
		key := puts(n, n, 1)[0].Key
		value, version, found, err := f.get(key)
		content[string(key)] = fmt.Sprint(string(value), version, found, err)
	}
	return content
}

func wantContent(t *testing.T, what string, image []byte, states map[string]map[string]string, allowed ...string) {
	t.Helper()
	got := readImage(t, image)
	for _, name := range allowed {
		if maps.Equal(got, states[name]) {
			return
		}
	}
	t.Errorf("%s: applied %s, error %q; want the content of %v", what, got["applied"], got["error"], allowed)
}
