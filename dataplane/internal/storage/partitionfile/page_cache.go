package partitionfile

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// A goroutine keeps its processor during a page fault, so two cold reads would stall a node with two CPUs. Readers
// therefore touch a part of the memory map only after pageCache.load has found it in the page cache or read it in.

// Reader identifies the purpose of a read. All readers except CacheOnly may wait for the disk.
type Reader uint8

// The purposes of a read.
const (
	ForRequest     Reader = iota // a client's request for particular keys
	ForList                      // a client's list request or SCAN command
	ForExecutor                  // an executor waits only for a page that has left the cache since ForRequest loaded it
	ForFlush                     // a flush, which reads the pages that it changes
	ForExpiry                    // the search for expired values
	ForMaintenance               // opening, scrubbing, compacting or sending a file
	CacheOnly                    // the read fails with ErrCold instead of waiting
	forPrefetch                  // like CacheOnly, but the system begins to read the missing pages
)

// ReaderNames lists the names of the readers that may wait.
var ReaderNames = [CacheOnly]string{"request", "list", "executor", "flush", "expiry", "maintenance"}

// ErrCold is returned by a CacheOnly read that would have to wait for the disk.
var ErrCold = errors.New("not in the page cache")

const (
	// groupPages is how many pages one system call checks.
	groupPages = 32
	// periodShift is where the period begins in a word of pageCache.groups, above the bits of the pages.
	periodShift = groupPages
	// trustPeriod is the longest time for which a page counts as cached after a check. A check for each use would
	// double the CPU time of a lookup. A page that is evicted earlier costs a page fault.
	trustPeriod = time.Second
	// maxReadBytes limits one read, so that a large value does not fill the disk's queue.
	maxReadBytes = 256 << 10
	// maxPrefetchBytes is how much Linux reads for one madvise call with the default read_ahead_kb.
	maxPrefetchBytes = 128 << 10
)

var (
	systemPageSize  = os.Getpagesize()
	periodZeroStart = time.Now().Add(-trustPeriod)
	readBuffers     = sync.Pool{New: func() any { return new([maxReadBytes]byte) }}
)

// period numbers the intervals of length trustPeriod since the process started. The first one is 1, so that a zero
// word in pageCache.groups counts as expired.
type period uint32

func currentPeriod() period { return period(time.Since(periodZeroStart) / trustPeriod) }

// pageCache knows which of the system's pages of one mapped file are cached. It is safe for concurrent use.
type pageCache struct {
	file   *os.File
	onWait func(Reader, time.Duration) // nil unless the waits are observed

	address atomic.Uintptr // where the latest transaction found the memory map
	pages   atomic.Int64   // the most system pages that any transaction has found in use
	// groups holds one word per groupPages pages. Its high half is the period of the last check, and its low half has
	// a bit for each page that was found in the cache in that period.
	groups atomic.Pointer[[]atomic.Uint64]
}

// ObserveWaits makes the file report each wait for the disk. It must be called before other goroutines use the file.
func (f *File) ObserveWaits(onWait func(Reader, time.Duration)) { f.cache.onWait = onWait }

// setMap records the address of the memory map, and how many of its bytes are in use.
func (c *pageCache) setMap(address uintptr, size int) {
	// A transaction checks the meta pages before it learns that a commit has moved the map. What it has found at the
	// former address says nothing about the file.
	if former := c.address.Swap(address); former != address {
		c.groups.Store(nil)
	}
	if pages := int64(size / systemPageSize); pages > c.pages.Load() {
		c.pages.Store(pages)
	}
}

// load brings the bytes in [from, to) into the page cache, and reports whether it has waited.
func (c *pageCache) load(reader Reader, now period, from, to int) (hasWaited bool, err error) {
	for page := from / systemPageSize; page*systemPageSize < to; page++ {
		if c.isKnown(page, now) || c.probe(page, now) {
			continue
		}

		start := page * systemPageSize
		size := min(to-start, maxReadBytes)
		if reader == forPrefetch {
			c.prefetch(start, start+size)
		}
		if reader == forPrefetch || reader == CacheOnly {
			return false, ErrCold
		}

		if err := c.read(reader, start, size); err != nil {
			return true, err
		}
		hasWaited = true

		lastRead := (start + size - 1) / systemPageSize
		for loaded := page; loaded <= lastRead; loaded++ {
			c.group(loaded).Or(bitOf(loaded))
		}
		page = lastRead
	}
	return hasWaited, nil
}

// bitOf returns the bit that stands for a page in the word of its group.
func bitOf(page int) uint64 { return 1 << (uint(page) % groupPages) }

// group returns the word that covers a page. When the table grows, it starts out empty, which only costs extra checks.
func (c *pageCache) group(page int) *atomic.Uint64 {
	i := page / groupPages
	groups := c.groups.Load()
	if groups == nil || i >= len(*groups) {
		groups = new(make([]atomic.Uint64, i+i/4+1)) // with spare words, so that a growing file rarely resets the table
		c.groups.Store(groups)
	}
	return &(*groups)[i]
}

