package partitionfile

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// Whatever overwrites a part of a file, the items are in order, and the sum proves only a complete state.
func FuzzSalvage(f *testing.F) {
	entries := puts(1, 40, 500*pageScale)
	path := filepath.Join(f.TempDir(), "file")
	file, err := Create(path, 0)
	if err != nil {
		f.Fatal(err)
	}
	defer file.Close()
	meta := Meta{ClusterVersion: entries[0].ClusterVersion, Applied: entries[len(entries)-1].Position}
	if _, err := file.Write(&Flush{Meta: meta, Entries: entries}, 1<<20); err != nil {
		f.Fatal(err)
	}

	intact, err := os.ReadFile(path)
	if err != nil {
		f.Fatal(err)
	}
	const pages = 16
	intact = intact[:pages*pageSize]
	for page := range uint8(pages) {
		f.Add(page, uint16(24), []byte{page}) // a branch then points to itself
		f.Add(page, uint16(10), []byte{0})    // the page has no elements
	}

	f.Fuzz(func(t *testing.T, page uint8, offset uint16, patch []byte) {
		b := bytes.Clone(intact)
		copy(b[(int(page)*pageSize+int(offset))%len(b):], patch)
		states, _ := Salvage(bytes.NewReader(b), int64(len(b)))

		isProven := false
		for _, s := range states {
			var last string
			var sum uint64
			count := 0
			for item := range s.Items() {
				if item.Key == "" {
					break
				}
				if item.Key <= last {
					t.Fatalf("%q follows %q", item.Key, last)
				}
				last = item.Key
				sum += item.Sum
				count++
			}

			if s.HasSum(sum) && count != len(entries) {
				t.Fatalf("the sum proves %d of %d items", count, len(entries))
			}
			isProven = isProven || s.HasSum(sum)
		}

		if !isProven && bytes.Equal(b, intact) {
			t.Fatal("the sum does not prove the intact file")
		}
	})
}
