package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// unthrottled lets a compaction run at full speed.
func unthrottled(int64) error { return nil }

// fileSize returns the size of partition 1's file.
func (f *fixture) fileSize() int64 {
	f.t.Helper()
	info, err := os.Stat(partitionPath(f.partitionsDir(), 1))
	if err != nil {
		f.t.Fatal(err)
	}
	return info.Size()
}

// manyValues returns an engine whose partition 1 has n values of 1,000 bytes in its file.
func manyValues(t *testing.T, o Options, n uint64) (*fixture, *Partition) {
	t.Helper()
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, n, 1000)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	return f, p
}

// removes returns entries from sequence next on that delete the keys of puts(1, last), except for
// every tenth.
func removes(next, last uint64) (entries []*entry.Entry) {
	for n := uint64(1); n <= last; n++ {
		if n%10 != 0 {
			entries = append(entries, remove(next, fmt.Sprintf("key-%06d", n)))
			next++
		}
	}
	return entries
}

// TestCompactionFreesSpace deletes most keys and compacts the file. The other keys must stay,
// also after a restart, and the file must still work for flush, scrub and compaction.
func TestCompactionFreesSpace(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	const n = 20_000
	f, p := manyValues(t, o, n)
	f.write(1, p, removes(n+1, n)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}

	before := f.fileSize()
	u, ok, err := p.file.Usage()
	if !ok || err != nil {
		t.Fatal(ok, err)
	}

	if err := f.compactFile(1, unthrottled); err != nil {
		t.Fatal(err)
	}
	after := f.fileSize()
	if after > before/5 || after > u.CompactedSize*5/4+2*partitionfile.GrowStep {
		t.Errorf("file has %d bytes after the compaction and %d before; estimate was %d", after, before, u.CompactedSize)
	}

	next := uint64(n + n*9/10 + 1)
	check := func(p *Partition) {
		t.Helper()
		for n := uint64(1); n <= 200; n++ {
			key := fmt.Sprintf("key-%06d", n)
			if n%10 == 0 {
				wantValue(t, p, key, fmt.Sprintf("%01000d", n), n)
			} else {
				wantAbsent(t, p, key)
			}
		}
	}
	check(p)

	f.write(1, p, put(next, "later", "x"))
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	if !f.scrubber().scrubPartition(1) || p.file.IsCorrupt() {
		t.Error("the scrub of the compacted file finds corruption, or did not end")
	}
	if err := f.compactFile(1, unthrottled); err != nil {
		t.Fatal(err)
	}

	f.close()
	g := open(t, o)
	r := g.recovered(1)
	r.State.Apply(r.Log)
	check(r.State)
	wantValue(t, r.State, "later", "x", next)
}

// TestFlushesDuringCompactionAreKept flushes changes to every bucket during compactions. The new
// file must have them all, and reads must always succeed.
func TestFlushesDuringCompactionAreKept(t *testing.T) {
	t.Parallel()
	for seed := range fullOrShort[uint64](2, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			b := newBusyPartition(t, smallOptions(t.TempDir()), seed)
			b.write(1, b.state, b.stableEntries(2000)...)
			if err := b.flush(1, false); err != nil {
				t.Fatal(err)
			}

			var end atomic.Bool
			var reading sync.WaitGroup
			defer reading.Wait()
			defer end.Store(true)
			reading.Go(func() {
				for i := 0; !end.Load(); i = (i + 1) % 600 {
					key := fmt.Sprintf("%c-%04d", "ak"[i%2], i)
					if _, found, err := b.state.Lookup([]byte(key)); !found || err != nil {
						t.Errorf("look up %s: found %t, %v; want true", key, found, err)
						return
					}
				}
			})

			for range 3 {
				batches := 0
				err := b.compactFile(1, func(int64) error {
					batches++
					b.flushSome()
					return nil
				})
				if err != nil || batches < 8 {
					t.Fatalf("compaction with %d batches: %v; want at least 8 and no error", batches, err)
				}
				b.scrubber().scrubPartition(1) // the scrub verifies the sums of all buckets
				if n := b.corruptionReports.Load(); n > 0 {
					t.Fatalf("corruption reported %d times, want 0", n)
				}
			}
		})
	}
}

