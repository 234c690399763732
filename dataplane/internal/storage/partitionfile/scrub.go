package partitionfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// Scrub verifies one partition's file in many steps. It reads the disk, not the page cache. Its first phase, the sweep,
// verifies the leaves in the order of the file. Its second phase walks the tree of each bucket in key order, and
// compares the bucket's sum. A Scrub is not safe for concurrent use.
type Scrub struct {
	file       *File
	partition  partition.ID // the file's meta record must name this partition and generation
	generation uint64
	direct     *os.File // a descriptor that bypasses the page cache; nil without O_DIRECT

	pages      pageReader
	scan       scrubScan // the progress, which the scrub shares with flushes
	freelist   *freelist // the freelist of transaction freelistTx; nil before the scrub has read it
	freelistTx int

	batchBytes int64 // the argument of the running Step
}

// BeginScrub begins to verify the file, which must belong to the given partition and generation. The caller holds the
// write lock, because a flush that is already running would not announce its changes.
func (f *File) BeginScrub(id partition.ID, generation uint64, memory *PageMemory) (*Scrub, error) {
	s := &Scrub{file: f, partition: id, generation: generation, direct: f.openDirect()}
	s.pages = pageReader{file: cmp.Or(s.direct, f.handle), pageSize: f.pageSize, reserved: reservation{memory: memory}}

	err := s.checkMetaPages()
	if disk.IsCorrupt(err) && s.direct != nil {
		_ = datadir.Sync(s.direct) // see Step for why a sync precedes the second attempt
		err = s.checkMetaPages()
	}
	if err != nil {
		s.Close()
		return nil, err
	}

	s.scan.sweep.plan = f.planFileSweep()
	f.scrubScan.Store(&s.scan)
	return s, nil
}

// openDirect returns a descriptor that bypasses the page cache, or nil if that is impossible. O_DIRECT may require
// reads to be aligned to the system's pages, which a file from another machine does not guarantee.
func (f *File) openDirect() *os.File {
	direct := disk.OpenDirect(f.handle)
	if direct == nil || f.pageSize >= systemPageSize {
		return direct
	}

	_, err := direct.ReadAt(alignedBuffer(f.pageSize, f.pageSize), int64(f.pageSize))
	if errors.Is(err, syscall.EINVAL) {
		_ = direct.Close() // nothing was written
		return nil
	}
	return direct
}

// Close ends the scrub.
func (s *Scrub) Close() {
	s.file.scrubScan.Store(nil)
	if s.direct != nil {
		_ = s.direct.Close() // the scrub has only read
	}
}

// checkMetaPages verifies both of bbolt's meta pages; bbolt needs the older one after a crash. A
// crash may leave one meta page invalid until the next flush writes that page, so an invalid page counts as corruption
// only if both were valid before. checkMetaPages updates File.metaPagesValid for the next check.
func (s *Scrub) checkMetaPages() error {
	valid := 0
	for which := range uint64(metaPages) {
		_, ok, err := s.pages.readMetaPage(which)
		if err != nil {
			return err
		}
		if ok {
			valid++
		}
	}

	if valid < metaPages && s.file.metaPagesValid.Load() {
		return fmt.Errorf("%s: %w: a meta page has a wrong checksum", s.file.path, disk.ErrCorrupt)
	}
	s.file.metaPagesValid.Store(valid == metaPages)
	return nil
}

// Step verifies about batch bytes in one read transaction, or sweeps twice as many without one. It returns how many
// bytes it read, and whether it reached the file's end.
func (s *Scrub) Step(batch int64) (read int64, done bool, err error) {
	defer s.releaseLargeBuffers()
	s.batchBytes = batch
	s.scan.sweep.large = nil
	before := s.pages.bytesRead

	if !s.scan.sweep.isDone {
		s.scan.sweep.step(&s.pages, 2*int(batch))
		return s.pages.bytesRead - before, false, nil
	}

	done, err = s.scrubBatch()
	if disk.IsCorrupt(err) && s.direct != nil {
		// Flushed pages may not be on the disk yet, so the scrub syncs and reads again before it
		// reports corruption. It ignores an error of this sync, because the next flush gets the
		// same error on its own descriptor.
		_ = datadir.Sync(s.direct)
		s.freelist = nil // the freelist was read before the sync
		done, err = s.scrubBatch()
	}
	return s.pages.bytesRead - before, done, err
}

