package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// exampleConfiguration returns a configuration for tests of its encoding.
func exampleConfiguration(id partition.ID, epoch partition.Epoch) *partition.Configuration {
	return &partition.Configuration{
		ID: id, Epoch: epoch, Lineage: lineage, Primary: "n1", MinInSync: 2,
		Replicas: []partition.Replica{{Node: "n1", Store: 1 << 60}}, Learners: []partition.Replica{{Node: "n2", Store: 7}, {Node: "n3", Store: 8}},
		Eligible: []partition.Replica{{Node: "n3", Store: 8}},
	}
}

// truncatedWALDir returns a closed data directory with partitions 1 and 2. Their first entries
// are only in their files, because the WAL was truncated.
func truncatedWALDir(t *testing.T) string {
	t.Helper()
	o := smallOptions(t.TempDir())
	// WAL segments of 4 KiB.
	o.WALRetention = 128 << 10
	o.segmentBytes = 4 << 10
	f := open(t, o)

	for _, id := range []partition.ID{1, 2} {
		p := f.CreatePartition(id, lineage)
		f.sync(entry.Record{Partition: id, Lineage: lineage, Adopted: 3, Configuration: exampleConfiguration(id, 3)})
		for n := uint64(1); n <= 100; n += 10 {
			f.write(id, p, puts(n, n+9, 300)...)
			if err := f.flush(id, false); err != nil {
				t.Fatal(err)
			}
		}
	}

	waittest.Eventually(t, "the WAL is truncated", func() bool {
		return f.wal.FirstIndex() > 10
	})
	f.sync(records(2, puts(101, 105, 10)...)...)
	f.close()
	return o.Dir
}

func TestRecoveryFromTruncatedWAL(t *testing.T) {
	t.Parallel()
	dir := truncatedWALDir(t)
	f := open(t, smallOptions(dir))
	for id, pending := range map[partition.ID]int{1: 0, 2: 5} {
		r := f.recovered(id)
		if r.Applied.Sequence != 100 {
			t.Errorf("%s: recovered a file up to %d, want 100", id, r.Applied.Sequence)
		}
		if len(r.Log) != pending {
			t.Errorf("%s: recovered %d log entries, want %d", id, len(r.Log), pending)
		}
		if r.Lineage != lineage {
			t.Errorf("%s: recovered lineage %d, want %d", id, r.Lineage, lineage)
		}
		if r.AdoptedEpoch != 3 {
			t.Errorf("%s: recovered epoch %d, want 3", id, r.AdoptedEpoch)
		}
		if want := exampleConfiguration(id, 3); !reflect.DeepEqual(r.Configuration, want) {
			t.Errorf("%s: recovered configuration %+v, want %+v", id, r.Configuration, want)
		}
		for _, e := range puts(1, 100, 300) {
			wantValue(t, r.State, string(e.Key), string(e.Value), e.Sequence)
		}
	}
}

