package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestReceiverRemovesOldFile receives a snapshot while the file of an earlier one has its name.
func TestReceiverRemovesOldFile(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	from.write(1, from.CreatePartition(1, lineage), puts(1, 20, 100)...)
	s, all := chunks(t, from.Engine, 1)

	to := open(t, smallOptions(t.TempDir()))
	old, err := os.ReadFile(partitionPath(filepath.Join(from.dir, "partitions"), 1))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(receivingPath(to.partitionsDir(), 1, 1), old, 0o600); err != nil {
		t.Fatal(err)
	}

	p := receive(t, to.Engine, 1, s, all)
	for _, e := range puts(1, 20, 100) {
		wantValue(t, p, string(e.Key), string(e.Value), e.Sequence)
	}
}

func TestInvalidSnapshotIsRejected(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	source := from.CreatePartition(1, lineage)
	from.write(1, source, puts(1, 200, 3000)...)
	s, all := chunks(t, from.Engine, 1)
	p := to.CreatePartition(1, lineage)
	to.write(1, p, put(1, "stays", "x"))

	flipped := append([]byte(nil), all[1]...)
	flipped[1000] ^= 1
	for what, sent := range map[string][][]byte{
		"no chunks":            {},
		"last chunk missing":   all[:len(all)-1],
		"first chunk missing":  all[1:],
		"second chunk missing": append([][]byte{all[0]}, all[2:]...),
		"first chunk twice":    append([][]byte{all[0], all[0]}, all[1:]...),
		"last chunk twice":     append(append([][]byte{}, all...), all[len(all)-1]),
		"bit flipped":          append([][]byte{all[0], flipped}, all[2:]...),
		"truncated chunk":      append([][]byte{all[0], all[1][:100]}, all[2:]...),
		"empty chunk":          append([][]byte{{}}, all...),
		"wrong lineage":        all,
	} {
		l := s.Lineage
		if what == "wrong lineage" {
			l++
		}

		r, err := to.Receive(1, l, s.Applied)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range sent {
			err = errors.Join(err, r.Write(c))
		}
		if _, commit := r.Commit(); !errors.Is(errors.Join(err, commit), ErrCorrupt) || commit == nil {
			t.Errorf("%s: Write returns %v and Commit %v, want ErrCorrupt", what, err, commit)
		}
	}

	// The old replica has stayed in use.
	wantValue(t, p, "stays", "x", 1)
	to.write(1, p, put(2, "later", "y"))
	to.close()
	to = open(t, smallOptions(to.dir))
	if r := to.recovered(1); len(r.Log) != 2 {
		t.Errorf("recovered %+v, want the old replica with 2 log entries", r)
	}
}

func TestLaterReplicaSupersedesReceiver(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	from.write(1, from.CreatePartition(1, lineage), puts(1, 10, 10)...)
	s, all := chunks(t, from.Engine, 1)

	r, err := to.Receive(1, s.Lineage, s.Applied)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		if err := r.Write(c); err != nil {
			t.Fatal(err)
		}
	}

	p := to.CreatePartition(1, lineage)
	to.write(1, p, put(1, "newer", "x"))
	if _, err := r.Commit(); err == nil {
		t.Error("a snapshot replaced a newer replica")
	}
	wantValue(t, p, "newer", "x", 1)

	aborted, err := to.Receive(1, s.Lineage, s.Applied)
	if err != nil {
		t.Fatal(err)
	}
	aborted.Abort()
	names, err := os.ReadDir(to.partitionsDir())
	if err != nil || len(names) > 0 {
		t.Errorf("files in partitions/: %v, %v; want none", names, err)
	}
}

// TestCrashDuringInstall crashes before or after the installed record, with the received file not
// renamed yet.
func TestCrashDuringInstall(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	source := from.CreatePartition(1, lineage)
	from.write(1, source, puts(1, 50, 100)...)
	s, all := chunks(t, from.Engine, 1)

	old := to.CreatePartition(1, lineage)
	to.write(1, old, puts(1, 5, 10)...)
	if err := to.flush(1, false); err != nil {
		t.Fatal(err)
	}

	// The images are put together from the directory before and after a whole installation.
	before := crashImage(t, to.dir)
	receive(t, to.Engine, 1, s, all)
	after := crashImage(t, to.dir)
	name := partitionPath("", 1)
	received := filepath.Base(receivingPath("", 1, 2))
	moveFile(t, filepath.Join(after, "partitions", name), filepath.Join(after, "partitions", received))
	withoutOld := crashImage(t, after)
	copyFile(t, filepath.Join(before, "partitions", name), filepath.Join(after, "partitions", name))
	copyFile(t, filepath.Join(after, "partitions", received), filepath.Join(before, "partitions", received))

	for what, c := range map[string]struct {
		dir     string
		applied uint64
	}{
		"after the record, old file present": {after, 50},
		"after the record, old file missing": {withoutOld, 50},
		"before the record":                  {before, 5},
	} {
		f := open(t, smallOptions(c.dir))
		if r := f.recovered(1); r.Applied.Sequence != c.applied {
			t.Errorf("%s: recovered entries up to %v, want %d", what, r.Applied, c.applied)
		}
		names, err := os.ReadDir(f.partitionsDir())
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if len(names) != 1 || !strings.HasSuffix(names[0].Name(), ".db") {
			t.Errorf("%s: files in partitions/: %v, want one .db file", what, names)
		}
		f.close()
	}

	lost := crashImage(t, after)
	removeFile(t, "", filepath.Join(lost, "partitions", name))
	f := open(t, smallOptions(lost))
	if len(f.LostReplicas()) != 1 {
		t.Errorf("without any file: lost replicas %v, want 1", f.LostReplicas())
	}
}

