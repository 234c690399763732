package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
)

// newestMeta returns the number and content of the newest valid meta page.
func (b *busyPartition) newestMeta() (which int, m boltMeta) {
	b.t.Helper()
	r := pageReader{file: b.file.handle, pageSize: pageSize}
	for n := range uint64(2) {
		one, ok, err := r.readMetaPage(n)
		if err != nil {
			b.t.Fatal(err)
		}
		if ok && one.txID > m.txID {
			which, m = int(n), one
		}
	}
	return which, m
}

// TestScrubFindsCorruptBboltPages corrupts pages that belong to no bucket of ours.
func TestScrubFindsCorruptBboltPages(t *testing.T) {
	t.Parallel()
	for what, do := range map[string]func(b *busyPartition){
		"newest meta page": func(b *busyPartition) {
			which, _ := b.newestMeta()
			b.writeBytes(which, pageHeaderSize+20, b.page(which)[pageHeaderSize+20]^1)
		},
		"older meta page": func(b *busyPartition) {
			which, _ := b.newestMeta()
			b.writeBytes(1-which, pageHeaderSize+20, b.page(1 - which)[pageHeaderSize+20]^1)
		},
		"list of buckets": func(b *busyPartition) {
			_, m := b.newestMeta()
			b.writeBytes(int(m.root), 16, b.page(int(m.root))[16]^2)
		},
		"root of a bucket": func(b *busyPartition) {
			_, m := b.newestMeta()
			at, keySize, _ := itemOffset(b.page(int(m.root)), 0)
			b.writeBytes(int(m.root), at+keySize, b.page(int(m.root))[at+keySize]^3)
		},
		"meta record": func(b *busyPartition) {
			_, m := b.newestMeta()
			page := b.page(int(m.root))
			for n := range int(binary.NativeEndian.Uint16(page[10:])) {
				if at, keySize, size := itemOffset(page, n); string(page[at:at+keySize]) == "meta" {
					b.writeBytes(int(m.root), at+keySize+size-9, page[at+keySize+size-9]^1)
				}
			}
		},
		"freelist with a page in use": func(b *busyPartition) {
			_, m := b.newestMeta()
			_, leaves := b.pagesOf(idempotencyKind)
			b.replaceInFreelist(m, uint64(leaves[3]))
		},
		"freelist with a duplicate": func(b *busyPartition) {
			_, m := b.newestMeta()
			b.replaceInFreelist(m, binary.NativeEndian.Uint64(b.page(int(m.freelist))[pageHeaderSize:]))
		},
		"freelist with its own page": func(b *busyPartition) {
			_, m := b.newestMeta()
			b.replaceInFreelist(m, m.freelist)
		},
		"freelist with another kind": func(b *busyPartition) {
			_, m := b.newestMeta()
			b.writeBytes(int(m.freelist), 8, leafPage)
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
			for range 5 {
				b.flushSome()
			}
			if _, err := b.pass(func(int) {}); err != nil {
				t.Fatal(err)
			}
			do(b)
			s := b.scrubber()
			faults := s.faultsAfter(b)
			if faults != 1 {
				t.Errorf("scrub reports %v faults, want 1", faults)
			}
		})
	}
}

// TestScrubFindsCorruptionInEachBucket corrupts a page of each bucket in a file without flushes,
// which the scrub reads in large pieces.
func TestScrubFindsCorruptionInEachBucket(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	whole := readFile(t, b.file.path)
	for kind := range numBuckets {
		branches, leaves := b.pagesOf(kind)
		for _, h := range corruptions {
			id := leaves[len(leaves)/2]
			if h.onBranch {
				id = branches[0]
			}
			h.apply(b, kind, b.page(id), id)
			if err := scrubOnce(b.file, 1, b.state.generation); !errors.Is(err, ErrCorrupt) {
				t.Errorf("bucket %s, %s: scrub returns %v, want ErrCorrupt", bucketNames[kind], h.what, err)
			}
			b.writeBytes(id, 0, whole[id*pageSize:][:pageSize]...)
		}
	}
	if err := scrubOnce(b.file, 1, b.state.generation); err != nil {
		t.Error(err)
	}
}

// replaceInFreelist replaces one page in the freelist by another, in order.
func (b *busyPartition) replaceInFreelist(m boltMeta, id uint64) {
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

// faultsAfter scrubs the partition and returns how many faults were reported.
func (s *scrubber) faultsAfter(b *busyPartition) float64 {
	b.t.Helper()
	before := counterValue(b.t, b.registry, "holdfast_storage_scrub_faults_total")
	if !s.scrubPartition(1) {
		b.t.Fatal("the scrub ended")
	}
	return counterValue(b.t, b.registry, "holdfast_storage_scrub_faults_total") - before
}

// TestReadsNeverUseOlderMetaPage corrupts the newest meta page. bbolt then reads the state before
// the last flush, but the flushed entries are no longer in memory. So reads and snapshots must
// fail.
func TestReadsNeverUseOlderMetaPage(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	for n := range 2 { // each meta page is the newest once
		b.write(1, b.state, put(b.next, "key", fmt.Sprint("value ", n)))
		b.next++
		if err := b.flush(1, false); err != nil {
			t.Fatal(err)
		}
		which, _ := b.newestMeta()
		whole := b.page(which)[pageHeaderSize+48]
		b.writeBytes(which, pageHeaderSize+48, whole^0x80)
		if value, _, found, err := b.state.Get([]byte("key")); !errors.Is(err, ErrCorrupt) {
			t.Errorf("flush %d: get returns %q, found %v, %v; want ErrCorrupt", n, value, found, err)
		}
		if s, err := b.Snapshot(1); !errors.Is(err, ErrCorrupt) {
			t.Errorf("flush %d: snapshot %v, %v; want ErrCorrupt", n, s, err)
		}
		b.writeBytes(which, pageHeaderSize+48, whole)
		wantValue(t, b.state, "key", fmt.Sprint("value ", n), b.next-1)
	}
}

// TestFlushReportsCorruption flushes to a corrupt file. The flush must report that, and the
// engine must go on with the replica's memtable.
func TestFlushReportsCorruption(t *testing.T) {
	t.Parallel()
	b := newBusyPartition(t, smallOptions(t.TempDir()), 1)
	_, leaves := b.pagesOf(dataKind)
	page := b.page(leaves[3])
	at, keySize, _ := itemOffset(page, 1)
	key := string(page[at : at+keySize])
	b.writeBytes(leaves[3], at+keySize, page[at+keySize]^1)
	e := b.nextEntry(key, 0)
	b.write(1, b.state, e)
	if err := b.flush(1, false); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("flush returns %v, want ErrCorrupt", err)
	}
	if b.corruptionReports.Load() == 0 {
		t.Error("corruption not reported")
	}
	wantValue(t, b.state, key, string(e.Value), e.Sequence)
	if _, unflushed := b.state.unflushedSize(); unflushed {
		t.Error("the partition still counts as unflushed, so the flusher would retry forever")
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
		if err := errors.Join(again.Close(), tx.Rollback()); err != nil { // ends the goroutine that waits for tx
			t.Error(err)
		}
	}
}