// TestSnapshotSurvivesCompaction begins one snapshot before a compaction and one during it. Both
// must be complete.
func TestSnapshotSurvivesCompaction(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	const n = 2000
	f, p := manyValues(t, o, n)
	old := p.file

	read := func(s *Snapshot, err error) {
		t.Helper()
		var all [][]byte
		for err == nil {
			var chunk []byte
			if chunk, err = s.Next(); err == nil {
				all = append(all, chunk)
			}
		}
		if !errors.Is(err, io.EOF) {
			t.Fatalf("snapshot ends with %v, want EOF", err)
		}
		if keys := receive(t, open(t, smallOptions(t.TempDir())).Engine, 1, s, all).file.Meta().Stats.Keys; keys != n {
			t.Errorf("snapshot has %d values, want %d", keys, n)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}

	before, err := f.Snapshot(1)
	if err != nil {
		t.Fatal(err)
	}
	var during *Snapshot
	err = f.compactFile(1, func(int64) error {
		if during == nil {
			during, err = f.Snapshot(1)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if p.file == old {
		t.Fatal("the compaction did not replace the file")
	}

	read(before, nil)
	read(during, nil)
	waittest.Eventually(t, "the old file is closed", func() bool {
		_, err := old.Size()
		return partitionfile.IsClosed(err)
	})
	read(f.Snapshot(1))
}

// TestReplicaReplacedDuringCompaction drops or recreates a replica while its file is compacted.
// The compaction must not undo that.
func TestReplicaReplacedDuringCompaction(t *testing.T) {
	t.Parallel()
	for what, replace := range map[string]func(f *fixture) error{
		"dropped": func(f *fixture) error { return f.Drop(1) },
		"created": func(f *fixture) error { f.CreatePartition(1, lineage+1); return f.flush(1, true) },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			o := smallOptions(t.TempDir())
			f, _ := manyValues(t, o, 1000)

			done := false
			err := f.compactFile(1, func(int64) error {
				if done {
					return nil
				}
				done = true
				return replace(f)
			})
			if !errors.Is(err, errReplaced) && !partitionfile.IsClosed(err) {
				t.Errorf("compaction returns %v, want errReplaced or a closed file", err)
			}

			f.close()
			g := open(t, o)
			r, found := g.find(1)
			if want := what == "created"; found != want {
				t.Errorf("after a restart: replica recovered: %t, want %t", found, want)
			}
			if found && r.Applied.Sequence != 0 {
				t.Errorf("after a restart: recovered a file up to %d, want 0", r.Applied.Sequence)
			}
			if found && r.Lineage != lineage+1 {
				t.Errorf("after a restart: recovered lineage %d, want %d", r.Lineage, lineage+1)
			}
			if lost := g.LostReplicas(); len(lost) > 0 {
				t.Errorf("after a restart: lost replicas %v, want none", lost)
			}
		})
	}
}

// TestReadRetriesAfterCompaction reads from a file that a compaction has replaced and closed. The
// read must be retried with the new file.
func TestReadRetriesAfterCompaction(t *testing.T) {
	t.Parallel()
	f, p := manyValues(t, smallOptions(t.TempDir()), 100)
	old := p.currentFile()
	if err := f.compactFile(1, unthrottled); err != nil {
		t.Fatal(err)
	}

	var err error
	waittest.Eventually(t, "the old file is closed", func() bool {
		_, _, _, _, err = old.Get(ForRequest, []byte("key-000001"), 0)
		return err != nil
	})
	if !p.wasCompacted(old, err) {
		t.Errorf("a read of the old file that fails with %q is not retried", err)
	}
	if p.wasCompacted(p.currentFile(), err) {
		t.Error("a failed read of the current file is retried forever")
	}
}

// TestLookupsSucceedDuringCompactions looks up a value and an idempotency result repeatedly
// while the file is compacted. A lookup that met the old file must be retried with the new one.
func TestLookupsSucceedDuringCompactions(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	e := put(1, "key", "value")
	id := entry.IdempotencyID{1}
	e.Idempotency = &entry.Idempotency{ID: id}
	f.write(1, p, e)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}

	compacted := make(chan struct{})
	var lookups sync.WaitGroup
	for range 4 {
		lookups.Go(func() {
			for {
				select {
				case <-compacted:
					return
				default:
				}
				if _, found, err := p.IdempotencyResult(id); !found || err != nil {
					t.Errorf("idempotency result: found %t, %v", found, err)
					return
				}
				if _, found, err := p.Lookup([]byte("key")); !found || err != nil {
					t.Errorf("value: found %t, %v", found, err)
					return
				}
			}
		})
	}

	for range 30 {
		if err := f.compactFile(1, unthrottled); err != nil {
			t.Error(err)
		}
	}
	close(compacted)
	lookups.Wait()
}

// TestDataStats checks the counts of keys and bytes after flushes, a compaction and a restart.
func TestDataStats(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	p := f.CreatePartition(1, lineage)

	want := func(f *fixture, when string, keys, bytes int64) {
		t.Helper()
		if got := f.dataStats(); got != (partitionfile.DataStats{Keys: keys, Bytes: bytes}) {
			t.Errorf("%s: got %+v, want %d keys and %d bytes", when, got, keys, bytes)
		}
	}
	flush := func() {
		t.Helper()
		if err := f.flush(1, true); err != nil {
			t.Fatal(err)
		}
	}

	want(f, "before the first flush", 0, 0)
	expiring := put(3, "ccc", "three")
	expiring.Expires = 1 << 40
	f.write(1, p, put(1, "a", "one"), put(2, "bb", "two"), expiring, put(4, "dddd", ""))
	flush()
	want(f, "after puts", 4, 1+3+2+3+3+5+4)

	f.write(1, p, put(5, "a", "longer"), remove(6, "bb"), put(7, "ccc", "x"), remove(8, "never"))
	flush()
	want(f, "after replacing and deleting", 3, 1+6+3+1+4)

	if err := f.compactFile(1, unthrottled); err != nil {
		t.Fatal(err)
	}
	want(f, "after a compaction", 3, 15)

	f.write(1, p, remove(9, "dddd"))
	flush()
	want(f, "after another delete", 2, 11)

	f.close()
	want(open(t, o), "after a restart", 2, 11)
}
