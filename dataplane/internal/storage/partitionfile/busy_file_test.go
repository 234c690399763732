package partitionfile

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// busyFile has items on many pages of every bucket, and a few keys that flushSome changes.
type busyFile struct {
	*testFile
	random    *rand.Rand
	sequence  uint64 // the sequence of the next entry
	writeLock sync.Mutex
}

func newBusyFile(t *testing.T, seed uint64) *busyFile {
	t.Helper()
	b := &busyFile{random: rand.New(rand.NewPCG(seed, 0)), sequence: 1}
	var entries []*entry.Entry
	for i := range 1300 * pageScale {
		entries = append(entries, b.nextEntry(fmt.Sprintf("%c-%04d", "ak"[i%2], i), entry.LoggedTime(1_000_000+i*i%601)))
	}
	for range 200 * pageScale {
		entries = append(entries, prepare(b.sequence, "value"))
		b.sequence++
	}
	b.testFile = newTestFile(t, entries...)
	return b
}

// nextEntry returns the next entry. It sets every field: an expiry, a request of one of many
// stores, an idempotency key.
func (b *busyFile) nextEntry(key string, expires entry.LoggedTime) *entry.Entry {
	e := put(b.sequence, key, fmt.Sprintf("%0*d", 60+b.random.IntN(80), b.sequence))
	e.LoggedAt = entry.LoggedTime(b.sequence)
	e.Expires = expires
	e.Request.Origin = partition.StoreID(b.sequence*0x9e3779b97f4a7c15>>32%uint64(300*pageScale) + 1)
	e.LowestOpen = 0
	e.Idempotency = &entry.Idempotency{Fingerprint: entry.Fingerprint{byte(b.sequence)}}
	binary.BigEndian.PutUint64(e.Idempotency.ID[:], b.sequence*0x9e3779b97f4a7c15)
	b.sequence++
	return e
}

// flushSome changes a few keys, some lower and some higher than the others, and flushes them.
func (b *busyFile) flushSome() {
	b.t.Helper()
	var entries []*entry.Entry
	for range 1 + b.random.IntN(4) {
		e := b.nextEntry(fmt.Sprintf("%c-%02d", "0cmz"[b.random.IntN(4)], b.random.IntN(30)), 0)
		switch b.random.IntN(4) {
		case 0:
			e.Kind = entry.Delete
			e.Value = nil
		case 1:
			e.Expires = entry.LoggedTime(b.random.IntN(2_000_000) + 1)
		}
		entries = append(entries, e)
	}
	b.writeLock.Lock()
	defer b.writeLock.Unlock()
	b.flush(entries...)
}

// pass scrubs the whole file, one leaf in each step, and calls between before each step.
func (b *busyFile) pass(between func(step int)) (steps int, err error) {
	b.writeLock.Lock()
	s, err := b.BeginScrub(1, 1, nil)
	b.writeLock.Unlock()
	if err != nil {
		return 0, err
	}
	defer s.Close()
	for done := false; !done; steps++ {
		between(steps)
		if _, done, err = s.Step(1); err != nil {
			return steps, err
		}
	}
	return steps, nil
}

// flushAllowingCorruption flushes one key. The flush may fail because the file is corrupt.
func (b *busyFile) flushAllowingCorruption() {
	if err := b.tryFlush(b.nextEntry("m-00", 0)); err != nil && !disk.IsCorrupt(err) {
		b.t.Error(err)
	}
}

func (b *busyFile) page(id int) []byte {
	b.t.Helper()
	return readFile(b.t, b.path)[id*pageSize:][:pageSize]
}

