package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// TestFileOutgrowsMemoryMap lets a file outgrow its memory map while a snapshot is open and other
// goroutines read. The flush must be postponed, and must not wait for the snapshot. Every read must
// succeed, and the snapshot must be whole. After the snapshot the file must grow.
func TestFileOutgrowsMemoryMap(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 100, 100)...)
	defer readMeanwhile(t, p, puts(1, 100, 100))()
	next := uint64(101)
	grow := func() error { // by more than a quarter of the first map
		f.write(1, p, puts(next, next+2, 1_000_000)...)
		next += 3
		return f.flush(1, true)
	}

	for range 2 { // the second snapshot reads from a map that bbolt has chosen
		s, err := f.Snapshot(1)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < 4 && err == nil; i++ {
			err = grow()
		}
		if !errors.Is(err, disk.ErrTransient) {
			t.Fatalf("flush beyond the map: %v, want disk.ErrTransient", err)
		}

		wantValue(t, p, fmt.Sprintf("key-%06d", next-1), string(puts(next-1, next-1, 1_000_000)[0].Value), next-1)
		for err = nil; err == nil; {
			_, err = s.Next()
		}
		if !errors.Is(err, io.EOF) {
			t.Errorf("snapshot ends with %v, want io.EOF", err)
		}
		if err := errors.Join(s.Close(), grow()); err != nil {
			t.Fatal(err)
		}
	}

	if err := scrubOnce(p.currentFile(), 1, p.generation); err != nil {
		t.Error(err)
	}

	r := open(t, smallOptions(crashImage(t, o.Dir))).recovered(1)
	if size := f.fileSize(); r.Applied.Sequence != next-1 || mapSizeOf(r.State) < 2*size {
		t.Errorf("after a restart the file has %d entries and a map of %d bytes, want %d and twice %d", r.Applied.Sequence, mapSizeOf(r.State), next-1, size)
	}
}

func mapSizeOf(p *Partition) int64 { return field(p.currentFile(), "mapSize").Int() }

// readMeanwhile reads the keys of entries repeatedly, until stop is called.
func readMeanwhile(t *testing.T, p *Partition, entries []*entry.Entry) (stop func()) {
	var stopped atomic.Bool
	var reader sync.WaitGroup
	reader.Go(func() {
		for i := 0; !stopped.Load(); i++ {
			e := entries[i%len(entries)]
			if value, _, _, err := p.Get(e.Key); err != nil || !bytes.Equal(value, e.Value) {
				t.Errorf("get %s: %q, %v; want %q", e.Key, value, err, e.Value)
				return
			}
		}
	})
	return func() {
		stopped.Store(true)
		reader.Wait()
	}
}

// TestAddressSpaceIsDivided checks the memory maps of new and recovered files. It takes many of
// the process's addresses for a moment, so it does not run in parallel.
func TestAddressSpaceIsDivided(t *testing.T) {
	for _, c := range []struct {
		what         string
		addressSpace int64
		partitions   int
		min, max     int64
	}{
		{"equal shares", 1 << 30, 16, 64 << 20, 64 << 20},
		{"smallest map", 1 << 30, 1024, 8 << 20, 8 << 20},
		{"halved", 1 << 60, 1024, 8 << 20, 1 << 48 / 1024}, // a process has 48 bits of addresses at most
	} {
		o := smallOptions(t.TempDir())
		o.AddressSpace = c.addressSpace
		f := open(t, o)
		p := f.CreatePartition(1, lineage)
		if err := errors.Join(f.BindCluster("c", partition.Settings{Partitions: c.partitions}), f.flush(1, true)); err != nil {
			t.Fatalf("%s: %v", c.what, err)
		}

		created := mapSizeOf(p)
		f.close()
		recovered := mapSizeOf(open(t, o).recovered(1).State)
		if min(created, recovered) < c.min || max(created, recovered) > c.max {
			t.Errorf("%s: maps of %d and %d bytes, want %d to %d", c.what, created, recovered, c.min, c.max)
		}
	}
}

// TestFailedSnapshotLeavesNoTransaction begins snapshots of a corrupt file. They must leave no
// transaction open, for which Close would wait.
func TestFailedSnapshotLeavesNoTransaction(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)

	meta := 0
	pages := len(readFile(t, partitionPath(b.partitionsDir(), 1))) / pageSize
	for id := 2; id < pages; id++ { // corrupt every version of the list of buckets
		if p := b.page(id); p[8] == leafPage && p[10] == 6 {
			meta++
			b.writeBytes(id, 8, 0x40)
		}
	}
	if meta == 0 {
		t.Fatal("no page has the list of buckets")
	}

	for range 3 {
		if s, err := b.Snapshot(1); !disk.IsCorrupt(err) {
			t.Fatalf("snapshot %v, %v; want ErrCorrupt", s, err)
		}
	}
	if b.corruptionReports.Load() == 0 {
		t.Error("corruption not reported")
	}
}