// releaseLargeBuffers frees the buffers that need a memory reservation, so that the scrub holds none between steps.
func (s *Scrub) releaseLargeBuffers() {
	for i, b := range s.pages.buffers {
		if len(b) > maxKeptBuffer {
			s.pages.buffers[i] = nil
		}
	}
	if cap(s.scan.sweep.buffer) > maxKeptBuffer {
		s.scan.sweep.buffer = nil
	}
	s.pages.reserved.release()
}

// scrubBatch reads one transaction. If it meets a large leaf, it waits for memory outside the transaction, and retries.
func (s *Scrub) scrubBatch() (done bool, err error) {
	for {
		done, err = s.tryBatch()
		size, needsMemory := errors.AsType[largePageError](err)
		if !needsMemory {
			return done, err
		}
		s.pages.reserved.grow(int64(size))
	}
}

// tryBatch is one attempt of scrubBatch. An error leaves the scan's position unchanged.
func (s *Scrub) tryBatch() (done bool, err error) {
	err = recoverFault(s.file.path, func() error {
		var tx *mappedTx
		at, sums, err := s.scan.begin(func() (txID int, err error) {
			if tx, err = s.file.beginRead(ForMaintenance); err != nil {
				return 0, err
			}
			return tx.bolt.ID(), nil
		})
		if err != nil {
			return err
		}
		defer s.file.endRead(tx)
		defer func() { s.scan.end(at, sums) }()

		newSums := sums // a failed read must not leave its partial sums behind
		to, err := s.readFrom(tx.bolt.ID(), at, &newSums)
		if err != nil {
			return err
		}

		// The deferred call stores the progress.
		at = to
		sums = newSums
		done = to.isAtEnd()
		return nil
	})
	return done, err
}

// readFrom reads a transaction, starting at position at, and adds the items to sums. It returns the
// new position. The position is unchanged if flushes have replaced the transaction's meta page.
func (s *Scrub) readFrom(txID int, at scanPosition, sums *bucketSums) (scanPosition, error) {
	root, current, err := s.enterTx(txID)
	if err != nil || !current {
		return at, err
	}

	buckets, err := s.pages.readBuckets(root)
	if err != nil {
		return at, err
	}
	want, err := s.readMeta(buckets)
	if err != nil {
		return at, err
	}

	for name := range buckets {
		if !isKnownBucket(name) {
			return at, fmt.Errorf("%w: it has an unknown bucket %q", disk.ErrCorrupt, name)
		}
	}
	return s.verifyBuckets(buckets, &want.sums, at, sums)
}

// enterTx prepares s.pages for reading a transaction, and returns the root from its meta page. current is false if two
// later flushes have replaced the meta page.
func (s *Scrub) enterTx(txID int) (root uint64, current bool, err error) {
	m, valid, err := s.pages.readMetaPage(uint64(txID) % metaPages)
	if err != nil {
		return 0, false, err
	}
	if !valid || m.txID != uint64(txID) {
		if s.hasLaterCommit(txID) {
			return 0, false, nil
		}
		return 0, false, fmt.Errorf("%w: the meta page of transaction %d is invalid", disk.ErrCorrupt, txID)
	}

	s.pages.pageCount = m.pageCount
	if err := s.useFreelist(txID, m.freelist); err != nil {
		return 0, false, err
	}
	return m.root, true, nil
}

