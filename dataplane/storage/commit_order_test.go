package storage

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/partition"
)

// TestSmallAppendsOvertakeLargeAppends checks the rules of nextCommit with random queues.
func TestSmallAppendsOvertakeLargeAppends(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var queue []appendRequest
		start := time.Now()
		for i := range rapid.IntRange(1, 30).Draw(t, "appends") {
			r := appendRequest{queuedAt: start.Add(time.Duration(i))}
			switch rapid.IntRange(0, 9).Draw(t, "kind") {
			case 0:
				r.internal = &record{kind: flushedRecord, partition: partition.ID(rapid.IntRange(0, 4).Draw(t, "partition"))}
			case 1:
				r.internal, r.newInterval = &record{kind: idleRecord}, rapid.Bool().Draw(t, "new interval")
			case 2:
				r.rewrite = &rewriteProgress{partition: partition.ID(rapid.IntRange(0, 4).Draw(t, "partition"))}
			case 3: // a barrier
			default:
				for range rapid.IntRange(1, 2).Draw(t, "records") {
					r.records = append(r.records, records(partition.ID(rapid.IntRange(0, 4).Draw(t, "partition")), put(1, "k", "v"))...)
				}
				if r.large = rapid.IntRange(0, 2).Draw(t, "large") == 0; r.large {
					r.valueBytes = groupCommitBytes / rapid.IntRange(1, 4).Draw(t, "part")
				}
			}
			queue = append(queue, r)
		}
		all := len(queue)
		var written []appendRequest
		for len(queue) > 0 {
			first := slices.MinFunc(queue, func(r, b appendRequest) int { return r.queuedAt.Compare(b.queuedAt) })
			now, later := nextCommit(queue)
			if at := oldestAppend(now, later); !at.Equal(first.queuedAt) {
				t.Fatalf("oldest append queued at %v, want %v", at.Sub(start), first.queuedAt.Sub(start))
			}
			for i := range now[:len(now)-1] {
				if now[i].large && !now[i+1].large {
					t.Fatal("a small append is written after a large one")
				}
			}
			bytes, large := 0, 0
			for i := range now {
				if now[i].large {
					bytes, large = bytes+now[i].valueBytes, large+1
				}
			}
			if large > 1 && bytes > groupCommitBytes {
				t.Fatalf("%d large appends have %d bytes, want at most %d in one group commit", large, bytes, groupCommitBytes)
			}
			if len(now)+len(later) != len(queue) {
				t.Fatalf("%d appends written and %d deferred, want %d together", len(now), len(later), len(queue))
			}
			written, queue = append(written, now...), later
		}
		if len(written) != all {
			t.Fatalf("%d appends written, want %d", len(written), all)
		}
		for i := range written {
			for j := range i {
				r, b := &written[j], &written[i]
				shared := slices.ContainsFunc(r.partitions(), func(id partition.ID) bool { return slices.Contains(b.partitions(), id) })
				if b.queuedAt.Before(r.queuedAt) && (shared || len(r.partitions()) == 0 || len(b.partitions()) == 0) {
					t.Fatalf("append of %v is written after the one of %v, which has the same partition or none", b.queuedAt.Sub(start), r.queuedAt.Sub(start))
				}
			}
		}
	})
}

// TestPowerLossWhileAppendsOvertake loses the power before every log operation while small
// appends overtake large ones. Each partition must have all acknowledged entries.
func TestPowerLossWhileAppendsOvertake(t *testing.T) {
	t.Parallel()
	const partitions, size = 4, 3000
	p := newPowerLoss(t)
	o := p.options()
	o.logFileBytes, o.MemtableSize, o.LogRetention = 4<<20, 1<<30, 1<<30
	f := open(t, o)
	f.writer.largeBytes = size
	var acked [partitions + 1]atomic.Uint64
	for id := partition.ID(1); id <= partitions; id++ {
		f.CreatePartition(id, lineage)
	}
	f.sync()
	overtaken := false
	p.everyOperation(func(dir, when string) {
		o := smallOptions(dir)
		o.ScrubRate, o.logFileBytes = -1, 4<<20
		e, err := Open(o)
		if err != nil {
			t.Errorf("%s: %v", when, err)
			return
		}
		defer e.Close() //nolint:errcheck // it is only read
		for _, r := range e.TakeRecovered() {
			if has, want := r.Applied.Sequence+uint64(len(r.Log)), acked[r.Partition].Load(); has < want {
				t.Errorf("%s: %s has entries up to %d, want at least %d, which were acknowledged", when, r.Partition, has, want)
			}
		}
	})
	var all sync.WaitGroup
	var newest atomic.Int64
	for n := range 36 {
		id, sequence := partition.ID(n%partitions+1), uint64(n/partitions+1)
		value := "small"
		if n%7 < 3 {
			value = fmt.Sprintf("%0*d", size, n)
		}
		all.Add(1)
		f.Append(records(id, put(sequence, fmt.Sprint("key ", n), value)), func() {
			defer all.Done()
			if before := acked[id].Swap(sequence); before != sequence-1 {
				t.Errorf("%s: entry %d acknowledged after entry %d", id, sequence, before)
			}
			overtaken = overtaken || int64(n) < newest.Load()
			newest.Store(max(newest.Load(), int64(n)))
		})
	}
	all.Wait()
	if !overtaken {
		t.Error("no append overtook another")
	}
}
