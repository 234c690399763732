package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// scrubBatchBytes is about how many bytes are read in one transaction. Longer ones would make the
// file grow.
const scrubBatchBytes = 128 << 10

// fileScrub verifies one partition's file in many steps.
type fileScrub struct {
	file       *partitionFile
	expected   fileMeta // only partition and generation
	direct     *os.File // reads past the page cache; nil if the file system cannot do that
	pages      pageReader
	batch      int64 // bytes read in one transaction, about
	scan       scrubScan
	freelist   *freelist // as of transaction freelistTx
	freelistTx int       // 0 before the freelist is read
}

// beginScrub begins to verify the file. The caller holds the handle's fileMu.
func (f *partitionFile) beginScrub(id partition.ID, generation uint64) (*fileScrub, error) {
	s := &fileScrub{file: f, expected: fileMeta{partition: id, generation: generation}, direct: disk.OpenDirect(f.handle), batch: scrubBatchBytes}
	s.pages = pageReader{file: cmp.Or(s.direct, f.handle), pageSize: f.pageSize}
	err := s.checkMetaPages()
	if isCorruption(err) && s.direct != nil {
		_ = s.direct.Sync() // see step
		err = s.checkMetaPages()
	}
	if err != nil {
		s.close()
		return nil, err
	}
	f.scrubScan.Store(&s.scan)
	return s, nil
}

func (s *fileScrub) close() {
	s.file.scrubScan.Store(nil)
	if s.direct != nil {
		_ = s.direct.Close() // only read from
	}
}

// checkMetaPages verifies both of bbolt's meta pages; bbolt needs the older one after a crash. A
// crash may leave one of them invalid until the next flush writes it.
func (s *fileScrub) checkMetaPages() error {
	valid := 0
	for which := range uint64(2) {
		_, ok, err := s.pages.readMetaPage(which)
		if err != nil {
			return err
		}
		if ok {
			valid++
		}
	}
	if valid < 2 && s.file.metaPagesValid.Load() {
		return fmt.Errorf("%s: %w: a meta page has a wrong checksum", s.file.path, ErrCorrupt)
	}
	s.file.metaPagesValid.Store(valid == 2)
	return nil
}

// step verifies about batch bytes. It returns how many it read, and whether the file's end was
// reached.
func (s *fileScrub) step() (read int64, done bool, err error) {
	before := s.pages.bytesRead
	done, err = s.scrubBatch()
	if isCorruption(err) && s.direct != nil {
		// Flushed pages may not be on the disk yet. So the scrub syncs and reads again before it
		// reports corruption. It ignores an error of this sync, because the next flush gets the
		// same error on its own descriptor.
		_ = s.direct.Sync()
		s.freelist, s.freelistTx = nil, 0 // it was read before the sync
		done, err = s.scrubBatch()
	}
	return s.pages.bytesRead - before, done, err
}

// scrubBatch reads one transaction. After an error the scan is where it was.
func (s *fileScrub) scrubBatch() (done bool, err error) {
	err = recoverFault(s.file.path, func() error {
		var tx *bbolt.Tx
		committed := s.file.committedTx.Load()
		at, sums, err := s.scan.begin(func() (txID int, err error) {
			if tx, err = s.file.db.Begin(false); err != nil {
				return 0, err
			}
			return tx.ID(), nil
		})
		if err != nil {
			return err
		}
		defer tx.Rollback() //nolint:errcheck // a read transaction has nothing to lose
		to := at
		defer func() {
			if err == nil {
				at = to
			}
			s.scan.end(at, sums)
		}()
		if err = s.file.checkCurrent(tx, committed); err != nil {
			return err
		}
		read := sums
		if to, err = s.readFrom(tx.ID(), at, &read); err == nil {
			sums = read
			done = to.kind == numBuckets
		}
		return err
	})
	return done, err
}