// TestCorruptFileMakesReplicaLost corrupts or replaces a partition's file. The replica must be
// lost until the partition is created again. The other partition must not be affected.
func TestCorruptFileMakesReplicaLost(t *testing.T) {
	t.Parallel()
	origin := truncatedWALDir(t)
	for what, inject := range map[string]func(t *testing.T, path string){
		"missing":        func(t *testing.T, path string) { removeFile(t, "", path) },
		"empty":          func(t *testing.T, path string) { truncateTo(0)(t, "", path) },
		"truncated":      func(t *testing.T, path string) { truncateTo(int64(5*pageSize-480))(t, "", path) },
		"zeroed":         func(t *testing.T, path string) { editFile(t, path, zeroRange(0, 4*pageSize)) },
		"of partition 2": func(t *testing.T, path string) { overwriteWith(t, path, partitionPath(filepath.Dir(path), 2)) },
		"meta corrupt":   func(t *testing.T, path string) { editMeta(t, path, func(m []byte) []byte { m[3] ^= 1; return m }) },
		"meta missing":   func(t *testing.T, path string) { editMeta(t, path, func([]byte) []byte { return nil }) },
		"another store":  func(t *testing.T, path string) { changeMeta(t, path, func(m *partitionfile.Meta) { m.Store++ }) },
		"older": func(t *testing.T, path string) {
			changeMeta(t, path, func(m *partitionfile.Meta) { m.Applied.Sequence = 7 })
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			dir := crashImage(t, origin)
			inject(t, partitionPath(filepath.Join(dir, "partitions"), 1))

			for range 2 { // the second start must report it too
				f := open(t, smallOptions(dir))
				if r, ok := f.find(1); ok {
					t.Errorf("recovered %+v, want the replica lost", r)
				}
				lost := f.LostReplicas()
				if len(lost) != 1 || lost[0].Partition != 1 {
					t.Fatalf("lost replicas %+v, want only partition 1", lost)
				}
				if lost[0].Lineage != lineage {
					t.Errorf("the lost replica has lineage %d, want %d", lost[0].Lineage, lineage)
				}
				if !errors.Is(lost[0].Reason, ErrCorrupt) {
					t.Errorf("the replica is lost because of %v, want ErrCorrupt", lost[0].Reason)
				}

				if r := f.recovered(2); r.Applied.Sequence != 100 || len(r.Log) != 5 {
					t.Errorf("partition 2: recovered %+v, want a file up to 100 and 5 log entries", r)
				}
				f.close()
			}

			// Creating the partition again ends the loss.
			f := open(t, smallOptions(dir))
			f.write(1, f.CreatePartition(1, 77))
			if err := f.flush(1, true); err != nil {
				t.Fatal(err)
			}
			f.close()
			f = open(t, smallOptions(dir))
			r := f.recovered(1)
			if r.Lineage != 77 {
				t.Errorf("after creating it again: recovered lineage %d, want 77", r.Lineage)
			}
			if r.Applied.Sequence != 0 {
				t.Errorf("after creating it again: recovered a file up to %d, want 0", r.Applied.Sequence)
			}
			if lost := f.LostReplicas(); len(lost) > 0 {
				t.Errorf("after creating it again: lost replicas %v, want none", lost)
			}
		})
	}
}

func overwriteWith(t *testing.T, path, other string) {
	t.Helper()
	b, err := os.ReadFile(other)
	if err != nil {
		t.Fatal(err)
	}
	editFile(t, path, func([]byte) []byte { return b })
}

func editMeta(t *testing.T, path string, change func([]byte) []byte) {
	t.Helper()
	db, err := bbolt.Open(path, 0o644, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("meta"))
		return b.Put([]byte("meta"), change(append([]byte(nil), b.Get([]byte("meta"))...)))
	})
	if err = errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
}

// changeMeta replaces a file by a valid file with another meta record.
func changeMeta(t *testing.T, path string, change func(*partitionfile.Meta)) {
	t.Helper()
	f, err := partitionfile.Open(path, 0)
	if err != nil {
		t.Fatal(err)
	}
	m := f.Meta()
	change(&m)
	if err := errors.Join(f.Close(), os.Remove(path)); err != nil {
		t.Fatal(err)
	}
	if f, err = partitionfile.Create(path, 0); err != nil {
		t.Fatal(err)
	}
	_, err = f.Write(&partitionfile.Flush{Meta: m, Entries: puts(1, m.Applied.Sequence, 300)}, maxFlushStepBytes)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestCrashBetweenFlushAndWALRecord crashes after a flush has written the partition's first file,
// and before the flushed record is in the WAL.
func TestCrashBetweenFlushAndWALRecord(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 10, 10)...)
	dir := crashImage(t, f.dir)
	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}
	f.close()

	path := partitionPath(filepath.Join(dir, "partitions"), 1)
	b, err := os.ReadFile(partitionPath(f.partitionsDir(), 1))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, b, 0o644); err != nil {
		t.Fatal(err)
	}
	unfinished := crashImage(t, dir)

	g := open(t, smallOptions(dir))
	if r := g.recovered(1); r.Applied.Sequence != 10 || len(r.Log) != 0 {
		t.Errorf("recovered %+v, want a file up to 10 and no log", r)
	}

	// After a crash while the file was created, the WAL still has all entries.
	truncateTo(5000)(t, "", partitionPath(filepath.Join(unfinished, "partitions"), 1))
	g = open(t, smallOptions(unfinished))
	if r := g.recovered(1); r.Applied.Sequence != 0 || len(r.Log) != 10 {
		t.Errorf("with an unfinished file: recovered %+v, want 10 log entries", r)
	}
	if err := g.flush(1, true); err != nil {
		t.Errorf("flush that replaces the unfinished file: %v", err)
	}
}

