package storage

import (
	"errors"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
)

// shortageFiles is a file system on which writes or creations can fail for a while.
type shortageFiles struct {
	*faultfiles.Files
	failWrite, failCreate atomic.Bool
}

func newShortageFiles() *shortageFiles {
	s := &shortageFiles{Files: faultfiles.New()}
	s.At = func(operation string) error {
		switch {
		case operation == "write" && s.failWrite.Load():
			return &fs.PathError{Op: operation, Err: syscall.ENOSPC}
		case operation == "create" && s.failCreate.Load():
			return &fs.PathError{Op: "open", Err: syscall.EMFILE}
		}
		return nil
	}
	return s
}

// TestWALContinuesAfterRepeatedFailures lets the first batch of a segment fail three times, for different
// reasons. The full disk must free the reserve. The write must succeed in the end, and be in the WAL.
func TestWALContinuesAfterRepeatedFailures(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	s := newShortageFiles()
	o.ScrubRate = -1
	o.WALFiles = s
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 20, 1000)...) // these writes fill the segment
	if err := f.ensureReserve(); err != nil {
		t.Fatal(err)
	}

	// After the first write, the creation of a segment fails, and then another write.
	try := 0
	f.writer.onBlocked = func(wait time.Duration, err error) {
		f.onWALBlocked(wait, err)
		try++
		if _, err := os.Stat(o.reservePath()); try == 1 && !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("stat of the reserve on a full disk: %v, want ErrNotExist", err)
		}
		s.failCreate.Store(try == 1)
		s.failWrite.Store(try == 2)
	}

	s.failWrite.Store(true)
	f.write(1, p, puts(21, 30, 40)...)
	if try != 3 {
		t.Errorf("the write failed %d times, want 3", try)
	}

	f.close()
	if got := len(open(t, smallOptions(o.Dir)).recovered(1).Log); got != 30 {
		t.Errorf("recovered %d entries, want 30, which were acknowledged", got)
	}
}

// TestCloseWhileWALWaitsForSpace closes an engine while a flush waits for the WAL, and the WAL
// for disk space.
func TestCloseWhileWALWaitsForSpace(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	o.MemtableSize = 64 << 10
	s := newShortageFiles()
	o.WALFiles = s
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	entries := puts(1, 60, 1000)
	f.sync(records(1, entries...)...)

	blocked := make(chan struct{}, 100)
	f.writer.onBlocked = func(time.Duration, error) {
		select {
		case blocked <- struct{}{}:
		default:
		}
	}
	s.failWrite.Store(true)
	f.Append(records(1, puts(61, 61, 10)...), func() {})
	<-blocked

	p.Apply(entries) // the flusher now creates the partition's file
	closed := make(chan struct{})
	go func() { defer close(closed); _ = f.Close() }() // Close reports that the WAL had no space
	select {
	case <-closed:
	case <-time.After(20 * time.Second):
		t.Error("Close has not returned after 20 s")
		s.failWrite.Store(false)
		<-closed
	}
}

// TestAppendLargerThanGroupCommit appends more than fits into one group commit. done must be
// called once all of it is synced, and never if a part fails. After that the WAL must accept
// nothing.
func TestAppendLargerThanGroupCommit(t *testing.T) {
	t.Parallel()
	for failing := range int64(3) {
		files := faultfiles.New()
		o := smallOptions(t.TempDir())
		o.segmentBytes = 64 << 20
		o.ScrubRate = -1
		o.WALFiles = files
		o.OnFailure = func(error) {}
		e, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		e.CreatePartition(1, lineage)
		if !e.writer.barrier() {
			t.Fatal("the WAL writer has exited")
		}

		var writes atomic.Int64
		files.At = func(operation string) error {
			if operation == "write" && writes.Add(1) == failing {
				return &os.PathError{Op: operation, Path: "the WAL", Err: syscall.EIO}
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
			t.Errorf("%d writes to the WAL, want several group commits", writes.Load())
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

// Partition 1 needs the WAL for a flush in steps, and partition 2 for its first file.
func TestBlockedWALDoesNotBlockCompactor(t *testing.T) {
	t.Parallel()
	s := newShortageFiles()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	o.flushStepBytes = 1
	o.WALFiles = s
	f := open(t, o)
	f.flusher.stop()
	p := f.CreatePartition(1, lineage)
	f.mustFlush()
	f.write(1, p, puts(1, 5, 10)...)
	f.write(2, f.CreatePartition(2, lineage), puts(1, 5, 10)...)

	s.failWrite.Store(true)
	defer time.AfterFunc(time.Minute, func() { s.failWrite.Store(false) }).Stop() // a flush that waits then succeeds
	f.Append(records(1, puts(6, 6, 10)...), func() {})
	for _, err := range []error{f.flush(1, false), f.flush(2, false)} {
		if !errors.Is(err, errNotLogged) {
			t.Errorf("flush: got %v, want errNotLogged", err)
		}
	}
	if err := f.compactFile(1, unthrottled); err != nil {
		t.Error(err)
	}

	s.failWrite.Store(false)
	f.sync()
	if err := errors.Join(f.flush(1, false), f.flush(2, false)); err != nil || p.file.Meta().Stats.Keys != 5 {
		t.Errorf("retry: got %v and %+v, want 5 keys", err, p.file.Meta().Stats)
	}
}
