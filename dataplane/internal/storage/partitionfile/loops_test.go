package partitionfile

import (
	"encoding/binary"
	"fmt"
	"testing"
)

// TestOpenRejectsLoops points children of branches to every page of a file, also to free pages. A loop that Open
// misses ends the test with a stack overflow.
func TestOpenRejectsLoops(t *testing.T) {
	t.Parallel()
	entries := puts(1, 80, 10)
	for _, e := range entries {
		e.Key = fmt.Appendf(e.Key, "%*s", pageSize/10, "") // long keys make a deep tree
	}
	b := &busyFile{testFile: newTestFile(t, entries...)}
	b.flush(put(81, string(entries[0].Key), "new")) // the old root is free now, and points to branches in use
	branches, _ := b.pagesOf(dataKind)
	_, m := b.newestMeta()
	if err := b.Close(); err != nil || len(branches) < 3 {
		t.Fatalf("got %d branches, %v; want at least three levels", len(branches), err)
	}
	whole := readFile(t, b.path)
	for _, id := range branches {
		original := whole[id*pageSize:][:pageSize]
		for child := range 2 {
			rejected := 0
			for target := range m.pageCount + 1 {
				b.writeBytes(id, pageHeaderSize+child*pageElementSize+8, binary.NativeEndian.AppendUint64(nil, target)...)
				f, err := Open(b.path, minMapSize)
				if err != nil {
					wantCorrupt(t, "open", err)
					rejected++
					continue
				}
				for _, e := range entries {
					_, _, _ = f.Lookup(e.Key)
				}
				f.Close()
			}
			if rejected == 0 || rejected > 2*len(branches) {
				t.Errorf("child %d of page %d: %d targets rejected, want only present and former ancestors", child, id, rejected)
			}
			b.writeBytes(id, 0, original...)
		}
	}
}
