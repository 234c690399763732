package storage

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// TestPowerLossWhileAppendsOvertake loses power before every WAL operation while small
// appends overtake the parts of large ones, and segments become full between two parts. Each partition must
// have all acknowledged entries, and the WAL must take further parts after those that the loss has left.
func TestPowerLossWhileAppendsOvertake(t *testing.T) {
	t.Parallel()
	const partitions, appends, partSize = 4, 16, 3000
	entryOf := func(id partition.ID, sequence uint64) *entry.Entry {
		n := int(sequence-1)*partitions + int(id-1)
		return put(sequence, fmt.Sprint("key ", n), fmt.Sprintf("%0*d", []int{3 * partSize, 5, partSize + 1, 5, partSize, 5, 5}[n%7], n))
	}

	synctest.Test(t, func(t *testing.T) { // no append reaches maxPartsAge
		p := newPowerLoss(t)
		f := open(t, p.options())
		f.writer.largeBytes = partSize
		f.writer.lastSmallAt = time.Now()
		var acked [partitions + 1]atomic.Uint64
		for id := partition.ID(1); id <= partitions; id++ {
			f.CreatePartition(id, lineage)
		}
		f.sync()

		// reopen checks the logs, and appends an entry in parts to partition 1. It returns how many entries that
		// partition had.
		reopen := func(dir, when string) (had uint64) {
			o := smallOptions(dir)
			o.ScrubRate = -1
			e, err := Open(o)
			if err != nil {
				t.Errorf("%s: %v", when, err)
				return 0
			}
			defer e.Close() //nolint:errcheck // the next Open shows what was written

			logs := map[partition.ID][]*entry.Entry{}
			for _, r := range e.TakeRecovered() {
				logs[r.Partition] = r.Log
			}
			for id := partition.ID(1); id <= partitions; id++ {
				has := uint64(len(logs[id]))
				want := acked[id].Load()
				if has < want {
					t.Errorf("%s: %s has entries up to %d, want at least %d, which were acknowledged", when, id, has, want)
				}
				if slices.ContainsFunc(logs[id], func(e *entry.Entry) bool { return !bytes.Equal(e.Value, entryOf(id, e.Sequence).Value) }) {
					t.Errorf("%s: %s has a wrong value", when, id)
				}
			}

			had = uint64(len(logs[1]))
			next := entryOf(1, had+1)
			e.writer.largeBytes = len(next.Value) - 1
			e.Append(records(1, next), nil)
			return had
		}

		p.everyOperation(func(dir, when string) {
			if first, second := reopen(dir, when), reopen(dir, when+", and a restart"); second != first+1 {
				t.Errorf("%s: %d entries after a restart, want %d", when, second, first+1)
			}
		})

		var all sync.WaitGroup
		overtaken := false
		newest := 0
		for n := range appends {
			id := partition.ID(n%partitions + 1)
			sequence := uint64(n/partitions + 1)
			all.Add(1)
			f.Append(records(id, entryOf(id, sequence)), func() {
				defer all.Done()
				if before := acked[id].Swap(sequence); before != sequence-1 {
					t.Errorf("%s: entry %d acknowledged after entry %d", id, sequence, before)
				}
				overtaken = overtaken || n < newest
				newest = max(newest, n)
			})
		}

		all.Wait()
		p.losePower("at the end")
		if !overtaken {
			t.Error("no append overtook another")
		}
	})
}