// TestCorruptValueIsReported corrupts a value and a version in the file. Reads must return
// ErrCorrupt and report it.
func TestCorruptValueIsReported(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1 // the scrub would report them too
	var reported []partition.ID
	o.OnCorruption = func(id partition.ID, _ error) { reported = append(reported, id) }
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, put(1, "good", "value"), put(2, "corrupt value", "value"), put(3, "corrupt version", "value"))
	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}

	err := boltOf(p.file).Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket(dataBucket)
		value := bytes.Clone(b.Get([]byte("corrupt value")))
		version := bytes.Clone(b.Get([]byte("corrupt version")))
		value[len(value)-1] ^= 4
		version[0] ^= 4
		return errors.Join(b.Put([]byte("corrupt value"), value), b.Put([]byte("corrupt version"), version))
	})
	if err != nil {
		t.Fatal(err)
	}

	wantValue(t, p, "good", "value", 1)
	if v, _, ok, err := p.Get([]byte("corrupt value")); !errors.Is(err, ErrCorrupt) || ok {
		t.Errorf("get a corrupt value: %q, found %v, %v; want ErrCorrupt", v, ok, err)
	}
	if v, ok, err := p.Lookup([]byte("corrupt version")); !errors.Is(err, ErrCorrupt) || ok {
		t.Errorf("look up a corrupt version: %v, found %v, %v; want ErrCorrupt", v, ok, err)
	}
	if len(reported) != 2 || reported[0] != 1 {
		t.Errorf("corruption reported for partitions %v, want 1 twice", reported)
	}

	s, err := f.Snapshot(1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Next(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("snapshot with a corrupt value: %v, want ErrCorrupt", err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// TestLockedFileIsNotLost opens a directory with a partition file that cannot be opened for a
// reason outside its content. Open must fail, and the replica must be there once the reason is
// gone.
func TestLockedFileIsNotLost(t *testing.T) {
	t.Parallel()
	origin := smallOptions(t.TempDir())
	f := open(t, origin)
	f.write(1, f.CreatePartition(1, lineage), puts(1, 20, 40)...)
	if err := f.flush(1, true); err != nil {
		t.Fatal(err)
	}
	f.close()

	for what, block := range map[string]func(t *testing.T, path string) (undo func() error){
		"another process has locked it": func(t *testing.T, path string) func() error {
			db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			return db.Close
		},
		"too many levels of symbolic links": func(t *testing.T, path string) func() error {
			if err := errors.Join(os.Rename(path, path+".away"), os.Symlink(path, path)); err != nil {
				t.Fatal(err)
			}
			return func() error { return os.Rename(path+".away", path) }
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			dir := crashImage(t, origin.Dir)
			path := partitionPath(filepath.Join(dir, "partitions"), 1)
			undo := block(t, path)

			if e, err := Open(smallOptions(dir)); err == nil || disk.IsCorrupt(err) {
				t.Errorf("open returns %v, want an error that is not ErrCorrupt", err)
				if err == nil {
					_ = e.Close()
				}
			}

			if err := undo(); err != nil {
				t.Fatal(err)
			}
			if got := open(t, smallOptions(dir)).recovered(1).Applied.Sequence; got != 20 {
				t.Errorf("recovered entries up to %d, want 20", got)
			}
		})
	}
}
