package partitionfile

import (
	"os"
	"sync"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestDestroyedFileBlocksNoCaller destroys a file under readers, a scan and a snapshot.
func TestDestroyedFileBlocksNoCaller(t *testing.T) {
	t.Parallel()
	for name, destroy := range map[string]func(*os.File) error{
		"empty":           func(f *os.File) error { return f.Truncate(0) },
		"one meta page":   func(f *os.File) error { return f.Truncate(int64(pageSize)) },
		"only meta pages": func(f *os.File) error { return f.Truncate(2 * int64(pageSize)) },
		"zeroed meta pages": func(f *os.File) error {
			_, err := f.WriteAt(make([]byte, 2*pageSize), 0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newTestFile(t, puts(1, 200, 100)...)
			var scan Iterator
			if err := scan.Begin(f.File, ForList); err != nil {
				t.Fatal(err)
			}
			if _, err := f.BeginSnapshot(lineage, unpaced()); err != nil {
				t.Fatal(err)
			}

			var readers sync.WaitGroup
			for range 4 {
				readers.Go(func() {
					var err error
					for err == nil {
						_, _, err = f.Lookup(ForRequest, []byte("key-000001"))
					}
					wantCorrupt(t, "lookup", err)
				})
			}

			if err := destroy(f.handle); err != nil {
				t.Fatal(err)
			}
			readers.Wait()
			scan.Close()

			wantCorrupt(t, "flush", f.tryFlush(puts(201, 201, 100)...))
			wantCorrupt(t, "scrub", scrubOnce(f.File, 1, 1))
			if err := f.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestFlushOfEmptiedFileDoesNotBlockClose(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 10, 100)...)
	if err := f.handle.Truncate(0); err != nil {
		t.Fatal(err)
	}
	wantCorrupt(t, "flush", f.tryFlush(puts(11, 11, 100)...))
	if err := f.Close(); err != nil {
		t.Error(err)
	}
}

// One goroutine flushes all partitions, so it must not wait for the locks of a reader that has panicked.
func TestFlushEndsAfterPanicOfReader(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 10, 100)...)
	wantCorrupt(t, "commit", f.update(func(*mappedTx) error {
		if _, err := f.handle.WriteAt(make([]byte, 2*pageSize), 0); err != nil {
			return err
		}
		_, _, err := f.Lookup(ForRequest, []byte("key-000001"))
		wantCorrupt(t, "lookup", err)
		return nil
	}))
}

// Any other error of a flush would terminate the process, again after each restart.
func TestFlushReportsItemThatIsMarkedAsBucket(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, puts(1, 200, 100)...)
	b := &busyFile{testFile: f}
	_, leaves := b.pagesOf(dataKind)
	b.writeBytes(leaves[0], pageHeaderSize, bucketElement)
	wantCorrupt(t, "flush", f.tryFlush(put(201, "key-000001", "new")))
}

func wantCorrupt(t *testing.T, operation string, err error) {
	t.Helper()
	if !disk.IsCorrupt(err) {
		t.Errorf("%s: got %v, want ErrCorrupt", operation, err)
	}
}
