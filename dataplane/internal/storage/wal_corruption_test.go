package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// multiFileDir returns a crashed data directory whose WAL has several segments. Each batch has one entry
// of partition 1. The last segment has several batches.
func multiFileDir(t *testing.T) string {
	t.Helper()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	for _, e := range puts(1, 60, 550) {
		f.write(1, p, e)
	}
	dir := crashImage(t, f.dir)
	files := segmentPaths(t, dir)
	if b := batchOffsets(t, files[len(files)-1]); len(files) < 3 || len(b) < 5 {
		t.Fatalf("%d WAL segments, the last with batches at %v; want at least 3, the last with 5 batches", len(files), b)
	}
	return dir
}

// segmentPaths returns the paths of the WAL segments, oldest first.
func segmentPaths(t *testing.T, dir string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "wal", "*.wal"))
	if err != nil || len(names) == 0 {
		t.Fatal(names, err)
	}
	slices.Sort(names)
	return names
}

// batchOffsets returns the start and end of each batch in a WAL segment. The file and each batch
// begin with the WAL's salt, and the length of a batch is at its byte 16.
func batchOffsets(t *testing.T, path string) (out [][2]int) {
	t.Helper()
	b := readFile(t, path)
	salt := b[:8]
	for at := 8 + bytes.Index(b[8:], salt); bytes.HasPrefix(b[at:], salt); {
		end := at + wal.HeaderSize + int(binary.LittleEndian.Uint32(b[at+16:]))
		if end > len(b) {
			break // this is the end mark
		}
		out = append(out, [2]int{at, end})
		at = end
	}
	return out
}

func editFile(t *testing.T, path string, change func([]byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, change(b), 0o644); err != nil {
		t.Fatal(err)
	}
}

func flipBit(at int) func([]byte) []byte {
	return func(b []byte) []byte { b[at] ^= 0x10; return b }
}

func zeroRange(from, to int) func([]byte) []byte {
	return func(b []byte) []byte { clear(b[from:to]); return b }
}

// wantOpenRejected opens a data directory. The error must wrap ErrCorrupt, name the file and say
// what to do.
func wantOpenRejected(t *testing.T, dir, file string) {
	t.Helper()
	e, err := Open(smallOptions(dir))
	if err == nil {
		t.Errorf("opened with %d replicas, want ErrCorrupt", len(e.TakeRecovered()))
		if err := e.Close(); err != nil {
			t.Error(err)
		}
		return
	}

	if !errors.Is(err, ErrCorrupt) {
		t.Errorf("open returns %v, want ErrCorrupt", err)
	}
	for _, want := range []string{file, "holdfast recover salvage"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("open returns %v, want an error with %q", err, want)
		}
	}
}

// TestCorruptWALIsRejected corrupts one batch that has valid ones after it. Open must reject the
// WAL and not truncate it.
func TestCorruptWALIsRejected(t *testing.T) {
	t.Parallel()
	origin := multiFileDir(t)
	files := segmentPaths(t, origin)
	if len(files) < 3 {
		t.Fatalf("%d WAL segments, want at least 3", len(files))
	}

	for n, path := range files {
		all := batchOffsets(t, path)
		name := filepath.Base(path)
		tail := n == len(files)-1
		for i, b := range all {
			if (tail && i == len(all)-1) || (i > 2 && i < len(all)-3) {
				continue
			}
			for what, change := range map[string]func([]byte) []byte{
				"salt":             flipBit(b[0]),
				"index":            flipBit(b[0] + 8),
				"length":           flipBit(b[0] + 17),
				"payload checksum": flipBit(b[0] + 20),
				"header checksum":  flipBit(b[0] + wal.HeaderSize - 1),
				"content":          flipBit((b[0] + b[1]) / 2),
				"last byte":        flipBit(b[1] - 1),
				"whole batch":      zeroRange(b[0], b[1]),
			} {
				t.Run(fmt.Sprintf("file %d batch %d %s", n, i, what), func(t *testing.T) {
					t.Parallel()
					dir := crashImage(t, origin)
					editFile(t, filepath.Join(dir, "wal", name), change)
					wantOpenRejected(t, dir, name)
				})
			}
		}
	}
}

func TestIncompleteWALIsRejected(t *testing.T) {
	t.Parallel()
	origin := multiFileDir(t)
	files := segmentPaths(t, origin)

	for what, test := range map[string]struct {
		file string
		do   func(t *testing.T, dir, path string)
	}{
		"first file missing":     {filepath.Base(files[0]), removeFile},
		"second file missing":    {filepath.Base(files[1]), removeFile},
		"last file missing":      {filepath.Base(files[len(files)-1]), removeFile},
		"last file empty":        {filepath.Base(files[len(files)-1]), truncateTo(0)},
		"last file truncated":    {filepath.Base(files[len(files)-1]), truncateTo(900)},
		"earlier file truncated": {filepath.Base(files[1]), truncateTo(900)},
		"start marker missing": {".start", func(t *testing.T, dir, _ string) {
			removeFile(t, dir, filepath.Join(dir, "wal", "00000000000000000001.start"))
		}},
		"WAL directory missing": {".start", func(t *testing.T, dir, _ string) { removeAll(t, filepath.Join(dir, "wal")) }},
		"store.json missing":    {storeFile, func(t *testing.T, dir, _ string) { removeFile(t, dir, filepath.Join(dir, storeFile)) }},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			dir := crashImage(t, origin)
			test.do(t, dir, filepath.Join(dir, "wal", test.file))
			wantOpenRejected(t, dir, test.file)
		})
	}
}

func removeFile(t *testing.T, _, path string) {
	t.Helper()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}

func removeAll(t *testing.T, path string) {
	t.Helper()
	if err := os.RemoveAll(path); err != nil {
		t.Fatal(err)
	}
}