// isKnown reports whether a page was found in the page cache in this period.
func (c *pageCache) isKnown(page int, now period) bool {
	i := uint(page) / groupPages
	groups := c.groups.Load()
	if groups == nil || i >= uint(len(*groups)) {
		return false
	}
	word := (*groups)[i].Load()
	return period(word>>periodShift) >= now && word&bitOf(page) != 0
}

// probe reports whether a page is in the page cache, and records the answer in groups. If the page's whole group is
// cached, one check covers all these pages. Otherwise memory may be short, so each page is checked and touched when it
// is used.
func (c *pageCache) probe(page int, now period) bool {
	group := c.group(page)
	checkedAt := period(group.Load() >> periodShift)
	switch {
	case checkedAt < now:
		return c.probeGroup(group, page, now)
	case c.missing(page, 1) != 0: // only this page needs a new check
		return false
	}

	c.touch(page)
	group.Or(bitOf(page))
	return true
}

// probeGroup is probe for the first use of a group in a period. It checks all pages of the group, and resets its word.
func (c *pageCache) probeGroup(group *atomic.Uint64, page int, now period) bool {
	first := page - page%groupPages
	filePages := max(int(c.pages.Load()), page+1)
	count := min(groupPages, filePages-first)
	missing := c.missing(first, count)

	checkedNow := uint64(now) << periodShift
	if missing == 0 {
		allPages := uint64(1)<<count - 1
		group.Store(checkedNow | allPages)
		return true
	}

	group.Store(checkedNow)
	if missing&bitOf(page) != 0 {
		return false
	}
	c.touch(page)
	group.Or(bitOf(page))
	return true
}

// missing asks the system about count pages, and returns a bit for each one that is not cached.
func (c *pageCache) missing(first, count int) uint64 {
	return uint64(disk.MissingPages(c.address.Load()+uintptr(first*systemPageSize), count))
}

// isAnyMissing reports whether any part of a range of bytes is not in the page cache.
func (c *pageCache) isAnyMissing(from, size int) bool {
	for page := from / systemPageSize; page*systemPageSize < from+size; page++ {
		if c.missing(page, 1) != 0 {
			return true
		}
	}
	return false
}

// touch tells the kernel that a cached page is in use. Linux ignores accesses through bbolt's memory map, which is
// marked MADV_RANDOM, and would evict the root of a tree as readily as any leaf.
func (c *pageCache) touch(page int) {
	var b [1]byte
	_, _ = c.file.ReadAt(b[:], int64(page*systemPageSize)) // an error surfaces when the page is used
}

// blockingReads limits the goroutines of the process that wait in pread. Go takes the processor from a system call
// only after up to 20 ms, so reads of 1 ms would occupy all processors, as page faults do. Without the limit, reads of
// cached pages took a second on two processors, and the disk received only one request at a time.
var blockingReads = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/4))

// maxReadSlotWait is how long a read waits for blockingReads, so that one bad block does not stop all reads.
const maxReadSlotWait = 50 * time.Millisecond

// acquireReadSlot takes a slot of blockingReads, and reports whether it got one. If it has to wait, it first prefetches
// the given bytes, so that the disk reads them meanwhile.
func (c *pageCache) acquireReadSlot(from, size int) bool {
	select {
	case blockingReads <- struct{}{}:
		return true
	default:
	}

	c.prefetch(from, from+size)
	select {
	case blockingReads <- struct{}{}:
		return true
	case <-time.After(maxReadSlotWait):
		return false
	}
}

// read waits until the disk has delivered a part of the file to the page cache.
func (c *pageCache) read(reader Reader, from, size int) error {
	start := time.Now()
	if reader != ForExecutor { // an executor serves many partitions, so it must not queue behind other reads
		if c.acquireReadSlot(from, size) {
			defer func() { <-blockingReads }()
		}
	}

	buffer := readBuffers.Get().(*[maxReadBytes]byte)
	defer readBuffers.Put(buffer)
	_, err := c.file.ReadAt(buffer[:size], int64(from))
	if c.onWait != nil {
		c.onWait(reader, time.Since(start))
	}

	if errors.Is(err, unix.ENOMEM) {
		return nil // the file is intact, and the page fault waits for memory
	}
	if err != nil && !IsClosed(err) {
		return fmt.Errorf("%w: byte %d cannot be read: %s", disk.ErrCorrupt, from, err.Error())
	}
	return err
}

// prefetch asks the system to read a part of the file soon.
func (c *pageCache) prefetch(from, to int) {
	from -= from % systemPageSize // madvise requires this alignment, but the file's pages may be smaller
	for ; from < to; from += maxPrefetchBytes {
		size := min(maxPrefetchBytes, to-from)
		address := c.address.Load() + uintptr(from)
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, address, uintptr(size), unix.MADV_WILLNEED) // this is only a hint
	}
}
