package storage

import (
	"errors"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/storage/faultfiles"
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

// TestLogContinuesAfterRepeatedFailures lets the first batch of a file fail three times, for different
// reasons. The full disk must free the reserve. The write must succeed in the end, and be in the log.
func TestLogContinuesAfterRepeatedFailures(t *testing.T) {
	t.Parallel()
	o, s := smallOptions(t.TempDir()), newShortageFiles()
	o.ScrubRate, o.LogFiles = -1, s
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 20, 1000)...) // fills the file
	if err := f.ensureReserve(); err != nil {
		t.Fatal(err)
	}
	try := 0
	f.writer.onBlocked = func(wait time.Duration, err error) {
		f.onLogBlocked(wait, err)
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

// TestCloseWhileLogWaitsForSpace closes an engine while a flush waits for the log, and the log
// for disk space.
func TestCloseWhileLogWaitsForSpace(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate, o.MemtableSize = -1, 64<<10
	s := newShortageFiles()
	o.LogFiles = s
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
	p.Apply(entries) // makes the flusher create the partition's file
	closed := make(chan struct{})
	go func() { defer close(closed); _ = f.Close() }() // returns that the log had no space
	select {
	case <-closed:
	case <-time.After(20 * time.Second):
		t.Error("Close has not returned after 20 s")
		s.failWrite.Store(false)
		<-closed
	}
}
