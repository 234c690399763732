package storage

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// overwrites returns entries that set one key to the same value.
func overwrites(count uint64, value []byte) (out []*entry.Entry) {
	for s := uint64(1); s <= count; s++ {
		e := put(s, "hot", "")
		e.Value = value
		out = append(out, e)
	}
	return out
}

func TestUsefulMemoryFollowsReplicasAndData(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	value := make([]byte, 1<<20-len("hot"))
	next := partition.ID(0)
	for _, step := range []struct {
		replicas int
		values   uint64
		wantMiB  int64
	}{{16, 0, 32}, {512, 0, 33}, {16, 1, 33 + 1 + 32}, {100, 1, 256}} {
		for range step.replicas {
			f.CreatePartition(next, lineage).Apply(overwrites(step.values, value))
			next++
		}
		if got := f.usefulMemory(); got != step.wantMiB<<20 {
			t.Errorf("%d replicas: got %d bytes, want %d MiB", next, got, step.wantMiB)
		}
	}
}

// The replaced values of a key stay in memory until the flush. So their partition is the one to flush, although
// another partition has more data.
func TestOverwritesAreFlushedEarly(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.segmentBytes = maxSegmentBytes
	f := open(t, o)
	hot := f.CreatePartition(0, lineage)
	other := f.CreatePartition(1, lineage)
	f.write(1, other, puts(1, 2, 256<<10)...)
	f.write(0, hot, overwrites(minUsefulMemory/2/(256<<10), make([]byte, 256<<10))...)
	waittest.Eventually(t, "the overwritten key is flushed", func() bool { return hot.currentFile() != nil })
	if got, _ := other.unflushedSize(); f.MemtableBytes() != got {
		t.Errorf("got memtables of %d bytes, want only the %d of the other partition", f.MemtableBytes(), got)
	}
}
