package partitionfile

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// newForeignFile returns a file as a machine with the given page size would have created it.
func newForeignFile(t *testing.T, dir string, size int, entries ...*entry.Entry) *testFile {
	t.Helper()
	path := filepath.Join(dir, "00001.db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{PageSize: size})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, int64(max(4*size, 4096))); err != nil { // bbolt rejects files below 4 KiB
		t.Fatal(err)
	}

	f := newTestFileIn(t, dir, entries...)
	if f.pageSize != size {
		t.Fatalf("the page size is %d, want %d", f.pageSize, size)
	}
	return f
}

func TestSalvageTakesPageSizeFromFile(t *testing.T) {
	t.Parallel()
	const sizeField = pageHeaderSize + 8
	entries := puts(1, 300, 500)
	for _, size := range []int{4 << 10, 16 << 10, 64 << 10} {
		intact := readFile(t, newForeignFile(t, t.TempDir(), size, entries...).path)
		for name, damage := range map[string]func(b []byte){
			"intact":                func([]byte) {},
			"first meta page lost":  func(b []byte) { clear(b[:size]) },
			"second meta page lost": func(b []byte) { clear(b[size : 2*size]) },
			"both meta pages lost":  func(b []byte) { clear(b[:2*size]) },
			"wrong recorded size":   func(b []byte) { copy(b[sizeField:], []byte{0, 0x20, 0, 0}) },
		} {
			t.Run(fmt.Sprint(size, " ", name), func(t *testing.T) {
				b := bytes.Clone(intact)
				damage(b)
				states, err := Salvage(bytes.NewReader(b), int64(len(b)))
				if err != nil || len(states) != 1 {
					t.Fatalf("got %d states, %v; want one", len(states), err)
				}

				var values int
				var sum uint64
				for item := range states[0].Items() {
					if item.HasValue {
						values++
						sum += item.Sum
					}
				}
				if isProven := states[0].HasSum(sum); values != len(entries) || !isProven {
					t.Errorf("salvaged %d of %d values; proven by the sum: %t", values, len(entries), isProven)
				}
			})
		}
	}
}

// The compactor must not mistake the fixed pages of a file for free space, however large they are.
func TestUsageOfNearlyEmptyFile(t *testing.T) {
	t.Parallel()
	for _, size := range []int{4 << 10, 64 << 10} {
		u, ok, err := newForeignFile(t, t.TempDir(), size, puts(1, 1, 10)...).Usage()
		if err != nil || !ok {
			t.Fatalf("pages of %d bytes: Usage returns %t, %v; want an estimate", size, ok, err)
		}
		if u.Size > u.EmptySize {
			t.Errorf("pages of %d bytes: size %d, want at most that of an empty file, %d", size, u.Size, u.EmptySize)
		}
	}
}
