package storage

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// TestSmallAppendsOvertakeLargeAppends checks the rules of nextCommit and overtakers with random queues.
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
				r.internal = &record{kind: idleRecord}
				r.newSegment = rapid.Bool().Draw(t, "new segment")
			case 2:
				r.rewrite = &rewriteProgress{partition: partition.ID(rapid.IntRange(0, 4).Draw(t, "partition"))}
			case 3: // a barrier
				if rapid.Bool().Draw(t, "of one partition") {
					r.after = []partition.ID{partition.ID(rapid.IntRange(0, 4).Draw(t, "partition"))}
				}
			default:
				for range rapid.IntRange(1, 2).Draw(t, "records") {
					r.records = append(r.records, records(partition.ID(rapid.IntRange(0, 4).Draw(t, "partition")), put(1, "k", "v"))...)
				}
				r.large = rapid.IntRange(0, 2).Draw(t, "large") == 0
			}
			queue = append(queue, r)
		}

		all := len(queue)
		var written []appendRequest
		for len(queue) > 0 {
			first := slices.MinFunc(queue, func(r, b appendRequest) int { return r.queuedAt.Compare(b.queuedAt) })
			now, later := nextCommit(queue)
			if !now[0].queuedAt.Equal(first.queuedAt) {
				t.Fatalf("first append queued at %v, want the oldest, %v", now[0].queuedAt.Sub(start), first.queuedAt.Sub(start))
			}
			if large := now[0]; large.large && len(now) == 1 {
				now, later = overtakers(&large, later)
				now = append(now, large)
			}

			if slices.ContainsFunc(now[:len(now)-1], func(r appendRequest) bool { return r.large }) {
				t.Fatal("an append waits for the end of a large one in its group commit")
			}
			if len(now)+len(later) != len(queue) {
				t.Fatalf("%d appends written and %d deferred, want %d together", len(now), len(later), len(queue))
			}
			written = append(written, now...)
			queue = later
		}

		if len(written) != all {
			t.Fatalf("%d appends written, want %d", len(written), all)
		}

		// An append may overtake another only if both have partitions, and share none.
		for i := range written {
			for j := range i {
				r := &written[j]
				b := &written[i]
				shared := slices.ContainsFunc(r.partitions(), func(id partition.ID) bool { return slices.Contains(b.partitions(), id) })
				if b.queuedAt.Before(r.queuedAt) && (shared || len(r.partitions()) == 0 || len(b.partitions()) == 0) {
					t.Fatalf("append of %v is written after the one of %v, which has the same partition or none", b.queuedAt.Sub(start), r.queuedAt.Sub(start))
				}
			}
		}
	})
}

// slowFiles is a file system whose syncs take a given time.
type slowFiles struct {
	wal.OS
	sync atomic.Int64 // duration of a sync, in nanoseconds
}

type slowFile struct {
	wal.WritableFile
	files *slowFiles
}

func (f *slowFiles) Open(path string) (wal.WritableFile, error) {
	file, err := f.OS.Open(path)
	return slowFile{file, f}, err
}

func (f slowFile) SyncData() error {
	<-time.After(time.Duration(f.files.sync.Load()))
	return f.WritableFile.SyncData()
}

// TestWALStallIgnoresShortQueue appends more than the disk writes in a second, like a replica that is catching up.
// WALStall must not report the time in the queue, unless it exceeds queueAllowance.
func TestWALStallIgnoresShortQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		files := &slowFiles{}
		o := smallOptions(t.TempDir())
		// One segment, so one sync for each batch.
		o.WALFiles = files
		o.segmentBytes = 128 << 20
		o.MemtableSize = 1 << 30
		o.WALRetention = 1 << 30
		f := open(t, o)
		f.CreatePartition(1, lineage)
		f.sync(records(1, puts(1, 1, 10)...)...)

		longest := func(every time.Duration, entries, size int) (longest, took time.Duration) {
			began := time.Now()
			var all sync.WaitGroup
			at := f.wal.LastIndex() + 1 // any unused sequence will do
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
					longest = max(longest, f.WALStall())
					if f.WALQueueAge() < f.WALStall() {
						t.Errorf("WALStall is %v, want at most WALQueueAge, %v", f.WALStall(), f.WALQueueAge())
					}
				}
			}
		}

		files.sync.Store(int64(400 * time.Millisecond))
		if age, took := longest(10*time.Millisecond, 40, 1_000_000); age > 400*time.Millisecond || took < 2*time.Second {
			t.Errorf("WALStall up to %v during %v of syncs of 400 ms each, want at most 400 ms", age, took)
		}

		files.sync.Store(int64(900 * time.Millisecond))
		if age, took := longest(10*time.Millisecond, 80, 1_000_000); age < 2*time.Second || age > took-3*time.Second {
			t.Errorf("WALStall up to %v while the queue took %v, want 2 s to 3 s less than that", age, took)
		}
		synctest.Wait() // the writer calls done before it becomes idle
		if queued := f.WALQueueAge(); queued != 0 {
			t.Errorf("WALQueueAge is %v with an empty queue, want 0", queued)
		}

		files.sync.Store(int64(3 * time.Second))
		if age, _ := longest(10*time.Millisecond, 1, 10); age < 2900*time.Millisecond {
			t.Errorf("WALStall up to %v during a sync of 3 s, want about 3 s", age)
		}
		files.sync.Store(0)
	})
}
