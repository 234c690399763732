package partitionfile

import (
	"errors"
	"os"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

const (
	// buildBatchBytes is the size of one transaction of a fileBuilder. It is small because a commit occupies a CPU
	// that requests need.
	buildBatchBytes = 256 << 10
	// buildBatchMemory ends a transaction early, if its few bytes change many or large pages.
	buildBatchMemory = 2 << 20
	// buildSyncBytes is how many bytes are written between two syncs. The number is small, because the
	// WAL's fsyncs and cold reads wait for the same disk.
	buildSyncBytes = 1 << 20
	// sortedFillPercent is bbolt's fill percent for pages whose keys are inserted in order. The
	// rest is space for later changes.
	sortedFillPercent = 0.9
)

// fileBuilder writes a new partition file in many small transactions. The file is incomplete, and
// must not be used, until seal has returned nil.
type fileBuilder struct {
	path           string
	pacer          *Pacer        // nil once a compaction has turned pacing off for its last changes
	reserved       reservation   // the memory of the running commit
	file           *File         // nil after Abort
	tx             *mappedTx     // the open transaction; nil between transactions
	writer         *bucketWriter // the writer of tx
	sums           bucketSums    // the sums as of the last commit
	stats          DataStats     // the statistics as of the last commit
	pendingBytes   int           // the size of the items in tx; whoever puts an item adds its size
	unsyncedBytes  int           // the size of the items committed since the last sync
	bucketsCreated bool
}

// newFileBuilder creates the file, and first removes one that a crash has left.
func newFileBuilder(path string, mapSize int64, pacer *Pacer) (*fileBuilder, error) {
	err := os.Remove(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	f, err := Create(path, mapSize)
	if err != nil {
		_ = os.Remove(path) // if the removal fails, the next start removes the file
		return nil, err
	}

	// Commits need not sync, because commitBatch and seal do so explicitly.
	f.db.NoSync = true
	f.db.NoGrowSync = true
	return &fileBuilder{path: path, file: f, pacer: pacer, reserved: reservation{memory: pacer.Memory}}, nil
}

// begin begins a transaction if none is open. The first transaction creates the buckets, and
// fails if the file already contains them.
func (b *fileBuilder) begin() (err error) {
	if b.tx != nil {
		return nil
	}

	if b.tx, err = b.file.begin(ForMaintenance, true /* writable */); err != nil {
		return err
	}
	b.writer = &bucketWriter{tx: b.tx, sums: b.sums, stats: b.stats}

	if err := b.ensureRequiredBuckets(); err != nil {
		return err
	}
	b.writer.bucket(dataKind).FillPercent = sortedFillPercent
	return nil
}

// ensureRequiredBuckets creates the buckets that even an empty file contains, unless an earlier transaction did.
func (b *fileBuilder) ensureRequiredBuckets() error {
	if b.bucketsCreated {
		return nil
	}
	for _, name := range [][]byte{dataBucket, requestBucket, metaBucket} {
		if _, err := b.tx.bolt.CreateBucket(name); err != nil {
			return err
		}
	}
	b.bucketsCreated = true
	return nil
}

// makeRoom ensures that a transaction is open for the next item. If the current one takes too much memory, makeRoom
// commits it first.
func (b *fileBuilder) makeRoom() error {
	if b.tx != nil && b.writer.footprint.bytes > buildBatchMemory {
		if err := b.commitBatch(false /* isLast */); err != nil {
			return err
		}
	}
	return b.begin()
}

// commitBatch waits for the pacer and commits the transaction. It syncs the file every buildSyncBytes, and after the
// last batch, so that seal has little left to sync.
func (b *fileBuilder) commitBatch(isLast bool) error {
	if b.pacer != nil {
		b.pacer.wait(0 /* requests */, b.pendingBytes)
	}
	b.unsyncedBytes += b.pendingBytes
	if err := b.commit(); err != nil {
		return err
	}

	if b.unsyncedBytes < buildSyncBytes && !isLast {
		return nil
	}
	b.unsyncedBytes = 0
	return datadir.Sync(b.file.db)
}

// commit commits the open transaction, if there is one. It first waits for the memory that the commit takes.
func (b *fileBuilder) commit() error {
	if b.tx == nil {
		return nil
	}
	b.reserved.grow(b.writer.footprint.bytes)
	defer b.reserved.release()

	tx := b.tx.bolt
	b.sums = b.writer.sums
	b.stats = b.writer.stats
	b.tx = nil
	b.writer = nil
	b.pendingBytes = 0

	txID := tx.ID()
	if err := b.file.markStuckOnPanic(tx.Commit); err != nil {
		return err
	}
	b.file.committedTx.Store(int64(txID))
	return nil
}

// seal writes the meta record, with the sums of everything that was written, and syncs the
// file. The file can then be read and flushed to. The caller must sync the file's name.
func (b *fileBuilder) seal(meta Meta) error {
	return recoverFault(b.path, func() error {
		if err := b.begin(); err != nil {
			return err
		}

		meta.sums = b.writer.sums
		meta.Stats = b.writer.stats
		b.file.meta.Store(&meta)
		if err := putMeta(b.tx, &meta); err != nil {
			return err
		}

		// Unlike the earlier commits, this one must be durable.
		db := b.file.db
		db.NoSync = false
		db.NoGrowSync = false
		if err := b.commit(); err != nil {
			return err
		}
		b.file.rememberRoots()
		return nil
	})
}

// Abort closes the new file. It also removes the file, unless the caller has renamed it. Abort may be called
// more than once.
func (b *fileBuilder) Abort() error {
	f := b.file
	if f == nil {
		return nil
	}
	b.file = nil

	if b.tx != nil {
		_ = f.rollBack(b.tx.bolt) // the file is removed anyway
	}
	b.tx = nil

	err := withoutCorruption(f.Close())
	if f.path == b.path {
		err = errors.Join(err, os.Remove(b.path))
	}
	return err
}
