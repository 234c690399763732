package storage

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// failWritesWithNoSpace makes all writes to an open file fail with ENOSPC, until undo is called.
func failWritesWithNoSpace(f *partitionfile.File) (undo func()) {
	db := newFaultyDB(boltOf(f))
	count := 0
	write := *db.writeAt
	db.failWrite(1, syscall.ENOSPC, &count)
	return func() { *db.writeAt = write }
}

// TestFlushRetryAfterFullDisk lets flushes fail on a full disk and then succeed. No entry may be
// lost, and a running scrub must count each change once.
func TestFlushRetryAfterFullDisk(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 100, 40)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	scrub, err := p.file.BeginScrub(1, p.generation, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer scrub.Close()

	undo := failWritesWithNoSpace(p.file)
	f.write(1, p, puts(50, 149, 40)[51:]...)
	for range 3 {
		if _, err := f.Snapshot(1); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("snapshot on a full disk: %v, want ENOSPC", err)
		}
		if _, _, err := scrub.Step(1); err != nil {
			t.Fatal(err)
		}
	}
	if !f.DiskFull() {
		t.Error("DiskFull is false after a flush failed with ENOSPC")
	}
	wantValue(t, p, "key-000120", fmt.Sprintf("%040d", 120), 120)
	f.write(1, p, put(150, "key-000120", "later"))

	undo()
	s, err := f.Snapshot(1)
	if err != nil {
		t.Fatal(err)
	}
	if s.Applied.Sequence != 150 {
		t.Errorf("snapshot has entries up to %v, want 150", s.Applied)
	}
	for err == nil {
		_, err = s.Next()
	}
	if closed := s.Close(); !errors.Is(err, io.EOF) || closed != nil {
		t.Errorf("snapshot ends with %v, Close returns %v; want EOF and nil", err, closed)
	}

	for done := false; !done; {
		if _, done, err = scrub.Step(1); err != nil {
			t.Fatalf("scrub: %v", err)
		}
	}

	f.close()
	g := open(t, o)
	r := g.recovered(1)
	r.State.Apply(r.Log)
	wantValue(t, r.State, "key-000120", "later", 150)
	wantValue(t, r.State, "key-000149", fmt.Sprintf("%040d", 149), 149)
}

// TestFlusherRetriesFailedFlush lets the flushes of one partition fail on a full disk. The
// flusher must flush the other partition meanwhile, and retry.
func TestFlusherRetriesFailedFlush(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := smallOptions(t.TempDir())
		o.MemtableSize = 64 << 10
		o.ScrubRate = -1
		f := open(t, o)
		one := f.CreatePartition(1, lineage)
		two := f.CreatePartition(2, lineage)
		f.write(1, one, put(1, "a", "1"))
		if err := f.flush(1, true); err != nil {
			t.Fatal(err)
		}

		undo := failWritesWithNoSpace(one.file)
		f.write(1, one, puts(2, 101, 1000)...)
		f.write(2, two, puts(1, 60, 1000)...)

		flushed := func(p *Partition, to uint64) func() bool {
			return func() bool {
				p.mu.RLock()
				defer p.mu.RUnlock()
				return p.flushed.Sequence == to
			}
		}
		waittest.Eventually(t, "the other partition is flushed", flushed(two, 60))
		if flushed(one, 101)() {
			t.Fatal("the flush of partition 1 succeeded on a full disk")
		}

		h := f.handles[1]
		h.fileMu.Lock()
		undo()
		h.fileMu.Unlock()
		waittest.Eventually(t, "the failed flush is retried", flushed(one, 101))
	})
}

// TestReplicaReplacedDuringFlush retires a partition during its flush. The engine must not fail.
func TestReplicaReplacedDuringFlush(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	f := open(t, o)
	for _, hasFile := range []bool{true, false} { // before the flush
		p := f.CreatePartition(1, lineage)
		p.Apply(puts(1, 20, 40))
		if hasFile {
			if err := f.flush(1, true); err != nil {
				t.Fatal(err)
			}
		}

		p.Apply(puts(21, 120, 40))
		f.manifest.mu.Lock() // the lock blocks the flush after beginFlush
		done := make(chan error, 1)
		go func() { done <- f.flush(1, false) }()
		waittest.Eventually(t, "the flush has begun", func() bool {
			p.mu.RLock()
			defer p.mu.RUnlock()
			return p.immutable.entries != nil
		})

		f.mu.Lock()
		f.retireLocked(f.handles[1])
		f.mu.Unlock()
		if hasFile {
			waittest.Eventually(t, "the file is closed", func() bool {
				_, _, err := p.file.Lookup(ForRequest, []byte("key"))
				return partitionfile.IsClosed(err)
			})
		}

		f.manifest.mu.Unlock()
		if err := <-done; (hasFile && !errors.Is(err, ErrNoReplica)) || (!hasFile && err != nil) {
			t.Errorf("flush returns %v, with a file before: %v", err, hasFile)
		}
	}
}

// When the WAL has waited for disk space, the records of many flushes are synced at once. The WAL must not keep the
// entries of any of them.
func TestNoFlushIsForgotten(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	flush := func() {
		t.Helper()
		f.write(1, f.CreatePartition(1, lineage), put(1, "a", "x"))
		if err := f.flush(1, true); err != nil || !f.writer.barrier() {
			t.Fatal("not flushed:", err)
		}
	}

	called := make(chan struct{}, 10)
	resume := make(chan struct{})
	f.SetOnFlushed(func(partition.ID, uint64) { called <- struct{}{}; <-resume })
	flush()
	<-called // the flusher is busy
	for range 16_384 {
		f.flusher.notifyFlushDone(flushDone{id: 2})
	}

	flush()
	close(resume)
	waittest.Eventually(t, "all entries are flushed", func() bool {
		entries, _ := f.retention.unflushedEntries(1)
		return len(entries) == 0
	})
}
