package storage

import (
	"os"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/storage/faultfiles"
)

// TestAppendLargerThanGroupCommit appends more than fits into one group commit. done must be
// called once all of it is synced, and never if a part fails. After that the log must accept
// nothing.
func TestAppendLargerThanGroupCommit(t *testing.T) {
	t.Parallel()
	for failing := range int64(3) {
		files := faultfiles.New()
		o := smallOptions(t.TempDir())
		o.logFileBytes, o.ScrubRate, o.LogFiles = 64<<20, -1, files
		o.OnFailure = func(error) {}
		e, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		e.CreatePartition(1, lineage)
		if !e.writer.barrier() {
			t.Fatal("the log writer has ended")
		}
		var writes atomic.Int64
		files.At = func(operation string) error {
			if operation == "write" && writes.Add(1) == failing {
				return &os.PathError{Op: operation, Path: "the log", Err: syscall.EIO}
			}
			return nil
		}
		synced := make(chan struct{})
		large := puts(1, 4, 10)
		for _, one := range large {
			one.Value = make([]byte, groupCommitBytes*3/8) // together 1.5 group commits
		}
		e.Append(records(1, large...), func() { close(synced) })
		if whole := e.writer.waitSynced(synced); whole != (failing == 0) {
			t.Errorf("write %d fails (0 is none): done called: %t", failing, whole)
		}
		if failing == 0 && writes.Load() < 2 {
			t.Errorf("%d writes to the log, want several group commits", writes.Load())
		}
		if failing > 0 {
			e.Append(records(1, puts(5, 5, 10)...), func() { t.Error("done called after a failure") })
			e.writer.mu.Lock()
			if n := len(e.writer.queue); n > 0 {
				t.Errorf("%d appends in the queue after a failure, want 0", n)
			}
			e.writer.mu.Unlock()
		}
		_ = e.Close() // after a failure it may return the error again
	}
}