// TestSmallAppendWaitsForOnePart appends small entries while a large one is written. With slow syncs, or without
// small appends, the large one must not take a sync for each part.
func TestSmallAppendWaitsForOnePart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const fast, slow = 10 * time.Millisecond, 300 * time.Millisecond
		files := &slowFiles{}
		o := smallOptions(t.TempDir())
		o.WALFiles = files
		o.segmentBytes = 32 << 20
		o.ScrubRate = -1
		f := open(t, o)
		f.CreatePartition(1, lineage)
		f.CreatePartition(2, lineage)
		f.sync(records(2, put(1, "small", "v"))...)
		large := put(1, "large", string(make([]byte, 8<<20)))

		files.sync.Store(int64(fast))
		var isSynced atomic.Bool
		f.Append(records(1, large), func() { isSynced.Store(true) })
		<-time.After(fast / 2)
		start := time.Now()
		f.sync(records(2, put(2, "small", "v"))...)
		if took := time.Since(start); took > 2*fast || isSynced.Load() {
			t.Errorf("a small append took %v, and the large one is synced: %t; want two syncs of %v, and false", took, isSynced.Load(), fast)
		}
		if !f.writer.barrier(2) || isSynced.Load() {
			t.Error("the barrier of a partition has waited for the large append of another")
		}
		if !f.writer.barrier(1) || !isSynced.Load() {
			t.Error("the barrier of a partition has not waited for its large append")
		}

		files.sync.Store(int64(slow))
		start = time.Now()
		f.sync(records(1, large)...)
		if took := time.Since(start); took > maxPartsAge+2*slow {
			t.Errorf("a large append took %v with syncs of %v, want at most %v", took, slow, maxPartsAge+2*slow)
		}
		files.sync.Store(0)

		before := f.wal.LastIndex()
		f.sync(records(1, large)...)
		if batches := f.wal.LastIndex() - before; batches != 1 {
			t.Errorf("a large append without small ones took %d batches, want 1", batches)
		}
	})
}

// TestSegmentsBeginBetweenLargeValues queues values so that each full batch ends between two parts. Segments must still
// begin, because the WAL is truncated by whole segments.
func TestSegmentsBeginBetweenLargeValues(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.CreatePartition(1, lineage)

	queued := make(chan struct{})
	f.Append(nil, func() { <-queued })
	f.Append(records(1, put(1, "odd", string(make([]byte, 3*largeAppendBytes)))), nil)
	for _, e := range overwrites(groupCommitBytes/largeAppendBytes, make([]byte, 2*largeAppendBytes))[1:] {
		f.Append(records(1, e), nil)
	}
	close(queued)
	f.sync()

	f.retention.mu.Lock()
	defer f.retention.mu.Unlock()
	for _, file := range f.retention.segments {
		if want := int64(groupCommitBytes + 2*largeAppendBytes); file.bytes > want {
			t.Errorf("a segment has %d bytes, want at most one batch and the rest of its last value, %d", file.bytes, want)
		}
	}
}

// TestQueueAgeCountsLargeAppends checks that later appends do not hide the age of a large one.
func TestQueueAgeCountsLargeAppends(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tenth = 40 * time.Millisecond // of a sync
		files := &slowFiles{}
		o := smallOptions(t.TempDir())
		o.WALFiles = files
		o.segmentBytes = 32 << 20
		o.ScrubRate = -1
		f := open(t, o)

		files.sync.Store(int64(10 * tenth))
		f.CreatePartition(1, lineage)
		<-time.After(tenth)
		f.Append(records(2, put(1, "first", string(make([]byte, largeAppendBytes)))), nil)
		<-time.After(tenth)
		f.Append(records(1, overwrites(2, make([]byte, groupCommitBytes))...), nil)
		<-time.After(13 * tenth)
		if got := f.WALQueueAge(); got != 14*tenth {
			t.Errorf("got %v while two large appends share a batch, want the age of the first, %v", got, 14*tenth)
		}

		f.Append(records(3, puts(1, 2, 10)...), nil) // the first entry ends a full batch
		<-time.After(20 * tenth)
		if got := f.WALQueueAge(); got != 33*tenth {
			t.Errorf("got %v while a small append overtakes, want the age of the large one, %v", got, 33*tenth)
		}
		files.sync.Store(0)
	})
}

func TestWrongPartsAreCorrupt(t *testing.T) {
	t.Parallel()
	whole := appendRecord(nil, &record{kind: entryRecord, partition: 1, lineage: lineage, entry: put(1, "key", "value")})
	for name, parts := range map[string][]record{
		"no first part": {{offset: 10, part: whole[10:]}},
		"a gap":         {{part: whole[:5]}, {offset: 10, part: whole[10:]}},
		"too long":      {{part: whole[:5]}, {offset: 5, part: slices.Concat(whole[5:], []byte{0})}},
		"no entry":      {{part: appendRecord(nil, &record{kind: checkpointRecord})}},
	} {
		var j partJoiner
		var err error
		for i := 0; i < len(parts) && err == nil; i++ {
			_, err = j.join(&parts[i])
		}
		if !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}
