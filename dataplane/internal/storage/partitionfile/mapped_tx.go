package partitionfile

import (
	"bytes"
	"fmt"
	"slices"
	"unsafe"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// mappedTx reads the state at the beginning of a bbolt transaction from the memory map, without taking page faults.
// Like bbolt's, its methods and cursors panic when they fail, so that a failure never looks like the end of a bucket.
// They must therefore run under recoverFault. A mappedTx is not safe for concurrent use.
type mappedTx struct {
	bolt   *bbolt.Tx
	file   *File
	reader Reader
	data   []byte // the pages in use
	root   uint64 // page ID of the list of buckets
	now    period // the coarse time by which checks of the page cache expire; cursors update it at each leaf
	waits  int    // how often the transaction has waited for the disk

	committedID int         // the ID of the commit whose state the transaction reads
	freelistID  uint64      // page ID of that commit's freelist
	free        freePages   // empty until the first cursor
	roots       *knownRoots // the newest known roots when the transaction began, or nil
}

// readFailure is the value with which a mappedTx panics. recoverFault turns it back into an error.
type readFailure struct{ err error }

// must aborts the read with a readFailure if err is not nil.
func must(err error) {
	if err != nil {
		panic(readFailure{err})
	}
}

// mapTx returns the mappedTx of a transaction. It is valid until the transaction commits or ends. The caller holds
// f.gate, so no write transaction can begin that would overwrite the meta page.
func (f *File) mapTx(tx *bbolt.Tx, reader Reader) *mappedTx {
	address := f.db.Info().Data
	size := int(tx.Size())
	f.cache.setMap(address, size)
	data := unsafe.Slice((*byte)(unsafe.Add(nil, address)), size)

	committedID := tx.ID()
	if tx.Writable() {
		committedID--
	}
	metaID := committedID % metaPages // transactions write the meta pages in turn

	return &mappedTx{
		bolt:        tx,
		file:        f,
		reader:      reader,
		data:        data,
		root:        uint64(tx.Cursor().Bucket().Root()),
		now:         currentPeriod(),
		committedID: committedID,
		freelistID:  freelistOf(data[metaID*f.pageSize:]),
		roots:       f.roots.Load(),
	}
}

// load brings a part of data into the page cache, and returns the part.
func (t *mappedTx) load(part []byte) []byte {
	if len(part) == 0 {
		return part
	}

	partAddress := uintptr(unsafe.Pointer(unsafe.SliceData(part)))
	mapAddress := uintptr(unsafe.Pointer(unsafe.SliceData(t.data)))
	from := int(partAddress - mapAddress)
	hasWaited, err := t.file.cache.load(t.reader, t.now, from, from+len(part))
	must(err)
	if hasWaited {
		t.waits++
	}
	return part
}

// maxWholePage is the size up to which a page is loaded with all its overflow pages, in bytes. Of a larger page, a
// cursor loads only the keys and values that it needs.
const maxWholePage = 64 << 10

// page returns a leaf or a branch.
func (t *mappedTx) page(id uint64) page {
	size := t.file.pageSize
	count := uint64(len(t.data) / size)
	must(checkPageID(id, count))
	if t.free.contains(id) {
		must(corruptPage(id, "a page refers to it, but it is listed as free"))
	}

	rest := t.data[int(id)*size:]
	p := decodePage(t.load(rest[:size]))
	must(p.checkHeader(id, count))
	must(p.checkKind())
	must(p.checkCount())

	end := int(p.overflow()+1) * size
	p.b = rest[:end:end]
	if end > size && end <= maxWholePage {
		t.load(p.b)
	}
	return p
}

// cursor returns a cursor of a bucket, or nil if the bucket does not exist.
func (t *mappedTx) cursor(bucket []byte) *cursor {
	if t.free.bits == nil {
		t.loadFreePages()
	}

	// The same cursor first searches the list of buckets, and is then pointed at the bucket.
	c := &cursor{tx: t, root: bucketRoot{pageID: t.root}, isBucketList: true, path: make([]place, 0, usualTreeDepth)}
	value := c.Get(bucket)
	if value == nil {
		must(c.ForEach(checkBucketName)) // a damaged name would hide the bucket
		return nil
	}

	root, err := decodeBucket(bucket, value)
	must(err)
	must(t.checkRoot(bucket, root))
	*c = cursor{tx: t, root: root, path: c.path}
	return c
}

func checkBucketName(name, _ []byte) error {
	isKnown := func(known []byte) bool { return bytes.Equal(name, known) }
	if !isKnown(metaBucket) && !slices.ContainsFunc(bucketNames[:], isKnown) {
		return fmt.Errorf("%w: unknown bucket %q", disk.ErrCorrupt, name)
	}
	return nil
}

// requiredCursor returns a cursor of a bucket that every file must contain.
func (t *mappedTx) requiredCursor(bucket []byte) *cursor {
	c := t.cursor(bucket)
	if c == nil {
		must(fmt.Errorf("%w: bucket %s is missing", disk.ErrCorrupt, bucket))
	}
	return c
}

// values returns a cursor of the data bucket that loads only the header of a large value. The caller loads the rest.
func (t *mappedTx) values() *cursor {
	c := t.requiredCursor(dataBucket)
	c.loadsOnlyHeaders = true
	c.mustCountKeys = true
	return c
}

// meta returns the meta record.
func (t *mappedTx) meta() (Meta, error) { return decodeMeta(t.requiredCursor(metaBucket).Get(metaKey)) }

// prefetch runs a read up to its first page that is not cached, and asks the system to fetch that page. It ignores
// errors, because the caller repeats the read later and meets them again.
func (t *mappedTx) prefetch(read func()) {
	reader := t.reader
	t.reader = forPrefetch
	_ = recoverFault(t.file.path, func() error {
		read()
		return nil
	})
	t.reader = reader
}

// lookaheadReads is how many reads a flush or the expiry loader submits to the disk at a time.
const lookaheadReads = 16

// lookahead lets the disk work in parallel for a series of reads that are known in advance. It costs nothing while
// all pages are cached. The zero value is ready for one transaction.
type lookahead struct {
	waits int // mappedTx.waits at the last prefetch
	pause int // this many reads pass before the next prefetch
}

// advance must be called before each read. left is the number of remaining reads, and read(i) performs the i-th of
// them. Successive rounds of prefetches overlap, so that a read with two missing pages has both fetched.
func (l *lookahead) advance(tx *mappedTx, left int, read func(i int)) {
	l.pause--
	hasWaitedAgain := tx.waits != l.waits
	if l.pause > 0 || !hasWaitedAgain {
		return
	}

	for i := range min(left, lookaheadReads) {
		tx.prefetch(func() { read(i) })
	}
	l.waits = tx.waits
	l.pause = lookaheadReads / 2
}
