package partitionfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"os"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// findRoot returns the page ID of a bucket's root, and its position in the file.
func findRoot(t *testing.T, f *File, kind bucketKind) (id uint64, at int) {
	t.Helper()
	err := f.view(ForMaintenance, func(tx *mappedTx) error {
		id = tx.requiredCursor(bucketNames[kind]).root.pageID
		list := &cursor{tx: tx, root: bucketRoot{pageID: tx.root}, isBucketList: true}
		list.search(bucketNames[kind])
		leaf := list.top()
		at = int(leaf.id)*pageSize + bytes.Index(leaf.b, bucketNames[kind]) + len(bucketNames[kind])
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return id, at
}

func writeRoot(t *testing.T, path string, at int, id uint64) {
	t.Helper()
	for i, b := range binary.NativeEndian.AppendUint64(nil, id) {
		writeByte(t, path, at+i, b)
	}
}

// openWithRoot opens a copy of a file in which the root at a position is replaced, and closes it again.
func openWithRoot(t *testing.T, path string, at int, id uint64) error {
	t.Helper()
	damaged := readFile(t, path)
	binary.NativeEndian.PutUint64(damaged[at:], id)
	if err := os.WriteFile(path+".copy", damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := Open(path+".copy", minMapSize)
	if err != nil {
		return err
	}
	return f.Close()
}

// flipsToDescendants flips each bit of a root that leads to another page of its tree, and counts these pages.
func flipsToDescendants(t *testing.T, b *busyFile, kind bucketKind) (toBranches, toLeaves int) {
	t.Helper()
	root, at := findRoot(t, b.File, kind)
	branches, leaves := b.pagesOf(kind)
	for _, id := range slices.Concat(branches, leaves) {
		if bits.OnesCount64(uint64(id)^root) != 1 {
			continue
		}
		if err := openWithRoot(t, b.path, at, uint64(id)); !disk.IsCorrupt(err) {
			t.Errorf("root of %s is page %d instead of %d: got %v, want corruption", bucketNames[kind], id, root, err)
		}
		if slices.Contains(branches, id) {
			toBranches++
		} else {
			toLeaves++
		}
	}
	return toBranches, toLeaves
}

// maxRootMoves limits the flushes that move a root until one of its descendants is within one bit. bbolt writes the
// buckets in random order, so their number varies.
const maxRootMoves = 200

func TestOpenFindsRootThatFlippedToBranch(t *testing.T) {
	t.Parallel()
	w := newWornFile(t)
	for n := range maxRootMoves {
		if toBranches, _ := flipsToDescendants(t, w.busyFile, dataKind); toBranches > 0 {
			return
		}
		w.sequence++
		w.flush(wornEntry(w.sequence, 14*n%(2*wornKeys)))
	}
	t.Error("no flip has led to a branch")
}

func TestOpenFindsFlippedRootOfEveryBucket(t *testing.T) {
	t.Parallel()
	b := newBusyFile(t, 1)
	for kind := range numBuckets {
		for n := 0; ; n++ {
			if _, toLeaves := flipsToDescendants(t, b, kind); toLeaves > 0 {
				break
			}
			if n == maxRootMoves {
				t.Fatalf("no flip has led to a leaf of %s", bucketNames[kind])
			}
			write := b.nextEntry(fmt.Sprint("new-", b.sequence), 1_000_000)
			b.flush(write, prepare(b.sequence, "value"))
			b.sequence++
		}
	}
}

func TestRootOfOpenFileCannotChange(t *testing.T) {
	t.Parallel()
	b := newBusyFile(t, 1)
	for kind := range numBuckets {
		root, at := findRoot(t, b.File, kind)
		_, leaves := b.pagesOf(kind)
		writeRoot(t, b.path, at, uint64(leaves[0]))

		wantCorrupt(t, "read", b.view(ForRequest, func(tx *mappedTx) error {
			tx.cursor(bucketNames[kind]).First()
			return nil
		}))

		// This flush changes only the data bucket, but would store all roots again.
		b.ClearCorrupt()
		_, err := b.Write(&Flush{Meta: b.Meta(), Entries: []*entry.Entry{put(b.sequence, "key", "value")}}, 32<<20)
		wantCorrupt(t, "flush", err)

		writeRoot(t, b.path, at, root)
		b.ClearCorrupt()
	}
}

// A client can store a value that looks like a branch above the root.
func TestFalseAncestorIsNoCorruption(t *testing.T) {
	t.Parallel()
	f := newTestFile(t, put(1, "a", string(make([]byte, 64*pageSize))))
	root, at := findRoot(t, f.File, dataKind)

	// The only leaf continues for 64 pages, so one of them is within one bit of it.
	forged := root | (root + 1)
	branch := binary.NativeEndian.AppendUint64(nil, forged)
	branch = binary.NativeEndian.AppendUint16(branch, branchPage)
	branch = binary.NativeEndian.AppendUint16(branch, 1)               // count
	branch = binary.NativeEndian.AppendUint32(branch, 0)               // overflow
	branch = binary.NativeEndian.AppendUint32(branch, pageElementSize) // offset of the key
	branch = binary.NativeEndian.AppendUint32(branch, 1)               // key size
	branch = binary.NativeEndian.AppendUint64(branch, root)
	for i, b := range append(branch, 'a') {
		writeByte(t, f.path, int(forged)*pageSize+i, b)
	}

	err := f.view(ForMaintenance, func(tx *mappedTx) error {
		tx.loadFreePages()
		if !tx.hasAncestor(root) {
			t.Error("the value does not pass for an ancestor")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := openWithRoot(t, f.path, at, root); err != nil {
		t.Errorf("got %v, want the file to open", err)
	}
}
