package storage

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

func TestRetention(t *testing.T) {
	t.Parallel()
	r := newRetention()
	segment := func(first uint64, sequences ...uint64) {
		r.beginSegment(first)
		for _, s := range sequences {
			r.add(1, put(s, "k", ""))
		}
		r.addBytes(100)
	}
	want := func(what string, needed uint64) {
		t.Helper()
		if got := r.firstNeeded(); got != needed {
			t.Errorf("%s: first needed batch %d, want %d", what, got, needed)
		}
	}

	want("empty", 0)
	segment(1, 1, 2, 3)
	segment(11, 4, 5, 6)
	segment(21)
	want("nothing flushed", 1)

	r.releaseFlushed(1, 1, 2)
	want("part of the first segment flushed", 1)
	r.releaseFlushed(1, 1, 3)
	want("first segment flushed", 11)

	if !r.dropBefore(11) {
		t.Error("dropBefore returns false, want the first segment dropped")
	}
	if r.dropBefore(11) {
		t.Error("a second dropBefore returns true, want nothing left to drop")
	}
	if got := r.bytes(); got != 200 {
		t.Errorf("after truncation: %d bytes, want 200", got)
	}

	r.add(1, put(5, "k", ""))
	want("5 and 6 replaced", 11)
	r.releaseFlushed(1, 1, 4)
	want("4 flushed", 21)
	r.add(1, put(2, "k", ""))
	r.releaseFlushed(1, 1, 1)
	want("everything replaced", 21)

	r.beginSegment(31)
	want("a new segment begun", 21)
	r.forget(1)
	want("forgotten", 31)

	first, holders := r.oldestHolders()
	if first != 31 || len(holders) != 0 {
		t.Errorf("oldest segment %d, held by %v; want 31 and none", first, holders)
	}
}

// TestRetentionOfReplacedEntries checks that replaced entries do not keep the WAL.
func TestRetentionOfReplacedEntries(t *testing.T) {
	t.Parallel()
	r := newRetention()
	r.beginSegment(1)
	r.add(1, put(7, "k", ""))
	r.add(1, put(8, "k", ""))
	r.add(1, put(9, "k", ""))
	r.beginSegment(11)
	r.add(1, put(8, "k", ""))
	r.releaseFlushed(1, 1, 8)
	if got := r.firstNeeded(); got != 11 {
		t.Errorf("first needed batch %d, want 11", got)
	}
}

// TestUnflushedBytes checks that retention counts the memory of exactly the entries that it has.
func TestUnflushedBytes(t *testing.T) {
	t.Parallel()
	r := newRetention()
	r.beginSegment(1)

	want := func(what string, entries ...uint64) {
		t.Helper()
		sum := int64(0)
		for _, s := range entries {
			sum += unflushedCost(put(s, "key", "value"))
		}
		if got := r.unflushedBytes.Load(); got != sum {
			t.Errorf("%s: %d unflushed bytes, want %d", what, got, sum)
		}
	}

	for s := uint64(1); s <= 4; s++ {
		r.add(1, put(s, "key", "value"))
	}
	r.add(2, put(1, "key", "value"))
	want("after appends", 1, 2, 3, 4, 1)

	r.add(1, put(3, "key", "value"))
	want("after an entry replaced later ones", 1, 2, 3, 1)

	r.releaseFlushed(1, 1, 1)
	want("after a flush of one entry", 2, 3, 1)
	r.releaseFlushed(1, 1, 3)
	want("after a flush of all entries of a partition", 1)
	r.forget(2)
	want("after forget")
}

// TestFlushedRecordOfReplacedReplica checks that a flushed record applies only to the replica
// that was flushed.
func TestFlushedRecordOfReplacedReplica(t *testing.T) {
	t.Parallel()
	m := newManifest()
	at := entry.Position{Sequence: 9, Epoch: 1}
	for _, r := range []record{
		{kind: createdRecord, partition: 1, lineage: lineage, generation: 1},
		{kind: createdRecord, partition: 1, lineage: lineage, generation: 2},
		{kind: flushedRecord, partition: 1, generation: 1, applied: at},
	} {
		m.apply(&r)
	}
	if meta, _ := m.get(1); meta.hasFile || meta.flushed != (entry.Position{}) {
		t.Errorf("second replica after a flush of the first: %+v, want no file", meta)
	}

	m.apply(&record{kind: flushedRecord, partition: 1, generation: 2, applied: at})
	if meta, _ := m.get(1); !meta.hasFile || meta.flushed != at {
		t.Errorf("second replica after its flush: %+v, want a file at %v", meta, at)
	}
}
