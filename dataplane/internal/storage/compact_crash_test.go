package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestPowerLossDuringCompaction loses power before every WAL operation, and before names are
// synced, while a file is compacted, written to and flushed. Each time the old file or the new
// one has all acknowledged entries.
func TestPowerLossDuringCompaction(t *testing.T) {
	t.Parallel()
	const size = 1000
	p := newPowerLoss(t)
	f := open(t, p.options())
	state := f.CreatePartition(1, lineage)
	f.write(1, state, puts(1, 900, size)...)
	p.flush(f)

	path := partitionPath(f.partitionsDir(), 1)
	// An image has the files of the directory now. Without the sync of the new name, the old file
	// may have its name back after a crash. This link lets the check restore it.
	if err := os.Link(path, filepath.Join(p.dir, "before.db")); err != nil {
		t.Fatal(err)
	}

	var acked atomic.Uint64
	acked.Store(900)
	restored := 0
	p.everyOperation(func(dir, when string) {
		current := partitionPath(filepath.Join(dir, "partitions"), 1)
		if _, err := os.Stat(current); errors.Is(err, os.ErrNotExist) {
			restored++
			copyFile(t, filepath.Join(dir, "before.db"), current)
		}
		wantEntries(t, dir, when, acked.Load(), size)
	})

	write := func() {
		n := acked.Load()
		f.write(1, state, puts(n+1, n+10, size)...)
		acked.Store(n + 10)
	}

	c, err := f.newCompaction(1)
	if err != nil {
		t.Fatal(err)
	}
	p.watch(boltOf(c.copier, "target", "file"))
	written := p.content[compactingPath(f.partitionsDir(), 1)]

	batches := 0
	err = c.run(func(int64) error {
		batches++
		if batches < 4 {
			write()
			p.flush(f)
		}
		return nil
	})
	if err != nil || batches < 4 {
		t.Fatalf("compaction with %d batches: %v; want at least 4 and no error", batches, err)
	}

	if restored == 0 {
		t.Error("no power loss between the rename and its sync")
	}
	if n := len(written.unsynced); n > 0 {
		t.Errorf("%d writes to the new file not synced before its rename, want 0", n)
	}
	p.losePower("after the compaction")

	restored = 0
	for range 3 {
		write()
		if err := f.flush(1, true); err != nil { // not p.flush: the watched file takes p.files itself
			t.Fatal(err)
		}
		p.losePower("after another flush")
	}
	if restored > 0 {
		t.Error("a flush wrote to the new file before its name was synced")
	}
}

// TestFailedCompactionKeepsOldFile lets a later write to the new file fail in each round. The old
// file must stay in use, the new one must be removed, and no corruption may be reported.
func TestFailedCompactionKeepsOldFile(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	b.write(1, b.state, b.stableEntries(600)...)
	if err := b.flush(1, false); err != nil {
		t.Fatal(err)
	}

	for n := 1; ; n++ {
		c, err := b.newCompaction(1)
		if err != nil {
			t.Fatal(err)
		}

		count := 0
		fault := []error{syscall.ENOSPC, syscall.EIO}[n%2]
		newFaultyDB(boltOf(c.copier, "target", "file")).failWrite(n*n, fault, &count)
		err = c.run(func(int64) error { b.flushSome(); return nil })
		if count < n*n {
			if err != nil || n < 5 {
				t.Errorf("round %d: compaction without a fault: %v; want no error, after at least 5 rounds", n, err)
			}
			break
		}

		if !errors.Is(err, fault) || disk.IsCorrupt(err) {
			t.Errorf("write %d fails: compaction returns %v, want %v without ErrCorrupt", n*n, err, fault)
		}
		if b.state.currentFile() != b.file {
			t.Fatal("the old file was replaced")
		}
		if _, err := os.Stat(compactingPath(b.partitionsDir(), 1)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("stat of the new file: %v, want ErrNotExist", err)
		}
	}

	b.scrubber().scrubPartition(1)
	if n := b.corruptionReports.Load(); n > 0 {
		t.Errorf("corruption reported %d times, want 0", n)
	}
}

// TestUnsyncedCompactionStopsEngine lets the sync of the new name fail. After a crash either file
// may have the name, so the engine must fail and flush to neither.
func TestUnsyncedCompactionStopsEngine(t *testing.T) {
	t.Parallel()
	var broken atomic.Bool
	failed := make(chan error, 1)
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	o.OnFailure = func(err error) { failed <- err }
	o.syncPartitionsDir = func(dir string) error {
		if broken.Load() {
			return syscall.EIO
		}
		return datadir.SyncDir(dir)
	}
	e, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}

	p := e.CreatePartition(1, lineage)
	write := func(first, last uint64) {
		t.Helper()
		entries := puts(first, last, 1000)
		done := make(chan struct{})
		e.Append(records(1, entries...), func() { close(done) })
		<-done
		p.Apply(entries)
	}

	write(1, 100)
	if err := e.flush(1, true); err != nil {
		t.Fatal(err)
	}
	path := partitionPath(e.partitionsDir(), 1)
	old := readFile(t, path)

	broken.Store(true)
	if err := e.compactFile(1, unthrottled); !errors.Is(err, syscall.EIO) || !errors.Is(<-failed, syscall.EIO) {
		t.Errorf("compaction returns %v, want EIO, and the engine must fail with it", err)
	}

	write(101, 200)
	if err := e.flush(1, true); !errors.Is(err, syscall.EIO) {
		t.Errorf("later flush returns %v, want EIO", err)
	}
	if err := e.Close(); err != nil {
		t.Error(err)
	}

	wantEntries(t, o.Dir, "with the new file", 200, 1000)
	if err := os.WriteFile(path, old, 0o600); err != nil {
		t.Fatal(err)
	}
	wantEntries(t, o.Dir, "with the old file", 200, 1000)
}

func TestUnfinishedCompactionIsRemovedAtStart(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f, _ := manyValues(t, o, 10)
	f.close()
	unfinished := compactingPath(f.partitionsDir(), 1)
	if err := os.WriteFile(unfinished, make([]byte, 5000), 0o600); err != nil {
		t.Fatal(err)
	}

	f = open(t, o)
	wantValue(t, f.recovered(1).State, "key-000010", fmt.Sprintf("%01000d", 10), 10)
	if _, err := os.Stat(unfinished); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("stat of the unfinished file: %v, want ErrNotExist", err)
	}
}
