package partitionfile

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// newestMeta returns the number and content of the newest valid meta page.
func (b *busyFile) newestMeta() (which int, m boltMeta) {
	b.t.Helper()
	r := pageReader{file: b.handle, pageSize: pageSize}
	for n := range uint64(2) {
		one, ok, err := r.readMetaPage(n)
		if err != nil {
			b.t.Fatal(err)
		}
		if ok && one.txID > m.txID {
			which = int(n)
			m = one
		}
	}
	return which, m
}

// TestScrubFindsCorruptBboltPages corrupts pages that belong to no bucket of ours.
func TestScrubFindsCorruptBboltPages(t *testing.T) {
	t.Parallel()
	for what, do := range map[string]func(b *busyFile){
		"newest meta page": func(b *busyFile) {
			which, _ := b.newestMeta()
			b.writeBytes(which, pageHeaderSize+20, b.page(which)[pageHeaderSize+20]^1)
		},
		"older meta page": func(b *busyFile) {
			which, _ := b.newestMeta()
			b.writeBytes(1-which, pageHeaderSize+20, b.page(1 - which)[pageHeaderSize+20]^1)
		},
		"list of buckets": func(b *busyFile) {
			_, m := b.newestMeta()
			b.writeBytes(int(m.root), 16, b.page(int(m.root))[16]^2)
		},
		"root of a bucket": func(b *busyFile) {
			_, m := b.newestMeta()
			at, keySize, _ := itemOffset(b.page(int(m.root)), 0)
			b.writeBytes(int(m.root), at+keySize, b.page(int(m.root))[at+keySize]^3)
		},
		"meta record": func(b *busyFile) {
			_, m := b.newestMeta()
			page := b.page(int(m.root))
			for n := range int(binary.NativeEndian.Uint16(page[10:])) {
				if at, keySize, size := itemOffset(page, n); string(page[at:at+keySize]) == "meta" {
					b.writeBytes(int(m.root), at+keySize+size-9, page[at+keySize+size-9]^1)
				}
			}
		},
		"freelist with a page in use": func(b *busyFile) {
			_, m := b.newestMeta()
			_, leaves := b.pagesOf(idempotencyKind)
			b.replaceInFreelist(m, uint64(leaves[3]))
		},
		"freelist with a duplicate": func(b *busyFile) {
			_, m := b.newestMeta()
			b.replaceInFreelist(m, binary.NativeEndian.Uint64(b.page(int(m.freelist))[pageHeaderSize:]))
		},
		"freelist with its own page": func(b *busyFile) {
			_, m := b.newestMeta()
			b.replaceInFreelist(m, m.freelist)
		},
		"freelist with another kind": func(b *busyFile) {
			_, m := b.newestMeta()
			b.writeBytes(int(m.freelist), 8, leafPage)
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			b := newBusyFile(t, 1)
			for range 5 {
				b.flushSome()
			}
			if _, err := b.pass(func(int) {}); err != nil {
				t.Fatal(err)
			}

			do(b)
			if err := scrubOnce(b.File, 1, 1); !disk.IsCorrupt(err) {
				t.Errorf("scrub returns %v, want ErrCorrupt", err)
			}
		})
	}
}

// TestScrubFindsCorruptionInEachBucket corrupts a page of each bucket in a file without flushes,
// which the scrub reads in large pieces.
func TestScrubFindsCorruptionInEachBucket(t *testing.T) {
	t.Parallel()
	b := newBusyFile(t, 1)
	whole := readFile(t, b.path)

	for kind := range numBuckets {
		branches, leaves := b.pagesOf(kind)
		for _, h := range corruptions {
			id := leaves[len(leaves)/2]
			if h.onBranch {
				id = branches[0]
			}
			h.apply(b, kind, b.page(id), id)
			if err := scrubOnce(b.File, 1, 1); !errors.Is(err, disk.ErrCorrupt) {
				t.Errorf("bucket %s, %s: scrub returns %v, want ErrCorrupt", bucketNames[kind], h.what, err)
			}
			b.writeBytes(id, 0, whole[id*pageSize:][:pageSize]...)
		}
	}

	if err := scrubOnce(b.File, 1, 1); err != nil {
		t.Error(err)
	}
}

// replaceInFreelist replaces one page in the freelist by another, in order.
func (b *busyFile) replaceInFreelist(m boltMeta, id uint64) {
	b.t.Helper()
	page := b.page(int(m.freelist))
	count := int(binary.NativeEndian.Uint16(page[10:]))
	var ids []uint64
	for n := range count {
		ids = append(ids, binary.NativeEndian.Uint64(page[pageHeaderSize+8*n:]))
	}
	if count < 3 {
		b.t.Fatalf("%d pages are free, want at least 3", count)
	}
	at := 1
	for at < count-1 && ids[at] < id {
		at++
	}
	b.writeBytes(int(m.freelist), pageHeaderSize+8*at, binary.NativeEndian.AppendUint64(nil, id)...)
}
