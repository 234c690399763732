package partitionfile

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// TestReadsNeverUseOlderMetaPage corrupts the newest meta page. bbolt then reads the state before
// the last flush, but the flushed entries are no longer in memory. So reads and snapshots must
// fail.
func TestReadsNeverUseOlderMetaPage(t *testing.T) {
	t.Parallel()
	b := newBusyFile(t, 1)
	for n := range 2 { // each meta page is the newest once
		b.flush(put(b.sequence, "key", fmt.Sprint("value ", n)))
		b.sequence++

		which, _ := b.newestMeta()
		whole := b.page(which)[pageHeaderSize+48]
		b.writeBytes(which, pageHeaderSize+48, whole^0x80)
		if value, _, found, err := b.get([]byte("key")); !errors.Is(err, disk.ErrCorrupt) {
			t.Errorf("flush %d: get returns %q, found %v, %v; want ErrCorrupt", n, value, found, err)
		}
		if s, err := b.BeginSnapshot(lineage, unpaced()); !errors.Is(err, disk.ErrCorrupt) {
			t.Errorf("flush %d: snapshot %v, %v; want ErrCorrupt", n, s, err)
		}

		b.writeBytes(which, pageHeaderSize+48, whole)
		if value, _, _, err := b.get([]byte("key")); string(value) != fmt.Sprint("value ", n) {
			t.Errorf("flush %d: get returns %q, %v; want the last value", n, value, err)
		}
	}
}

// TestCloseStuckFile closes a file with a write transaction that cannot end. Close must return
// and release the lock, so that the node can restart in the same process.
func TestCloseStuckFile(t *testing.T) {
	t.Parallel()
	for _, before := range []bool{false, true} { // the file is stuck before Close, or during it
		path := filepath.Join(t.TempDir(), "00001.db")
		f, err := openFile(path, minMapSize)
		if err != nil {
			t.Fatal(err)
		}
		tx, err := f.db.Begin(true)
		if err != nil {
			t.Fatal(err)
		}

		done := make(chan error)
		if before {
			close(f.stuck)
		}
		go func() { done <- f.Close() }()
		if !before {
			close(f.stuck)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}

		again, err := openFile(path, minMapSize)
		if err != nil {
			t.Fatalf("open the file again: %v", err)
		}
		if err := errors.Join(again.Close(), tx.Rollback()); err != nil { // the rollback unblocks the waiting goroutine
			t.Error(err)
		}
	}
}

func TestClassifyOpenError(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err     error
		corrupt bool
	}{
		{&fs.PathError{Op: "open", Err: syscall.EACCES}, false},
		{&fs.PathError{Op: "open", Err: syscall.EMFILE}, false},
		{syscall.ENOMEM, false},
		{bboltErrors.ErrTimeout, false},
		{&fs.PathError{Op: "read", Err: syscall.EIO}, true},
		{bboltErrors.ErrInvalid, true},
		{bboltErrors.ErrChecksum, true},
		{errors.New("file size too small 12"), true},
	} {
		err := classifyOpenError(c.err)
		if got := disk.IsCorrupt(err); got != c.corrupt {
			t.Errorf("%v is classified as corruption: %t, want %t", c.err, got, c.corrupt)
		}
		if got := errors.Is(err, disk.ErrTransient); got == c.corrupt {
			t.Errorf("%v is classified as transient: %t, want %t", c.err, got, !c.corrupt)
		}
		if !errors.Is(err, c.err) && c.err != bboltErrors.ErrTimeout {
			t.Errorf("got %v, want an error that wraps %v", err, c.err)
		}
	}
}

// TestRejectedMapIsHalved opens a file with a larger map than any system grants. The map
// takes many of the process's addresses, so the test does not run in parallel.
func TestRejectedMapIsHalved(t *testing.T) {
	f, err := openFile(filepath.Join(t.TempDir(), "00001.db"), 1<<60)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}

// TestUnsupportedFormatErrorsNameVersions checks that each error for another version's data names
// both versions.
func TestUnsupportedFormatErrorsNameVersions(t *testing.T) {
	t.Parallel()
	withVersion99 := func(encoded []byte) []byte {
		body := append([]byte("\x63\x059.0.0"), encoded[1:len(encoded)-4]...)
		return disk.AppendChecksum(body, 0)
	}
	_, meta := decodeMeta(withVersion99((&Meta{}).encode()))
	chunk := decodeChunk(withVersion99(disk.AppendChecksum(beginChunk(partition.FirstClusterVersion, 1, 0), 0)), 1, func(*chunkItem) error { return nil })
	for what, err := range map[string]error{"partition file": meta, "snapshot": chunk} {
		if !errors.Is(err, disk.ErrUnsupportedFormat) || !strings.Contains(err.Error(), `cluster version 99 needs holdfast release "9.0.0"`) {
			t.Errorf("%s: %v, want ErrUnsupportedFormat with both versions", what, err)
		}
	}
}

// TestCompactionDetectsCorruption corrupts a page of each bucket. The compaction must fail
// with disk.ErrCorrupt. Only a corrupt branch may have no effect, because it has no items; then
// the new file must be complete.
func TestCompactionDetectsCorruption(t *testing.T) {
	t.Parallel()
	for kind := range numBuckets {
		for _, h := range corruptions {
			t.Run(fmt.Sprintf("%s %s", bucketNames[kind], h.what), func(t *testing.T) {
				t.Parallel()
				b := newBusyFile(t, uint64(kind))
				branches, leaves := b.pagesOf(kind)
				pages := leaves
				if h.onBranch {
					pages = branches
				}
				id := pages[len(pages)/2]
				h.apply(b, kind, b.page(id), id)

				c, err := b.BeginCompaction(b.path+".new", minMapSize, unpaced())
				if err != nil {
					t.Fatal(err)
				}
				defer c.Abort()
				var compacted *File
				if err = c.Copy(func(int64) error { return nil }); err == nil {
					compacted, err = c.Finish()
				}

				if err == nil && h.onBranch {
					if err := scrubOnce(compacted, 1, 1); err != nil {
						t.Errorf("scrub of the new file: %v", err)
					}
				} else if !disk.IsCorrupt(err) {
					t.Errorf("compaction returns %v, want ErrCorrupt", err)
				}
			})
		}
	}
}

func TestKeysInOrderFillPages(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 1000, 100)...)
	f.flush(puts(1001, 2000, 100)...)
	err := f.view(ForRequest, func(tx *mappedTx) error {
		if s := tx.bolt.Bucket(dataBucket).Stats(); s.LeafInuse < s.LeafAlloc*8/10 {
			t.Errorf("the leaves use %d of %d bytes, want at least 80 %%", s.LeafInuse, s.LeafAlloc)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
