package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
)

// crashWorkload appends batches of 1 to 3 entries until the WAL has several segments. acked is
// the last acknowledged sequence.
func crashWorkload(e *Engine, batches int, acked *atomic.Uint64) {
	e.CreatePartition(1, lineage)
	next := uint64(1)
	for n := range batches {
		batch := crashBatch(n, next)
		last := batch[len(batch)-1].Sequence
		done := make(chan struct{})
		e.Append(records(1, batch...), func() { close(done) })
		select {
		case <-done:
		case <-e.writer.exited:
			return // the WAL has failed
		}
		acked.Store(last)
		next = last + 1
	}
}

// crashBatch returns the n-th batch of crashWorkload, which begins at the sequence first.
func crashBatch(n int, first uint64) []*entry.Entry {
	return puts(first, first+uint64(n%3), 300+n%5*400)
}

// wantRecovered opens a directory that a crash has left. It must have all acknowledged entries
// and only appended ones, and must accept new appends.
func wantRecovered(t *testing.T, dir, what string, acked uint64) {
	t.Helper()
	o := smallOptions(dir)
	o.ScrubRate = -1
	o.OnFailure = func(err error) { t.Errorf("%s: %v", what, err) }
	e, err := Open(o)
	if err != nil {
		t.Errorf("%s: open with %d acknowledged entries: %v", what, acked, err)
		return
	}
	defer e.Close()

	var log []*entry.Entry
	if r := e.TakeRecovered(); len(r) == 1 {
		log = r[0].Log
	}
	if uint64(len(log)) < acked {
		t.Errorf("%s: recovered %d entries, want at least %d, which were acknowledged", what, len(log), acked)
		return
	}

	var appended []*entry.Entry
	for n := 0; len(appended) < len(log); n++ {
		appended = append(appended, crashBatch(n, uint64(len(appended)+1))...)
	}
	for i, got := range log {
		want := appended[i]
		if got.Position != want.Position {
			t.Errorf("%s: entry %d is at %v, want %v", what, i+1, got.Position, want.Position)
			return
		}
		if string(got.Key) != string(want.Key) || string(got.Value) != string(want.Value) {
			t.Errorf("%s: entry %d sets %q to %q, want %q to %q", what, i+1, got.Key, got.Value, want.Key, want.Value)
			return
		}
	}

	if len(log) == 0 {
		return
	}
	done := make(chan struct{})
	e.Append(records(1, puts(uint64(len(log)+1), uint64(len(log)+1), 10)...), func() { close(done) })
	select {
	case <-done:
	case <-time.After(hangLimit):
		t.Errorf("%s: append not synced after %v", what, hangLimit)
	}
}

// TestCrashAtEveryWALOperation crashes before each operation on the WAL's files. Each time it
// tries several sets of unsynced sectors that the disk may have written.
func TestCrashAtEveryWALOperation(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]struct{ batches, every int }{"a short WAL": {24, fullOrShort(1, 7)}, "a long WAL": {300, fullOrShort(31, 211)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			crashEveryNth(t, run.batches, run.every)
		})
	}
}

// crashEveryNth crashes before every n-th operation.
func crashEveryNth(t *testing.T, batches, n int) {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	files := faultfiles.New()
	dir := t.TempDir()
	var acked atomic.Uint64
	operations := 0
	images := 0
	files.At = func(operation string) error {
		operations++
		if operations%n != 0 {
			return nil
		}
		for _, unsynced := range []struct {
			name string
			keep func() bool
		}{
			{"all sectors", func() bool { return true }},
			{"no sectors", func() bool { return false }},
			{"half the sectors", func() bool { return random.IntN(2) == 0 }},
			{"most sectors", func() bool { return random.IntN(8) != 0 }},
			{"few sectors", func() bool { return random.IntN(8) == 0 }},
			{"the first sectors", prefixOf(random)},
		} {
			crashed := crashImage(t, dir)
			if err := files.Forget(crashed, dir, unsynced.keep); err != nil {
				t.Error(err)
			}
			images++
			wantRecovered(t, crashed,
				fmt.Sprintf("crash before operation %d (%s), %s of unsynced writes on disk", operations, operation, unsynced.name),
				acked.Load())
			if err := os.RemoveAll(crashed); err != nil {
				t.Error(err)
			}
		}
		return nil
	}

	o := smallOptions(dir)
	o.ScrubRate = -1
	o.WALFiles = files
	o.OnFailure = func(err error) { t.Error(err) }
	e, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}

	crashWorkload(e, batches, &acked)
	if n := len(segmentPaths(t, dir)); n < 3 {
		t.Errorf("%d WAL segments, want at least 3", n)
	}
	if err := e.Close(); err != nil {
		t.Error(err)
	}
	t.Logf("%d crashes in %d operations", images, operations)
}

