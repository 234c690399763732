package storage

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

func overwrite(sequence uint64, key, value string) *entry.Entry {
	e := put(sequence, key, value)
	e.Existed = true
	return e
}

func TestSizeOfPartition(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)

	want := func(when string, keys, bytes int64) {
		t.Helper()
		if got := p.Size(); got != (partitionfile.DataStats{Keys: keys, Bytes: bytes}) {
			t.Errorf("%s: got %+v, want %d keys and %d bytes", when, got, keys, bytes)
		}
	}
	flush := func() {
		t.Helper()
		if err := f.flush(1, false); err != nil {
			t.Fatal(err)
		}
	}

	absent := remove(6, "x") // an Idempotency-Key logs such a deletion
	absent.Existed = false
	f.write(1, p, put(1, "a", "1"), put(2, "b", "123"), put(3, "c", "1"), overwrite(4, "a", "1234567"), remove(5, "c"), absent)
	want("in the memtable", 2, 12)
	flush()
	want("in the file", 2, 12)

	f.write(1, p, overwrite(7, "a", "1"), remove(8, "b"), put(9, "d", "12"))
	want("with estimates for the old values", 2, 12-6+3)
	b, _ := p.beginFlush(false)
	f.write(1, p, put(10, "b", "1"))
	want("during a flush", 3, 11)
	b.retry = true
	p.postponeFlush(&b)
	flush()
	want("after that flush", 3, 7)

	f.close()
	f = open(t, smallOptions(f.dir))
	r := f.recovered(1)
	p = r.State
	p.Apply(r.Log)
	want("after a restart", 3, 7)
	f.write(1, p, remove(11, "a"), remove(12, "b"), remove(13, "d"))
	want("without keys", 0, 0)
}
