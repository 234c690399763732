package storage

import (
	"bytes"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// replaceWith gives partition 1 a new replica with one value in its file.
func (f *fixture) replaceWith(value string) {
	f.t.Helper()
	f.write(1, f.CreatePartition(1, lineage), put(1, "k", value))
	if err := f.flush(1, true); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) isInQuarantine(value string) bool {
	f.t.Helper()
	files, err := f.QuarantinedFiles()
	if err != nil {
		f.t.Fatal(err)
	}
	for _, file := range files {
		if bytes.Contains(readFile(f.t, filepath.Join(f.dir, file.Path)), []byte(value)) {
			return true
		}
	}
	return false
}

func TestReplacedFilesAreQuarantined(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.replaceWith("first copy")
	f.replaceWith("second copy")

	h, _, _ := f.lookup(1)
	h.fileMu.Lock() // the crash comes before the second file is moved
	f.CreatePartition(1, lineage)
	f.sync(entry.Record{Partition: 1, Lineage: lineage, Adopted: 2})
	image := crashImage(t, f.dir)
	h.fileMu.Unlock()

	restarted := open(t, smallOptions(image))
	if !restarted.isInQuarantine("first copy") || !restarted.isInQuarantine("second copy") {
		t.Error("the quarantine lacks a replaced file")
	}
}

func TestLostFileStaysUntilPartitionIsFullyReplicated(t *testing.T) {
	t.Parallel()
	var isFullyReplicated atomic.Bool
	o := smallOptions(t.TempDir())
	o.QuarantineLimit = 1
	o.IsFullyReplicated = func(partition.ID) bool { return isFullyReplicated.Load() }
	f := open(t, o)
	f.replaceWith("last copy")
	f.close()

	path := partitionPath(f.partitionsDir(), 1)
	for _, metaPage := range []int{0, pageSize} {
		writeByte(t, path, metaPage+16, 0xff)
	}

	for range 2 {
		f = open(t, o)
		f.replaceWith("empty learner")
		if _, err := f.EmptyQuarantine(); err != nil || !f.isInQuarantine("last copy") {
			t.Fatalf("the quarantine lacks the lost file; error %v", err)
		}
		f.close()
	}

	isFullyReplicated.Store(true)
	if open(t, o).isInQuarantine("last copy") {
		t.Error("the file exceeds the limit, and stays although its partition is whole")
	}
}

func TestMarkLastsAsLongAsCopy(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	f.CreatePartition(1, lineage)
	f.sync(entry.Record{Partition: 1, Lineage: lineage, Adopted: 2, Mark: partition.Diverged})
	other := f.CreatePartition(2, lineage)
	for _, e := range puts(1, 8, int(o.WALRetention/16)) { // a checkpoint replaces the record
		f.write(2, other, e)
	}

	for _, want := range []partition.Mark{partition.Diverged, partition.Unmarked} {
		f.close()
		f = open(t, o)
		if got := f.recovered(1).Mark; got != want {
			t.Errorf("got mark %v after a restart, want %v", got, want)
		}
		f.CreatePartition(1, lineage)
	}
}
