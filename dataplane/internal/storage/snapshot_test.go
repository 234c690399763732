package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// chunks reads a whole snapshot.
func chunks(t *testing.T, e *Engine, id partition.ID) (*Snapshot, [][]byte) {
	t.Helper()
	s, err := e.Snapshot(id)
	if err != nil {
		t.Fatal(err)
	}

	var out [][]byte
	for {
		c, err := s.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, c)
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return s, out
}

// receive installs a snapshot.
func receive(t *testing.T, e *Engine, id partition.ID, s *Snapshot, chunks [][]byte) *Partition {
	t.Helper()
	r, err := e.Receive(id, s.Lineage, s.Applied)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range chunks {
		if err := r.Write(c); err != nil {
			t.Fatal(err)
		}
	}
	p, err := r.Commit()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSnapshotRoundTrip(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	source := from.CreatePartition(9, lineage)
	entries := append(puts(1, 200, 5000), remove(201, "key-000007"))
	from.write(9, source, entries...)

	old := to.CreatePartition(9, lineage)
	to.sync(entry.Record{Partition: 9, Lineage: lineage, Adopted: 2, Configuration: exampleConfiguration(9, 2)})
	to.write(9, old, put(1, "stale", "x"))
	if err := to.flush(9, false); err != nil {
		t.Fatal(err)
	}
	to.sync(records(9, put(2, "stale too", "x"))...)

	s, all := chunks(t, from.Engine, 9)
	if s.Applied.Sequence != 201 {
		t.Fatalf("snapshot has entries up to %d, want 201", s.Applied.Sequence)
	}
	if s.Lineage != lineage {
		t.Fatalf("snapshot has lineage %d, want %d", s.Lineage, lineage)
	}
	if s.EstimatedBytes < 1_000_000 {
		t.Fatalf("snapshot is estimated at %d bytes, want at least 1,000,000", s.EstimatedBytes)
	}

	if len(all) < 4 {
		t.Fatalf("snapshot has %d chunks, want at least 4", len(all))
	}
	for _, c := range all {
		const targetChunkSize = 64 << 10
		if len(c) > targetChunkSize+10_000 {
			t.Errorf("chunk has %d bytes, want about %d", len(c), targetChunkSize)
		}
	}

	check := func(p *Partition) {
		t.Helper()
		for _, e := range entries[:200] {
			if e.Sequence != 7 {
				wantValue(t, p, string(e.Key), string(e.Value), e.Sequence)
			}
		}
		wantAbsent(t, p, "key-000007")
		wantAbsent(t, p, "stale")
		if result, applied, _ := p.Request(entries[200].Request); !applied || result != (entry.Result{Sequence: 201, Existed: true}) {
			t.Errorf("result of the last request: %v, applied %v", result, applied)
		}
		at, hash := p.Applied()
		wantAt, wantHash := source.Applied()
		if at != wantAt || hash != wantHash {
			t.Errorf("applied %v %x, want %v %x", at, hash, wantAt, wantHash)
		}
	}

	p := receive(t, to.Engine, 9, s, all)
	check(p)

	to.write(9, p, put(202, "after", "y"))
	to.close()
	again := open(t, smallOptions(to.dir))
	r := again.recovered(9)
	if r.Applied.Sequence != 201 {
		t.Errorf("recovered a file up to %d, want 201", r.Applied.Sequence)
	}
	if len(r.Log) != 1 {
		t.Errorf("recovered %d log entries, want 1", len(r.Log))
	}
	if r.AdoptedEpoch != 2 {
		t.Errorf("recovered epoch %d, want 2", r.AdoptedEpoch)
	}
	if want := exampleConfiguration(9, 2); !reflect.DeepEqual(r.Configuration, want) {
		t.Errorf("recovered configuration %+v, want %+v", r.Configuration, want)
	}

	check(r.State)
	names, err := os.ReadDir(again.partitionsDir())
	if err != nil || len(names) != 1 {
		t.Errorf("files in partitions/: %v, %v; want 1", names, err)
	}
}

func TestEmptySnapshot(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	from.CreatePartition(1, lineage)
	s, all := chunks(t, from.Engine, 1)
	p := receive(t, to.Engine, 1, s, all)
	wantAbsent(t, p, "x")
	if _, err := from.Snapshot(2); !errors.Is(err, ErrNoReplica) {
		t.Errorf("snapshot without a replica: %v, want ErrNoReplica", err)
	}
}

// TestSnapshotIsConsistentDuringWrites overwrites and flushes keys while a snapshot is read. The
// snapshot must have the old values.
func TestSnapshotIsConsistentDuringWrites(t *testing.T) {
	t.Parallel()
	from := open(t, smallOptions(t.TempDir()))
	to := open(t, smallOptions(t.TempDir()))
	source := from.CreatePartition(1, lineage)
	from.write(1, source, puts(1, 300, 3000)...)
	s, err := from.Snapshot(1)
	if err != nil {
		t.Fatal(err)
	}

	var all [][]byte
	for n := uint64(301); ; n++ {
		c, err := s.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
		from.write(1, source, put(n, fmt.Sprintf("key-%06d", n-300), "changed"))
		if err := from.flush(1, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	p := receive(t, to.Engine, 1, s, all)
	for _, e := range puts(1, 300, 3000) {
		wantValue(t, p, string(e.Key), string(e.Value), e.Sequence)
	}
}

// TestSnapshotFailsOnMissingKey makes a snapshot of a file that lacks a key, as with a corrupt
// page. A complete-looking copy would spread the corruption.
func TestSnapshotFailsOnMissingKey(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	var reported error
	o.OnCorruption = func(_ partition.ID, err error) { reported = err }
	o.ScrubRate = -1 // the scrub would report it too
	from := open(t, o)
	p := from.CreatePartition(1, lineage)
	from.write(1, p, puts(1, 100, 3000)...)
	if err := from.flush(1, true); err != nil {
		t.Fatal(err)
	}

	if err := boltOf(p.file).Update(func(tx *bbolt.Tx) error {
		c := tx.Bucket(dataBucket).Cursor()
		c.First()
		return c.Delete()
	}); err != nil {
		t.Fatal(err)
	}

	s, err := from.Snapshot(1)
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = s.Next()
	}
	if !errors.Is(err, ErrCorrupt) || !errors.Is(reported, ErrCorrupt) {
		t.Errorf("snapshot ends with %v, reported %v; want ErrCorrupt for both", err, reported)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// TestDropDuringSnapshot drops a replica while a snapshot of it is open. The drop must end the
// snapshot and not wait for its reader.
func TestDropDuringSnapshot(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.write(1, f.CreatePartition(1, lineage), puts(1, 200, 3000)...)

	s, err := f.Snapshot(1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Next(); err != nil {
		t.Fatal(err)
	}

	if err := f.Drop(1); err != nil {
		t.Fatal(err)
	}
	waittest.Eventually(t, "the snapshot ends", func() bool {
		_, err := s.Next()
		return errors.Is(err, ErrClosed)
	})
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}