func truncateTo(size int64) func(t *testing.T, _, path string) {
	return func(t *testing.T, _, path string) {
		t.Helper()
		if err := os.Truncate(path, size); err != nil {
			t.Fatal(err)
		}
	}
}

// TestUnfinishedLastBatchIsDropped leaves only a part of the last batch, as a crash during its
// write does. The WAL must drop it and accept new appends in its place, also after another crash.
func TestUnfinishedLastBatchIsDropped(t *testing.T) {
	t.Parallel()
	origin := multiFileDir(t)
	files := segmentPaths(t, origin)
	path := files[len(files)-1]
	all := batchOffsets(t, path)
	last := all[len(all)-1]

	for what, change := range map[string]func([]byte) []byte{
		"missing":       zeroRange(last[0], last[1]),
		"first half":    zeroRange((last[0]+last[1])/2, last[1]),
		"second half":   zeroRange(last[0], (last[0]+last[1])/2),
		"without start": zeroRange(last[0], last[0]+8),
		"with a hole":   zeroRange(last[0]+200, last[0]+300),
		"without end":   zeroRange(last[1]-8, last[1]),
		"garbage":       func(b []byte) []byte { copy(b[last[0]:last[1]], bytes.Repeat([]byte{1, 0xff, 3}, 500)); return b },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			dir := crashImage(t, origin)
			editFile(t, filepath.Join(dir, "wal", filepath.Base(path)), change)
			f := open(t, smallOptions(dir))
			if got := len(f.recovered(1).Log); got != 59 {
				t.Fatalf("recovered %d entries, want 59", got)
			}

			f.sync(records(1, put(60, "short", "x"))...)
			f.sync(records(1, put(61, "short", "y"))...)
			f = open(t, smallOptions(crashImage(t, dir)))
			if got := f.recovered(1).Log; len(got) != 61 || string(got[60].Value) != "y" {
				t.Errorf("%d entries after two more appends, want 61", len(got))
			}
		})
	}
}

// TestShortenedWALIsRejected replaces the WAL by an earlier state of it. A partition's file or
// store.json records that the WAL had been longer.
func TestShortenedWALIsRejected(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	p := f.CreatePartition(1, lineage)
	f.write(1, p, puts(1, 5, 10)...)
	earlier := crashImage(t, f.dir)

	f.write(1, p, puts(6, 10, 10)...)
	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}
	flushed := crashImage(t, f.dir)
	f.close()
	closed := crashImage(t, f.dir)

	for what, dir := range map[string]string{"partition file": flushed, "store.json": closed} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			if what == "store.json" {
				removeFile(t, dir, partitionPath(filepath.Join(dir, "partitions"), 1))
			}
			removeAll(t, filepath.Join(dir, "wal"))
			if err := os.CopyFS(filepath.Join(dir, "wal"), os.DirFS(filepath.Join(earlier, "wal"))); err != nil {
				t.Fatal(err)
			}
			wantOpenRejected(t, dir, "wal")
		})
	}
}

// TestWALOfAnotherStoreIsRejected replaces the only segment of a WAL by a longer one of another store.
func TestWALOfAnotherStoreIsRejected(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	other := open(t, smallOptions(t.TempDir()))
	other.write(1, other.CreatePartition(1, lineage), put(1, "other", "x"))
	dir := crashImage(t, f.dir)
	path := segmentPaths(t, dir)[0]
	copyFile(t, segmentPaths(t, other.dir)[0], path)
	wantOpenRejected(t, dir, path)
}

// TestCrashDuringFirstStart opens a directory whose first start crashed before it wrote
// store.json.
func TestCrashDuringFirstStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f := open(t, smallOptions(dir))
	crashed := crashImage(t, dir)
	f.close()
	removeFile(t, crashed, filepath.Join(crashed, storeFile))
	g := open(t, smallOptions(crashed))
	if g.Identity().StoreID == f.Identity().StoreID {
		t.Error("the second start has the same store ID, want a new one")
	}
	g.close()
	open(t, smallOptions(crashed)) // the WAL has the salt of the new store
}

// TestWALWithoutLastBatchIsRejected opens a WAL that ends one batch before the end that store.json
// records.
func TestWALWithoutLastBatchIsRejected(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.write(1, f.CreatePartition(1, lineage), puts(1, 5, 10)...)
	f.close()
	open(t, smallOptions(f.dir)).close() // unchanged, it opens

	id, _, err := readIdentity(f.dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	if err := id.update(func(s *storeState) error { s.WALEnd++; return nil }); err != nil {
		t.Fatal(err)
	}

	if e, err := Open(smallOptions(f.dir)); !errors.Is(err, ErrCorrupt) {
		if err == nil {
			_ = e.Close()
		}
		t.Errorf("open returns %v, want ErrCorrupt", err)
	}
}

// TestIdleRecordProtectsLastBatch corrupts the last batch with entries after the WAL was idle.
// The idle record after it must make that visible.
func TestIdleRecordProtectsLastBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := open(t, smallOptions(t.TempDir()))
		f.write(1, f.CreatePartition(1, lineage), puts(1, 1, 10)...)
		before := f.wal.LastIndex()
		waittest.Eventually(t, "an idle record is written",
			func() bool { return f.writer.lastIdleIndex.Load() > before })
		if got := f.wal.LastIndex(); got != before+2 {
			t.Errorf("%d batches written while idle, want 2", got-before)
		}

		dir := crashImage(t, f.dir)
		path := segmentPaths(t, dir)[0]
		all := batchOffsets(t, path)
		editFile(t, path, flipBit(all[len(all)-3][1]-1))
		wantOpenRejected(t, dir, filepath.Base(path))
	})
}
