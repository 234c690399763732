package storage

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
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

// slowFiles is a file system whose syncs take a given time.
type slowFiles struct {
	sharedlog.OS
	sync atomic.Int64 // duration of a sync, in nanoseconds
}

type slowFile struct {
	sharedlog.WritableFile
	files *slowFiles
}

func (f *slowFiles) Open(path string) (sharedlog.WritableFile, error) {
	file, err := f.OS.Open(path)
	return slowFile{file, f}, err
}

func (f slowFile) Sync() error {
	<-time.After(time.Duration(f.files.sync.Load()))
	return f.WritableFile.Sync()
}

// TestLogStallIgnoresShortQueue appends more than the disk writes in a second, as a replica does
// that catches up. LogStall must not report the time in the queue, unless it exceeds
// queueAllowance.
func TestLogStallIgnoresShortQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		files := &slowFiles{}
		o := smallOptions(t.TempDir())
		o.LogFiles, o.logFileBytes, o.MemtableSize, o.LogRetention = files, 128<<20, 1<<30, 1<<30 // one file, so one sync for each batch
		f := open(t, o)
		f.CreatePartition(1, lineage)
		f.sync(records(1, puts(1, 1, 10)...)...)

		longest := func(every time.Duration, entries, size int) (longest, took time.Duration) {
			began := time.Now()
			var all sync.WaitGroup
			at := f.log.LastIndex() + 1 // any unused sequence will do
			for i := range entries {
				all.Add(1)
				f.Append(records(1, puts(at+uint64(i), at+uint64(i), size)...), all.Done)
			}
			done := make(chan struct{})
			go func() { all.Wait(); close(done) }()
			for {
				select {
				case <-done:
					return longest, time.Since(began)
				case <-time.After(every):
					longest = max(longest, f.LogStall())
					if f.LogQueueAge() < f.LogStall() {
						t.Errorf("LogStall is %v, want at most LogQueueAge, %v", f.LogStall(), f.LogQueueAge())
					}
				}
			}
		}
		files.sync.Store(int64(400 * time.Millisecond))
		if age, took := longest(10*time.Millisecond, 40, 1_000_000); age > 400*time.Millisecond || took < 2*time.Second {
			t.Errorf("LogStall up to %v during %v of syncs of 400 ms each, want at most 400 ms", age, took)
		}
		files.sync.Store(int64(900 * time.Millisecond))
		if age, took := longest(10*time.Millisecond, 80, 1_000_000); age < 2*time.Second || age > took-3*time.Second {
			t.Errorf("LogStall up to %v while the queue took %v, want 2 s to 3 s less than that", age, took)
		}
		synctest.Wait() // the writer calls done before it becomes idle
		if queued := f.LogQueueAge(); queued != 0 {
			t.Errorf("LogQueueAge is %v with an empty queue, want 0", queued)
		}
		files.sync.Store(int64(3 * time.Second))
		if age, _ := longest(10*time.Millisecond, 1, 10); age < 2900*time.Millisecond {
			t.Errorf("LogStall up to %v during a sync of 3 s, want about 3 s", age)
		}
		files.sync.Store(0)
	})
}
