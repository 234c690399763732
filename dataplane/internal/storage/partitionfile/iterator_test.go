package partitionfile

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

func TestIteratorChangesDirection(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, put(1, "b", ""), put(2, "d", ""), put(3, "f", ""))
	var it Iterator
	if err := it.Begin(f.File, ForList); err != nil {
		t.Fatal(err)
	}
	defer it.Close()

	seekBefore := func(key []byte) func() error { return func() error { return it.SeekBefore(key) } }
	for i, step := range []struct {
		move     func() error
		key      string // empty beyond either end
		sequence uint64
	}{
		{seekBefore(nil), "f", 3},
		{it.Next, "", 0},
		{it.Prev, "f", 3},
		{func() error { return it.SeekBefore(it.Key()) }, "d", 2},
		{it.Prev, "b", 1},
		{it.Next, "d", 2},
		{seekBefore([]byte("g")), "f", 3},
		{seekBefore([]byte("c")), "b", 1},
		{it.Prev, "", 0},
		{seekBefore([]byte("b")), "", 0},
		{seekBefore([]byte{}), "", 0},
	} {
		if err := step.move(); err != nil || string(it.Key()) != step.key {
			t.Fatalf("step %d: got key %q and %v, want %q", i, it.Key(), err, step.key)
		}
		if got := it.Version().Sequence; step.key != "" && got != step.sequence {
			t.Errorf("step %d: got sequence %d, want %d", i, got, step.sequence)
		}
	}
}

// TestIteratorRejectsKeysOutOfOrder swaps two items of equal size, whose checksums remain valid.
func TestIteratorRejectsKeysOutOfOrder(t *testing.T) {
	t.Parallel()
	entries := puts(1, 10, 20)
	f := newTestFile(t, entries...)
	whole := readFile(t, f.path)
	first := bytes.Index(whole, entries[4].Key)
	second := bytes.Index(whole, entries[5].Key)
	for i := range second - first {
		writeByte(t, f.path, first+i, whole[second+i])
		writeByte(t, f.path, second+i, whole[first+i])
	}

	for _, direction := range []int{forward, backward} {
		f.ClearCorrupt()
		if items, err := iterate(f.File, ForList, direction, nil, len(entries)); !disk.IsCorrupt(err) {
			t.Errorf("direction %d: got %d items and %v, want corruption", direction, len(items), err)
		}
	}
}
