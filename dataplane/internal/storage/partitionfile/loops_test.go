package partitionfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// TestLoopsDoNotCrash points children of branches to every branch of a file, also to free ones, and uses the file in
// every way. If bbolt meets a loop, the test ends with a stack overflow.
func TestLoopsDoNotCrash(t *testing.T) {
	t.Parallel()
	b := &busyFile{testFile: newTestFile(t, deepEntries()...)}
	b.flush(put(81, string(deepEntries()[0].Key), "new")) // the old root is free now, and points to branches in use
	branches, _ := b.pagesOf(dataKind)
	if len(branches) < 3 {
		t.Fatalf("got %d branches, want at least three levels", len(branches))
	}

	indexBranches, _ := b.pagesOf(expiryKind)
	_, m := b.newestMeta()
	whole := readFile(t, b.path)[:int(m.pageCount)*pageSize]

	for _, id := range fullOrShort(slices.Concat(branches, indexBranches), branches[:1]) {
		for child := range 2 {
			for target := range int(m.pageCount) {
				if decodePage(whole[target*pageSize:]).flags != branchPage {
					continue
				}

				damaged := slices.Clone(whole)
				binary.NativeEndian.PutUint64(damaged[id*pageSize+pageHeaderSize+child*pageElementSize+8:], uint64(target))
				err := useInEveryWay(t, b.path+".copy", damaged)
				if target == id && !disk.IsCorrupt(err) {
					t.Errorf("child %d of page %d is the page itself: got %v, want corruption", child, id, err)
				}
			}
		}
	}
}

// deepEntries returns entries whose long keys make deep trees.
func deepEntries() []*entry.Entry {
	entries := puts(1, 80, 10)
	for _, e := range entries {
		e.Key = fmt.Appendf(e.Key, "%*s", pageSize/10, "")
		e.Expires = 1
	}
	return entries
}

// useInEveryWay opens a file with the keys of deepEntries, and returns the errors of all operations.
func useInEveryWay(t *testing.T, path string, content []byte) error {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(path)

	f, err := Open(path, minMapSize)
	if err != nil {
		return err
	}
	defer f.Close()
	f.db.NoSync = true
	f.db.NoGrowSync = true

	_, _, err = f.Expired(ForExpiry, ExpiryScan{}, 1, 100)
	errs := []error{err, scanAll(f, ForList), readSnapshot(f)}

	entries := deepEntries()
	slices.Reverse(entries) // the deletes merge sound pages with the damaged ones before a search meets those
	for some := range slices.Chunk(entries, 3) {
		for _, e := range some {
			_, _, err := f.Lookup(ForRequest, append(slices.Clone(e.Key), 0))
			errs = append(errs, err)
			e.Kind = entry.Delete
		}
		if _, err := f.Write(&Flush{Meta: f.Meta(), Entries: some}, 32<<20); err != nil {
			return errors.Join(append(errs, err)...)
		}
	}
	return errors.Join(errs...)
}

// scanAll reads all values in both directions.
func scanAll(f *File, reader Reader) error {
	_, errForward := iterate(f, reader, forward, nil, math.MaxInt)
	_, errBackward := iterate(f, reader, backward, nil, math.MaxInt)
	return errors.Join(errForward, errBackward)
}

func readSnapshot(f *File) error {
	s, err := f.BeginSnapshot(lineage, unpaced())
	if err != nil {
		return err
	}
	defer s.Close()
	for err == nil {
		_, err = s.Next()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
