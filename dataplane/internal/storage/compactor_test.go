package storage

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// smallDisk returns an Options.FreeSpace for a disk of that size that has only the data
// directory.
func smallDisk(size int64) func(dir string) (int64, error) {
	return func(dir string) (int64, error) {
		seen := map[uint64]bool{} // inodes: a file may have two names
		free := size
		return free, filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return nil // removed meanwhile
			}
			if info, err := d.Info(); err == nil {
				if s := info.Sys().(*syscall.Stat_t); !seen[s.Ino] {
					seen[s.Ino] = true
					free -= s.Blocks * 512
				}
			}
			return nil
		})
	}
}

// TestDeletesFreeFullDisk fills a disk and then deletes keys. Flushes and compactions must free
// space by themselves, and must fit into the disk reserve meanwhile.
func TestDeletesFreeFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const reserve = 24 << 20
		o := smallOptions(t.TempDir())
		o.MemtableSize = 1 << 20
		o.WALRetention = 1 << 20
		o.DiskReserve = reserve
		o.ScrubRate = -1
		o.CompactRate = 0
		o.FreeSpace = smallDisk(64 << 20)
		f := open(t, o)
		partitions := map[partition.ID]*Partition{1: f.CreatePartition(1, lineage), 2: f.CreatePartition(2, lineage), 3: f.CreatePartition(3, lineage)}

		count := uint64(0)
		// The engine notices the full disk a little later, and WAL truncation may free space in
		// between.
		waittest.Eventually(t, "the disk is full", func() bool {
			if free, err := o.FreeSpace(o.Dir); err != nil || free < reserve {
				return f.DiskFull()
			}
			for id, p := range partitions {
				f.write(id, p, puts(count+1, count+250, 1000)...)
			}
			count += 250
			return false
		})

		for id, p := range partitions {
			f.write(id, p, removes(count+1, count)...)
		}
		lowest := int64(1 << 40)
		waittest.Eventually(t, "the disk has free space again", func() bool {
			free, _ := o.FreeSpace(o.Dir)
			lowest = min(lowest, free)
			return !f.DiskFull()
		})
		if lowest < 0 {
			t.Errorf("free space fell to %d bytes, want at least 0", lowest)
		}

		for _, p := range partitions {
			wantValue(t, p, fmt.Sprintf("key-%06d", count), fmt.Sprintf("%01000d", count), count)
			wantAbsent(t, p, fmt.Sprintf("key-%06d", count-1))
		}
	})
}

// TestRequestedCompaction requests a compaction. It must compact every file that is worth it and
// report the result. A second one must find nothing to do.
func TestRequestedCompaction(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	const n = 3000
	f, p := manyValues(t, o, n)
	f.write(2, f.CreatePartition(2, lineage), puts(1, 10, 1000)...)
	if err := f.compactFile(1, unthrottled); err != nil { // flushes of new keys fill pages by half
		t.Fatal(err)
	}
	f.write(1, p, removes(n+1, n)...) // not flushed

	done := func() CompactionStatus {
		t.Helper()
		asked := f.Compact()
		if !asked.Running || f.Compact().Number != asked.Number {
			t.Errorf("Compact returns %+v, want a running compaction that a second call joins", asked)
		}
		waittest.Eventually(t, "the compaction is done", func() bool { return !f.CompactionStatus().Running })
		return f.CompactionStatus()
	}

	first := done()
	if first.Files != 1 || first.Candidates != 1 {
		t.Errorf("first compaction: compacted %d of %d files, want 1 of 1", first.Files, first.Candidates)
	}
	if first.Skipped != 0 {
		t.Errorf("first compaction: skipped %d files, want 0", first.Skipped)
	}
	if freed := first.BytesBefore - first.BytesAfter; freed < n*700 {
		t.Errorf("first compaction: freed %d bytes, want at least %d", freed, n*700)
	}

	second := done()
	if second.Number != 2 {
		t.Errorf("second compaction: number %d, want 2", second.Number)
	}
	if second.Candidates != 0 {
		t.Errorf("second compaction: %d candidates, want 0", second.Candidates)
	}
	if second.Reclaimable > n*100 {
		t.Errorf("second compaction: %d reclaimable bytes, want at most %d", second.Reclaimable, n*100)
	}
}

// TestUnreclaimableSpaceIsNotCompactedAgain stores values that leave much of each page empty. A
// compaction cannot free that space, so it must be tried only once.
func TestUnreclaimableSpaceIsNotCompactedAgain(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.ScrubRate = -1
	f := open(t, o)
	p := f.CreatePartition(1, lineage)
	next := uint64(1)
	c := f.compactor

	for range 3 {
		f.write(1, p, puts(next, next+299, 2500)...) // one on each page
		next += 300
		if err := f.flush(1, true); err != nil {
			t.Fatal(err)
		}
		if files := c.measureCandidates(urgentThreshold); len(files) > 0 {
			if next > 301 {
				t.Fatalf("the file is a candidate again: %+v", c.candidates[1])
			}
			if _, _, err := c.compact(1, c.candidates[1], requestedCompaction); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestQuarantineLimit checks that the quarantine keeps only the newest files within its limit,
// and that EmptyQuarantine removes them. It must ignore other files.
func TestQuarantineLimit(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	o.QuarantineLimit = 2500
	dir := filepath.Join(o.Dir, QuarantineDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	now := time.Now()
	for id, age := range map[partition.ID]time.Duration{1: 3, 2: 1, 3: 4, 4: 2} {
		path := filepath.Join(dir, fmt.Sprintf(quarantineFormat, id, 1))
		if err := os.WriteFile(path, make([]byte, 1000), 0o600); err != nil {
			t.Fatal(err)
		}
		at := now.Add(-age * time.Hour)
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
	}
	notes := filepath.Join(dir, "notes.txt")
	if err := os.WriteFile(notes, make([]byte, 5000), 0o600); err != nil {
		t.Fatal(err)
	}

	f := open(t, o)
	files, err := f.QuarantinedFiles()
	if err != nil || len(files) != 2 {
		t.Fatalf("quarantined files %+v, %v; want 2", files, err)
	}
	if files[0].Partition != 4 || files[1].Partition != 2 {
		t.Errorf("quarantined files of partitions %d and %d, want 4 and 2", files[0].Partition, files[1].Partition)
	}

	removed, err := f.EmptyQuarantine()
	if err != nil || len(removed) != 2 {
		t.Errorf("EmptyQuarantine removed %+v, %v; want 2 files", removed, err)
	}
	if files, err = f.QuarantinedFiles(); err != nil || len(files) > 0 {
		t.Errorf("quarantined files after EmptyQuarantine: %+v, %v; want none", files, err)
	}
	if _, err := os.Stat(notes); err != nil {
		t.Error(err)
	}
}
