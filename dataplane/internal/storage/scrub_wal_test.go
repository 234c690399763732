package storage

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// TestScrubRepairsCorruptWAL corrupts the WAL of a running engine. The scrub must find that, and
// the WAL must be repaired, so that the next start recovers all entries.
func TestScrubRepairsCorruptWAL(t *testing.T) {
	t.Parallel()
	for what, damage := range map[string]func(t *testing.T, dir string, files []string){
		"in the first file":  func(t *testing.T, _ string, files []string) { corruptBatch(t, files[0], 1) },
		"in the second file": func(t *testing.T, _ string, files []string) { corruptBatch(t, files[1], 0) },
		"in the last file":   func(t *testing.T, _ string, files []string) { corruptBatch(t, files[len(files)-1], 0) },
		"start marker missing": func(t *testing.T, dir string, files []string) {
			removeFile(t, dir, strings.TrimSuffix(files[0], ".wal")+".start")
		},
		"last file missing": func(t *testing.T, dir string, files []string) { removeFile(t, dir, files[len(files)-1]) },
		"file missing":      func(t *testing.T, dir string, files []string) { removeFile(t, dir, files[1]) },
		"file truncated":    func(t *testing.T, dir string, files []string) { truncateTo(900)(t, dir, files[1]) },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				registry := prometheus.NewRegistry()
				o := smallOptions(t.TempDir())
				logged := &logBuffer{}
				o.Registerer = registry
				o.ScrubRate = -1
				o.Logger = slog.New(slog.NewTextHandler(logged, nil))
				f := open(t, o)

				for id := range partition.ID(3) { // half of partition 2 is not committed and cannot be flushed
					p := f.CreatePartition(id, lineage)
					for _, e := range puts(1, 40, 700) {
						if id == 2 && e.Sequence > 20 {
							f.sync(records(id, e)...)
						} else {
							f.write(id, p, e)
						}
					}
				}

				s := f.scrubber()
				if !s.scrubWAL() || counterValue(t, registry, "holdfast_storage_scrub_errors_total") != 0 {
					t.Fatal("scrub of a valid WAL reports corruption")
				}

				files := segmentPaths(t, f.dir)
				if len(files) < 4 {
					t.Fatalf("%d files, want at least 4", len(files))
				}
				damage(t, f.dir, files)
				if !s.scrubWAL() || counterValue(t, registry, "holdfast_storage_scrub_errors_total") != 1 {
					t.Fatal("scrub of the corrupt WAL does not report one error")
				}

				waittest.Eventually(t, "the WAL is repaired", func() bool { return logged.has("WAL repaired") })
				if !s.scrubWAL() || counterValue(t, registry, "holdfast_storage_scrub_errors_total") != 1 {
					t.Error("scrub of the repaired WAL reports corruption")
				}

				g := open(t, smallOptions(crashImage(t, f.dir)))
				for id := range partition.ID(3) {
					r := g.recovered(id)
					if end := r.Applied.Sequence + uint64(len(r.Log)); end != 40 {
						t.Errorf("%s: recovered entries up to %d, want 40", id, end)
					}
				}
			})
		})
	}
}

// A repair that has no space for its copies must not begin a segment for each pass of the scrub. Once there is
// space, the damage in the repair's own segment must be repaired too, without another pass.
func TestWaitingWALRepairBeginsOneSegment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		o := smallOptions(t.TempDir())
		o.ScrubRate = -1
		o.FreeSpace = func(string) (int64, error) { return 1000 + free.Load(), nil }
		f := open(t, o)
		entries := puts(1, 10, 500)
		f.CreatePartition(1, lineage)
		f.sync(records(1, entries...)...) // the entries are not committed
		corruptBatch(t, segmentPaths(t, f.dir)[0], 0)

		for range 5 {
			f.scrubber().scrubWAL()
			<-time.After(minScrubRest)
		}
		files := segmentPaths(t, f.dir)
		if len(files) != 2 {
			t.Fatalf("the WAL has %d segments, want 2", len(files))
		}

		corruptBatch(t, files[1], 0)
		damaged := f.wal.LastIndex()
		free.Store(1 << 30)
		waittest.Eventually(t, "both damaged files are removed", func() bool { return f.wal.FirstIndex() > damaged })
		f.close()
		wantLog(t, "restart", f.dir, entries)
	})
}