// prefixOf returns a function that is true for the first few calls only.
func prefixOf(random *rand.Rand) func() bool {
	left := random.IntN(8)
	return func() bool {
		left--
		return left >= 0
	}
}

// TestFailureAtEveryWALOperation lets all operations on the WAL from the n-th on fail, for each
// n. On a full disk the WAL must wait for free space and continue. After a failed sync or an I/O
// error the engine must fail and acknowledge nothing more. No acknowledged entry may be lost.
func TestFailureAtEveryWALOperation(t *testing.T) {
	t.Parallel()
	for _, fault := range []error{syscall.ENOSPC, syscall.EIO} {
		t.Run(fault.Error(), func(t *testing.T) {
			t.Parallel()
			for failing := 1; ; failing++ {
				if !failFrom(t, failing, fault) {
					t.Logf("%d operations", failing-1)
					break
				}
			}
		})
	}
}

// failFrom lets the operations from number failing on fail. On a full disk they succeed again
// once the WAL waits for space. It returns false if there are fewer operations.
func failFrom(t *testing.T, failing int, fault error) bool {
	t.Helper()
	files := faultfiles.New()
	var operations atomic.Int64
	var failedAny, failedSync, spaceFreed atomic.Bool
	files.At = func(operation string) error {
		if operations.Add(1) < int64(failing) || spaceFreed.Load() {
			return nil
		}
		failedAny.Store(true)
		if operation == "sync" {
			failedSync.Store(true)
		}
		return &os.PathError{Op: operation, Path: "the WAL", Err: fault}
	}

	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	o.WALFiles = files
	o.Logger = slog.New(slog.DiscardHandler)
	var failed atomic.Pointer[error]
	o.OnFailure = func(err error) { failed.Store(&err) }
	e, err := Open(o)
	if err != nil {
		if !errors.Is(err, fault) {
			t.Errorf("operation %d: open: %v", failing, err)
		}
		return failedAny.Load()
	}

	// Space becomes free as soon as the WAL waits for it.
	onBlocked := e.writer.onBlocked
	var waited atomic.Bool
	e.writer.mu.Lock()
	e.writer.onBlocked = func(wait time.Duration, err error) {
		onBlocked(wait, err)
		if !errors.Is(err, fault) || !e.DiskFull() {
			t.Errorf("operation %d: the WAL waits because of %v, DiskFull %t; want %v and true", failing, err, e.DiskFull(), fault)
		}
		waited.Store(true)
		spaceFreed.Store(true)
	}
	e.writer.mu.Unlock()

	var acked atomic.Uint64
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		crashWorkload(e, 16, &acked)
	}()
	select {
	case <-ended:
	case <-time.After(hangLimit):
		t.Fatalf("operation %d: after %v the appends are neither acknowledged nor failed", failing, hangLimit)
	}

	failure := failed.Load()
	switch {
	case failure == nil && acked.Load() < 31, waited.Load() && !failedSync.Load() && failure != nil:
		t.Errorf("operation %d: %d entries acknowledged, engine failed: %t", failing, acked.Load(), failure != nil)
	case failedSync.Load() && failure == nil:
		t.Errorf("operation %d: the engine continues after a failed sync", failing)
	case failure != nil && !errors.Is(*failure, fault):
		t.Errorf("operation %d: engine failed with %v, want %v", failing, *failure, fault)
	}

	_ = e.Close() // after a failure it may return the error again
	wantRecovered(t, e.options.Dir, fmt.Sprintf("operation %d fails with %v", failing, fault), acked.Load())
	return failedAny.Load()
}

// After a failed sync, the system may have the last writes only in its cache, and treat them as synced. So recovery
// writes them again.
func TestLastWritesAreWrittenAgain(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	f := open(t, o)
	f.write(1, f.CreatePartition(1, lineage), put(1, "a", "x"))
	if err := f.flush(1, true); err != nil || !f.writer.barrier() {
		t.Fatal("not flushed:", err)
	}

	image := crashImage(t, o.Dir)
	files := segmentPaths(t, image)
	if len(files) != 1 {
		t.Fatalf("got WAL segments %q, want one", files)
	}
	// Without its last record, the WAL does not say that the flush was synced.
	batches := batchOffsets(t, files[0])
	last := batches[len(batches)-1]
	editFile(t, files[0], zeroRange(last[0], last[1]))

	// Old modification times reveal which files the recovery writes.
	files = append(files, partitionPath(filepath.Join(image, "partitions"), 1))
	long := time.Now().Add(-time.Hour)
	for _, path := range files {
		if err := os.Chtimes(path, long, long); err != nil {
			t.Fatal(err)
		}
	}

	o.Dir = image
	recovered := open(t, o)
	wantValue(t, recovered.recovered(1).State, "a", "x", 1)
	for _, path := range files {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if time.Since(info.ModTime()) > time.Minute {
			t.Errorf("%s: last written at %v, want now", path, info.ModTime())
		}
	}
}
