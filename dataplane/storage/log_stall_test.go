package storage

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
)

// slowFiles is a file system whose syncs take a given time.
type slowFiles struct {
	sharedlog.OS
	sync atomic.Int64 // duration of a sync, in nanoseconds
}

type slowFile struct {
	sharedlog.File
	files *slowFiles
}

func (f *slowFiles) Open(path string) (sharedlog.File, error) {
	file, err := f.OS.Open(path)
	return slowFile{file, f}, err
}

func (f slowFile) Sync() error {
	<-time.After(time.Duration(f.files.sync.Load()))
	return f.File.Sync()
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
