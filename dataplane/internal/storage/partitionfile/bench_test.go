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

// BenchmarkRead reads a cached file that has the shape of 10 million keys in 256 partitions.
func BenchmarkRead(b *testing.B) {
	const keys = 39_000
	f, err := Create(filepath.Join(b.TempDir(), "00001.db"), minMapSize)
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	entries := puts(1, keys, 100)
	if _, err := f.Write(&Flush{Meta: Meta{Applied: entries[keys-1].Position}, Entries: entries}, 32<<20); err != nil {
		b.Fatal(err)
	}

	run := func(name string, read func(key []byte) error) {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				if err := read(entries[i*104729%keys].Key); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	get := func(key []byte) error {
		_, _, _, err := f.get(key)
		return err
	}
	var absent []byte
	after := func(key []byte) []byte {
		absent = append(append(absent[:0], key...), 0)
		return absent
	}

	run("hit", get)
	run("miss", func(key []byte) error { return get(after(key)) })
	run("list", func(key []byte) error {
		_, err := listKeys(f, after(key), 4)
		return err
	})
	run("reverse-list", func(key []byte) error {
		_, err := listBefore(f, after(key), 4)
		return err
	})

	defer f.suspendKept()()
	run("beside-flush", get)
}