// hasLaterCommit reports whether the other meta page is newer than that of a transaction. Commits alternate between
// the two pages, so the next flush may then have overwritten the transaction's own.
func (s *Scrub) hasLaterCommit(txID int) bool {
	next, valid, err := s.pages.readMetaPage(uint64(txID+1) % metaPages)
	return err == nil && valid && next.txID > uint64(txID)
}

// useFreelist reads and verifies the freelist once per scrub. As long as the scrub reads the same transaction, s.pages
// rejects the pages in that list.
func (s *Scrub) useFreelist(txID int, pageID uint64) error {
	s.pages.freelist = nil
	if s.freelist == nil {
		free, err := s.pages.readFreelist(pageID)
		if err != nil {
			return err
		}
		s.freelist = free
		s.freelistTx = txID
	}
	if s.freelistTx == txID { // a later transaction may rightly use pages that this freelist contains
		s.pages.freelist = s.freelist
	}
	return nil
}

// verifyBuckets verifies one batch of items from a position on, adds them to sums, and returns the position after the
// batch. At the end of each bucket it compares the sum with the wanted one.
func (s *Scrub) verifyBuckets(
	buckets map[string]bucketRoot, want *bucketSums, at scanPosition, sums *bucketSums,
) (scanPosition, error) {
	until := s.pages.bytesRead + s.batchBytes
	for ; !at.isAtEnd(); at = at.nextBucket() {
		if b, exists := buckets[string(bucketNames[at.kind])]; exists {
			sum, next, err := s.walkBucket(b, at, until)
			sums[at.kind] += sum
			if errors.Is(err, errBatchFull) {
				return next, nil
			}
			if err != nil {
				return at, err
			}
		}
		if err := want.verify(at.kind, sums[at.kind]); err != nil {
			return at, err
		}
	}
	return at, nil
}

// walkBucket verifies the items of a bucket from a position on, and returns their sum. It does not read the leaves that
// the sweep has verified. If it reaches the limit for bytesRead, it returns errBatchFull and where to continue.
func (s *Scrub) walkBucket(b bucketRoot, at scanPosition, until int64) (sum uint64, next scanPosition, err error) {
	w := treeWalk{pages: &s.pages, from: at.key, until: until}
	w.item = func(k, v []byte) error {
		sum += itemSum(at.kind, k, v)
		s.scan.sweep.large.note(at.kind, k, v)
		return checkItem(at.kind, k, v)
	}
	w.skipLeaf = func(id uint64, low, high []byte) bool {
		leafSum, isProven := s.scan.sweep.sumOf(id, at.kind, low, high, s.pages.freelist)
		sum += leafSum // the sum is zero unless it is proven
		return isProven
	}

	err = w.visitBucket(b)
	return sum, scanPosition{kind: at.kind, key: w.next}, err
}

func isKnownBucket(name string) bool {
	for _, n := range bucketNames {
		if name == string(n) {
			return true
		}
	}
	return name == string(metaBucket)
}

// readMeta reads the meta record, and verifies that the record belongs to the expected replica.
func (s *Scrub) readMeta(buckets map[string]bucketRoot) (m Meta, err error) {
	found := 0
	w := treeWalk{pages: &s.pages, item: func(k, v []byte) error {
		found++
		if !bytes.Equal(k, metaKey) {
			return fmt.Errorf("%w: bucket %s has an unknown key %q", disk.ErrCorrupt, metaBucket, k)
		}
		m, err = decodeMeta(v)
		return err
	}}

	if b, exists := buckets[string(metaBucket)]; exists {
		w.until = s.pages.bytesRead + s.batchBytes
		if err := w.visitBucket(b); err != nil {
			return m, err
		}
	}

	isExpectedReplica := m.Partition == s.partition && m.Generation == s.generation
	if found != 1 || !isExpectedReplica {
		return m, fmt.Errorf("%w: it has %d meta records, of %s, generation %d; want one of %s, generation %d",
			disk.ErrCorrupt, found, m.Partition, m.Generation, s.partition, s.generation)
	}
	return m, nil
}