// A repair ends only after its truncation has succeeded.
func TestWALRepairRetriesTruncation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var hasSpace atomic.Bool
		o := smallOptions(t.TempDir())
		files := faultfiles.New()
		logged := &logBuffer{}
		files.At = func(operation string) error {
			if operation == "rename" && !hasSpace.Load() {
				return syscall.ENOSPC
			}
			return nil
		}
		o.ScrubRate = -1
		o.WALFiles = files
		o.Logger = slog.New(slog.NewTextHandler(logged, nil))
		f := open(t, o)

		f.flusher.requestWALRepair()
		waittest.Eventually(t, "the truncation fails", func() bool { return logged.has("WAL not truncated") })
		synctest.Wait()
		if logged.has("WAL repaired") {
			t.Fatal("the repair has ended without a truncation")
		}

		hasSpace.Store(true)
		waittest.Eventually(t, "the WAL is repaired", func() bool { return logged.has("WAL repaired") && f.wal.FirstIndex() > 1 })
	})
}

// The scrub reports a stray file, but requests no repair, because a repair would not remove the file.
func TestScrubReportsUnexpectedWALFile(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	logged := &logBuffer{}
	o.ScrubRate = -1
	o.Logger = slog.New(slog.NewTextHandler(logged, nil))
	f := open(t, o)
	stray := filepath.Join(f.dir, "wal", "00000000000000009999.wal")
	copyFile(t, segmentPaths(t, f.dir)[0], stray)

	if !f.scrubber().scrubWAL() {
		t.Fatal("scrubWAL returns false, want true: the scrub must go on")
	}
	if !logged.has(stray) {
		t.Errorf("no log line names %s", stray)
	}
	if logged.has("repairing") {
		t.Error("the scrub repairs the WAL, want only a log line")
	}
}

// TestScrubWALDuringWrites scrubs a valid WAL while it is written, rotated and truncated.
func TestScrubWALDuringWrites(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	o := smallOptions(t.TempDir())
	o.Registerer = registry
	o.ScrubRate = -1
	o.WALRetention = 64 << 10
	f := open(t, o)
	p := f.CreatePartition(1, lineage)

	var writing sync.WaitGroup
	var end atomic.Bool
	writing.Go(func() {
		defer end.Store(true)
		for _, e := range puts(1, 400, 2000) {
			f.write(1, p, e)
		}
	})

	for s := f.scrubber(); !end.Load(); {
		s.scrubWAL()
	}
	writing.Wait()
	if found := counterValue(t, registry, "holdfast_storage_scrub_errors_total"); found != 0 {
		t.Errorf("%v errors reported, want 0", found)
	}
}

// logBuffer collects log messages.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), text)
}

// corruptBatch changes a byte in the middle of the n-th batch of a file.
func corruptBatch(t *testing.T, path string, n int) {
	t.Helper()
	all := batchOffsets(t, path)
	at := (all[n][0] + all[n][1]) / 2
	writeByte(t, path, at, readFile(t, path)[at]^0x10)
}

// TestScrubRepairsStoreFile corrupts and removes store.json. The scrub must rewrite it.
func TestScrubRepairsStoreFile(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	o := smallOptions(t.TempDir())
	o.Registerer = registry
	o.ScrubRate = -1
	f := open(t, o)
	path := filepath.Join(f.dir, storeFile)
	whole := readFile(t, path)
	s := f.scrubber()

	for n, damage := range []func(){
		func() {},
		func() { writeByte(t, path, 30, whole[30]^1) },
		func() { removeFile(t, f.dir, path) },
	} {
		damage()
		if !s.scrubIdentity() {
			t.Fatal("the scrub ended")
		}
		if found := counterValue(t, registry, "holdfast_storage_scrub_errors_total"); found != float64(n) {
			t.Errorf("%v errors reported, want %d", found, n)
		}
		if now, err := os.ReadFile(path); err != nil || string(now) != string(whole) {
			t.Errorf("store.json is %q, %v; want the original", now, err)
		}
	}
}
