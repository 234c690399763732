package storage

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// After a failed sync, the system may have the last writes only in its cache, and take them for synced. So a start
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
	files := logFiles(t, image)
	if len(files) != 1 {
		t.Fatalf("got log files %q, want one", files)
	}
	// Without its last record, the log does not say that the flush was synced.
	batches := batchOffsets(t, files[0])
	last := batches[len(batches)-1]
	editFile(t, files[0], zeroRange(last[0], last[1]))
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
		if info, err := os.Stat(path); err != nil || time.Since(info.ModTime()) > time.Minute {
			t.Errorf("%s: last written at %v, %v, want now", path, info.ModTime(), err)
		}
	}
}
