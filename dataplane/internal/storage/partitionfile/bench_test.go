package partitionfile

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// BenchmarkColdFlush writes random keys to a file that is not in the page cache. File and flush have the shape
// of 10 million keys in 256 partitions. The temporary directory must be on a disk.
func BenchmarkColdFlush(b *testing.B) {
	const keys, flushed = 39_000, 3000
	path := filepath.Join(b.TempDir(), "00001.db")
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	write := func(f *File, entries []*entry.Entry) {
		_, err := f.Write(&Flush{Meta: Meta{Applied: entries[len(entries)-1].Position}, Entries: entries}, 32<<20)
		must(err)
		must(f.Close())
	}

	f, err := Create(path, minMapSize)
	must(err)
	write(f, puts(1, keys, 100))

	for b.Loop() {
		f, err := Open(path, minMapSize)
		must(err)
		disk.DropPageCache(f.handle)
		next := f.Meta().Applied.Sequence + 1
		entries := puts(next, next+flushed-1, 100)
		for _, e := range entries {
			e.Key = fmt.Appendf(nil, "key-%06d", 1+rand.IntN(keys))
		}
		write(f, entries)
	}
}