// readFrom reads a transaction, starting at position at, and adds the items to sums. It returns the
// new position. That is the same one if flushes have replaced the transaction's meta page.
func (s *fileScrub) readFrom(txID int, at scanPosition, sums *bucketSums) (scanPosition, error) {
	s.pages.window = s.pages.window[:0]
	root, current, err := s.readTx(txID)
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
			return at, fmt.Errorf("%w: it has an unknown bucket %q", ErrCorrupt, name)
		}
	}
	return s.readBuckets(buckets, &want.sums, at, sums)
}

// readTx reads the meta page of a transaction and returns its root. It verifies the freelist once
// in each pass. current is false if two later flushes have replaced the meta page.
func (s *fileScrub) readTx(txID int) (root uint64, current bool, err error) {
	m, valid, err := s.pages.readMetaPage(uint64(txID) % 2)
	if err != nil {
		return 0, false, err
	}
	if !valid || m.txID != uint64(txID) {
		if next, valid, err := s.pages.readMetaPage(uint64(txID+1) % 2); err == nil && valid && next.txID > uint64(txID) {
			return 0, false, nil
		}
		return 0, false, fmt.Errorf("%w: the meta page of transaction %d is invalid", ErrCorrupt, txID)
	}
	s.pages.pageCount, s.pages.freelist = m.pageCount, nil
	if s.freelistTx == 0 {
		if s.freelist, err = s.pages.readFreelist(m.freelist); err != nil {
			return 0, false, err
		}
		s.freelistTx = txID
	}
	if s.freelistTx == txID { // each flush writes a new freelist, for later transactions
		s.pages.freelist = s.freelist
	}
	return m.root, true, nil
}

// readBuckets reads the items of the buckets from a position on. At the end of each bucket it
// compares the sum with the wanted one.
func (s *fileScrub) readBuckets(buckets map[string]bucketRoot, want *bucketSums, at scanPosition, sums *bucketSums) (scanPosition, error) {
	until := s.pages.bytesRead + s.batch
	for ; at.kind < numBuckets; at = (scanPosition{kind: at.kind + 1}) {
		w := treeWalk{pages: &s.pages, from: at.key, batch: s.batch, until: until, item: func(k, v []byte) error {
			sums[at.kind] += itemSum(at.kind, k, v)
			return checkItem(at.kind, k, v)
		}}
		if b, there := buckets[string(bucketNames[at.kind])]; there {
			if err := w.visitBucket(b); errors.Is(err, errBatchFull) {
				return scanPosition{at.kind, w.next}, nil
			} else if err != nil {
				return at, err
			}
		}
		if err := want.verify(at.kind, sums[at.kind]); err != nil {
			return at, err
		}
	}
	return at, nil
}

func isKnownBucket(name string) bool {
	for _, n := range bucketNames {
		if name == string(n) {
			return true
		}
	}
	return name == string(metaBucket)
}

// readMeta reads the meta record, and verifies that it belongs to the expected replica.
func (s *fileScrub) readMeta(buckets map[string]bucketRoot) (m fileMeta, err error) {
	found := 0
	w := treeWalk{pages: &s.pages, batch: s.batch, item: func(k, v []byte) error {
		if found++; !bytes.Equal(k, metaKey) {
			return fmt.Errorf("%w: bucket %s has an unknown key %q", ErrCorrupt, metaBucket, k)
		}
		m, err = decodeFileMeta(v)
		return err
	}}
	b, there := buckets[string(metaBucket)]
	if there {
		w.until = s.pages.bytesRead + s.batch
		if err := w.visitBucket(b); err != nil {
			return m, err
		}
	}
	if found != 1 || m.partition != s.expected.partition || m.generation != s.expected.generation {
		return m, fmt.Errorf("%w: it has %d meta records, of %s, generation %d; want one of %s, generation %d",
			ErrCorrupt, found, m.partition, m.generation, s.expected.partition, s.expected.generation)
	}
	return m, nil
}