// TestFailureAfterInstalledRecord lets an installation fail when the WAL has its record. The next start must
// finish the installation.
func TestFailureAfterInstalledRecord(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	from.write(1, from.CreatePartition(1, lineage), puts(1, 50, 100)...)
	s, all := chunks(t, from.Engine, 1)

	for _, failing := range []string{"rename", "sync"} {
		t.Run(failing, func(t *testing.T) {
			t.Parallel()
			var failsSync atomic.Bool
			o := smallOptions(t.TempDir())
			files := faultfiles.New()
			files.At = func(operation string) error {
				if operation == "sync" && failsSync.Load() {
					return syscall.EIO
				}
				return nil
			}
			o.WALFiles = files
			o.OnFailure = func(error) {}

			e, err := Open(o)
			if err != nil {
				t.Fatal(err)
			}
			defer e.Close()

			r, err := e.Receive(1, s.Lineage, s.Applied)
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range all {
				err = errors.Join(err, r.Write(c))
			}

			obstacle := partitionPath(e.partitionsDir(), 1) // a file cannot replace a directory
			if err := errors.Join(err, os.Mkdir(obstacle, 0o700)); err != nil {
				t.Fatal(err)
			}
			failsSync.Store(failing == "sync")
			if _, err := r.Commit(); err == nil {
				t.Fatal("Commit has succeeded")
			}

			r.Abort()
			_ = e.Close() // after a failure Close may return the error again
			removeAll(t, obstacle)
			if got := open(t, smallOptions(o.Dir)).recovered(1).Applied; got != s.Applied {
				t.Errorf("recovered entries up to %v, want %v", got, s.Applied)
			}
		})
	}
}

func moveFile(t *testing.T, from, to string) {
	t.Helper()
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

// TestUnfinishedSnapshotIsDiscarded crashes while a snapshot is received, and loses the old
// replica. The next snapshot, which may have the same generation, must begin with an empty file.
func TestUnfinishedSnapshotIsDiscarded(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	source := from.CreatePartition(9, lineage)
	from.write(9, source, puts(1, 400, 5000)...)
	s, all := chunks(t, from.Engine, 9)

	old := to.CreatePartition(9, lineage)
	to.write(9, old, put(1, "stale", "x"))
	if err := to.flush(9, false); err != nil {
		t.Fatal(err)
	}
	to.sync(records(9, put(2, "more", "x"))...) // the sync makes the flushed record durable

	for _, whole := range []bool{false, true} { // the first is aborted, and its generation is in no WAL
		r, err := to.Receive(9, s.Lineage, s.Applied)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Abort()
		for _, c := range all[:len(all)-1] {
			if err := r.Write(c); err != nil && whole {
				t.Fatal(err)
			}
		}
		if !whole {
			r.Abort()
		}
	}

	// The crash leaves the second received file behind, and the old replica's file is corrupt.
	dir := crashImage(t, to.dir)
	corrupt := partitionPath(filepath.Join(dir, "partitions"), 9)
	if err := os.WriteFile(corrupt, make([]byte, 16384), 0o644); err != nil {
		t.Fatal(err)
	}

	again := open(t, smallOptions(dir))
	if len(again.LostReplicas()) != 1 {
		t.Fatalf("lost replicas %v, want 1", again.LostReplicas())
	}
	left, err := filepath.Glob(filepath.Join(dir, "partitions", "*"))
	if err != nil || !slices.Equal(left, []string{corrupt}) {
		t.Errorf("files in partitions/: %v, %v; want only the corrupt one", left, err)
	}

	again.CreatePartition(9, lineage)
	// A received file that could not be removed has the name of the next one.
	next := receivingPath(again.partitionsDir(), 9, again.handles[9].generation+1)
	stale, err := filepath.Glob(filepath.Join(to.dir, "partitions", "*.receiving"))
	if err != nil || len(stale) != 1 {
		t.Fatalf("received files: %v, %v; want 1", stale, err)
	}
	copyFile(t, stale[0], next)

	from.write(9, source, remove(401, "key-000007"), remove(402, "key-000300"))
	s, all = chunks(t, from.Engine, 9)
	p := receive(t, again.Engine, 9, s, all)
	wantAbsent(t, p, "key-000007")
	wantAbsent(t, p, "key-000300")
}

// TestLockedReceivedFileIsKept opens a directory whose received file has an installed record, but
// not its final name, and is locked by another process. Open must fail and keep the file, and the
// next start must recover the replica.
func TestLockedReceivedFileIsKept(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	source := from.CreatePartition(1, lineage)
	from.write(1, source, puts(1, 50, 100)...)
	s, all := chunks(t, from.Engine, 1)
	receive(t, to.Engine, 1, s, all)

	dir := crashImage(t, to.dir)
	received := receivingPath(filepath.Join(dir, "partitions"), 1, 1)
	if err := os.Rename(partitionPath(filepath.Join(dir, "partitions"), 1), received); err != nil {
		t.Fatal(err)
	}
	lock := flock.New(received)
	if locked, err := lock.TryLock(); err != nil || !locked {
		t.Fatal(locked, err)
	}

	if e, err := Open(smallOptions(dir)); !errors.Is(err, disk.ErrTransient) {
		t.Errorf("open with a locked file: %v, want disk.ErrTransient", err)
		if err == nil {
			_ = e.Close()
		}
	}

	if err := lock.Unlock(); err != nil {
		t.Fatal(err)
	}
	f := open(t, smallOptions(dir))
	if r, ok := f.find(1); !ok || r.Applied.Sequence != 50 {
		t.Errorf("lost replicas %v, want partition 1 recovered up to 50", f.LostReplicas())
	}
}