func (b *busyFile) writeBytes(id, at int, content ...byte) {
	b.t.Helper()
	file, err := os.OpenFile(b.path, os.O_RDWR, 0)
	if err != nil {
		b.t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt(content, int64(id*pageSize+at)); err != nil {
		b.t.Fatal(err)
	}
}

// pagesOf returns the page IDs of a bucket's tree.
func (b *busyFile) pagesOf(kind bucketKind) (branches, leaves []int) {
	b.t.Helper()
	r := pageReader{file: b.handle, pageSize: pageSize}
	var newest boltMeta
	for which := range uint64(2) {
		m, ok, err := r.readMetaPage(which)
		if err != nil || !ok {
			b.t.Fatal(ok, err)
		}
		if m.txID > newest.txID {
			newest = m
		}
	}

	r.pageCount = newest.pageCount
	buckets, err := r.readBuckets(newest.root)
	if err != nil {
		b.t.Fatal(err)
	}

	var visit func(id uint64, level int)
	visit = func(id uint64, level int) {
		p, err := r.readPage(id, level)
		if err != nil {
			b.t.Fatal(err)
		}
		if p.flags == leafPage {
			leaves = append(leaves, int(id))
			return
		}

		branches = append(branches, int(id))
		all, err := p.elements(pageSize)
		if err != nil {
			b.t.Fatal(err)
		}
		for _, e := range all {
			visit(e.child, level+1)
		}
	}

	visit(buckets[string(bucketNames[kind])].pageID, 0)
	return branches, leaves
}

// corruption corrupts a page of a bucket.
type corruption struct {
	what     string
	onBranch bool // the page is a branch, not a leaf
	apply    func(b *busyFile, kind bucketKind, page []byte, id int)
}

var corruptions = []corruption{
	{"bit of a key flipped", false, func(b *busyFile, _ bucketKind, page []byte, id int) {
		at, keySize, _ := itemOffset(page, 1)
		b.writeBytes(id, at+keySize-1, page[at+keySize-1]^1)
	}},
	{"bit of a value flipped", false, func(b *busyFile, _ bucketKind, page []byte, id int) {
		at, keySize, size := itemOffset(page, 1)
		b.writeBytes(id, at+keySize+size-1, page[at+keySize+size-1]^1)
	}},
	{"item hidden", false, func(b *busyFile, _ bucketKind, page []byte, id int) {
		binary.NativeEndian.PutUint16(page[10:], binary.NativeEndian.Uint16(page[10:])-1)
		b.writeBytes(id, 10, page[10:12]...)
	}},
	{"item replaced by a valid older one", false, func(b *busyFile, kind bucketKind, page []byte, id int) {
		at, keySize, size := itemOffset(page, 1)
		b.writeBytes(id, at, alteredItem(b.t, kind, page[at:at+keySize], page[at+keySize:][:size])...)
	}},
	{"leaf replaced by another leaf", false, func(b *busyFile, kind bucketKind, page []byte, id int) {
		_, leaves := b.pagesOf(kind)
		other := b.page(leaves[0])
		b.writeBytes(id, 8, other[8:]...) // all but the page ID
	}},
	{"branch key out of order", true, func(b *busyFile, _ bucketKind, page []byte, id int) {
		at := pageHeaderSize + pageElementSize
		at += int(binary.NativeEndian.Uint32(page[at:]))
		b.writeBytes(id, at, page[at]^0x40)
	}},
	{"branch key changed", true, func(b *busyFile, _ bucketKind, page []byte, id int) {
		at := pageHeaderSize + pageElementSize
		size := int(binary.NativeEndian.Uint32(page[at+4:]))
		at += int(binary.NativeEndian.Uint32(page[at:])) + size - 1
		b.writeBytes(id, at, page[at]+1)
	}},
	{"children of a branch swapped", true, func(b *busyFile, _ bucketKind, page []byte, id int) {
		one := pageHeaderSize + pageElementSize + 8
		two := pageHeaderSize + 2*pageElementSize + 8
		b.writeBytes(id, one, page[two:two+8]...)
		b.writeBytes(id, two, page[one:one+8]...)
	}},
	{"child of a branch hidden", true, func(b *busyFile, _ bucketKind, page []byte, id int) {
		binary.NativeEndian.PutUint16(page[10:], binary.NativeEndian.Uint16(page[10:])-1)
		b.writeBytes(id, 10, page[10:12]...)
	}},
}

// itemOffset returns the offset of item n of a leaf, and the sizes of its key and value.
func itemOffset(page []byte, n int) (at, keySize, size int) {
	h := pageHeaderSize + n*pageElementSize
	return h + int(binary.NativeEndian.Uint32(page[h+4:])), int(binary.NativeEndian.Uint32(page[h+8:])), int(binary.NativeEndian.Uint32(page[h+12:]))
}

// alteredItem returns a different valid item of the same size.
func alteredItem(t *testing.T, kind bucketKind, key, stored []byte) []byte {
	t.Helper()
	var other []byte
	switch kind {
	case dataKind:
		value, v, err := decodeValue(key, stored)
		if err != nil {
			t.Fatal(err)
		}
		v.Sequence ^= 1
		other = append(append([]byte(nil), key...), appendValue(nil, key, v, value)...)
	case expiryKind:
		k := append([]byte(nil), key...)
		k[7] ^= 1
		other = append(k, indexValue(k)...)
	case requestKind:
		origin, s, err := decodeSessionItem(key, stored)
		if err != nil {
			t.Fatal(err)
		}
		s.results[0].result.Existed = !s.results[0].result.Existed
		other = append(append([]byte(nil), key...), s.encode(origin)...)
	case idempotencyKind:
		block := append([]byte(nil), stored[:len(stored)-4]...)
		block[len(block)-1] ^= 1 // whether the key of the last result existed
		other = append(append([]byte(nil), key...), sealBlock(key, block)...)
	case twoPhaseKind:
		e, err := decodeTwoPhaseItem(key, stored)
		if err != nil {
			t.Fatal(err)
		}
		e.Sequence ^= 1
		other = e.AppendTo(append([]byte(nil), key...))
	}

	if len(other) != len(key)+len(stored) {
		t.Fatalf("altered item has %d bytes, want %d", len(other), len(key)+len(stored))
	}
	return other
}
