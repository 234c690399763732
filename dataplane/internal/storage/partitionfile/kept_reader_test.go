package partitionfile

import (
	"strconv"
	"testing"
)

func wantValue(t *testing.T, f *File, key, want string) {
	t.Helper()
	if got, _, _, _, err := f.Get(ForRequest, []byte(key), AnySize); err != nil || string(got) != want {
		t.Fatalf("%s: got %q, %v, want %q", key, got, err, want)
	}
}

func TestKeptTransactionIsCurrentAndHoldsNoPage(t *testing.T) {
	t.Parallel()
	usedBytes := func(lookups uint64) (size int64) {
		f := newTestFile(t, puts(1, 200, 100)...)
		for i := range uint64(20) {
			value := strconv.FormatUint(i, 10)
			if err := f.tryFlush(put(201+i, "k", value)); err != nil {
				t.Fatal(err)
			}
			if i < lookups {
				wantValue(t, f.File, "k", value)
			}
		}
		f.view(ForRequest, func(tx *mappedTx) error { size = tx.bolt.Size(); return nil })
		return size
	}

	if got, want := usedBytes(5), usedBytes(0); got != want {
		t.Errorf("the file uses %d bytes with lookups between flushes, and %d without", got, want)
	}
}

func TestKeptTransactionBlocksNeitherRemapNorClose(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, put(1, "k", "v"))
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}

	small, err := Open(f.path, minMapSize)
	if err != nil {
		t.Fatal(err)
	}

	// The lookups keep a transaction, and the large value makes bbolt remap the file.
	wantValue(t, small, "k", "v")
	err = small.update(func(tx *mappedTx) error {
		wantValue(t, small, "k", "v")
		return tx.bolt.Bucket(requestBucket).Put([]byte("large"), make([]byte, small.mapSize))
	})
	if err != nil {
		t.Fatal(err)
	}

	wantValue(t, small, "k", "v")
	if err := small.Close(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := small.Lookup(ForRequest, []byte("k")); !IsClosed(err) {
		t.Errorf("lookup after Close: got %v", err)
	}
}

func TestGetAllocatesOnlyTheValue(t *testing.T) { // AllocsPerRun does not allow t.Parallel
	f := newTestFile(t, puts(1, 200, 100)...)
	key := []byte("key-000001")
	if got := testing.AllocsPerRun(2*maxKeptLookups, func() { f.Get(ForRequest, key, AnySize) }); got != 1 {
		t.Errorf("got %v allocations, want 1", got)
	}
}
