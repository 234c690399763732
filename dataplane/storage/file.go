package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// partitionFile is a partition's open bbolt file. Many goroutines may read. One at a time writes:
// it holds partitionHandle.fileMu, or has not shared the file yet.
type partitionFile struct {
	path     string // follows renames
	pageSize int
	db       *bbolt.DB
	handle   *os.File // db's descriptor
	mapSize  int      // db's memory map has at least this many bytes
	stats    atomic.Pointer[dataStats]
	meta     fileMeta // the last committed meta record; used by the writer

	// committedTx is the ID of the last committed transaction. A read transaction with a lower ID
	// sees replaced data: see checkCurrent.
	committedTx    atomic.Int64
	corrupt        atomic.Bool // an operation has found the file corrupt
	metaPagesValid atomic.Bool // both bbolt meta pages were valid when last read or written

	// The writer reports its changes to a running scrub and a running compaction. Both are nil
	// otherwise.
	scrubScan         atomic.Pointer[scrubScan]
	compactionChanges atomic.Pointer[changedKeys]

	mu        sync.Mutex             // guards snapshots
	snapshots map[*Snapshot]struct{} // open snapshots; nil once the file is closed

	// stuck is closed when a write transaction cannot be ended. That happens when bbolt panics
	// over a corrupt page: it then keeps the lock that bbolt.DB.Close waits for.
	stuck chan struct{}
}

// openFile opens a bbolt file, and creates it if it does not exist. Its memory map has mapSize
// bytes, or fewer if the system refuses that many.
func openFile(path string, mapSize int64) (*partitionFile, error) {
	f := &partitionFile{path: path, mapSize: int(fitAddressSpace(mapSize)), snapshots: map[*Snapshot]struct{}{}, stuck: make(chan struct{})}
	f.stats.Store(&dataStats{})
	err := recoverFault(path, func() (err error) {
		if f.db, f.handle, err = openBolt(path, f.mapSize); err != nil {
			return err
		}
		f.pageSize = f.db.Info().PageSize
		return nil
	})
	return f, err
}

// openExistingFile opens a partition's file and reads its meta record. A file without one is
// corrupt: a crash may leave it while the file is created.
func openExistingFile(path string, mapSize int64) (f *partitionFile, m fileMeta, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, m, fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	if info.Size() == 0 { // bbolt would initialize it, which takes disk space
		return nil, m, fmt.Errorf("%s: %w: it is empty", path, ErrCorrupt)
	}
	if f, err = openFile(path, max(mapSize, 2*info.Size())); err != nil {
		return nil, m, err
	}
	err = f.view(func(tx *bbolt.Tx) error {
		if size := tx.Size(); size > info.Size() {
			return fmt.Errorf("%w: it has %d bytes, want %d", ErrCorrupt, info.Size(), size)
		}
		b := tx.Bucket(metaBucket)
		if b == nil || tx.Bucket(dataBucket) == nil || tx.Bucket(requestBucket) == nil {
			return fmt.Errorf("%w: a bucket is missing", ErrCorrupt)
		}
		f.committedTx.Store(int64(tx.ID()))
		m, err = decodeFileMeta(b.Get(metaKey))
		return err
	})
	if err != nil {
		return nil, m, disk.JoinClose(err, f)
	}
	f.setMeta(&m)
	return f, m, nil
}

// setMeta keeps the meta record for the writer, and its statistics for readers.
func (f *partitionFile) setMeta(m *fileMeta) {
	stats := m.stats
	f.meta = *m
	f.stats.Store(&stats)
}

// size returns the file's size in bytes.
func (f *partitionFile) size() (int64, error) {
	info, err := f.handle.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// view runs a read transaction.
func (f *partitionFile) view(read func(tx *bbolt.Tx) error) (err error) {
	defer func() {
		if isCorruption(err) {
			f.corrupt.Store(true)
		}
	}()
	return recoverFault(f.path, func() error {
		committed := f.committedTx.Load()
		tx, err := f.db.Begin(false)
		if err != nil {
			return err
		}
		defer tx.Rollback() //nolint:errcheck // a read transaction has nothing to lose
		if err := f.checkCurrent(tx, committed); err != nil {
			return err
		}
		return read(tx)
	})
}

// checkCurrent checks that a transaction reads the newest state. If the newer of bbolt's two meta
// pages is corrupt, bbolt silently uses the state of the older one.
func (f *partitionFile) checkCurrent(tx *bbolt.Tx, committed int64) error {
	if int64(tx.ID()) < committed {
		return fmt.Errorf("%w: its newest meta page is invalid: bbolt reads transaction %d, but %d was committed", ErrCorrupt, tx.ID(), committed)
	}
	return nil
}

// Close ends the open snapshots and closes the file. If the file is stuck, its memory map remains
// until the process ends.
func (f *partitionFile) Close() error {
	f.mu.Lock()
	open := f.snapshots
	f.snapshots = nil
	f.mu.Unlock()
	for s := range open {
		s.release()
	}
	select {
	case <-f.stuck:
		return f.release()
	default:
	}
	closed := make(chan error, 1)
	go func() { closed <- f.db.Close() }()
	select {
	case err := <-closed:
		return err
	case <-f.stuck:
		return f.release()
	}
}

// release releases the lock and the descriptor of a stuck file. The lock must be released
// explicitly, because the memory map keeps it.
func (f *partitionFile) release() error {
	return errors.Join(lockFile(f.handle, unix.LOCK_UN), f.handle.Close())
}

// partitionPath returns the path of a partition's file.
func partitionPath(dir string, id partition.ID) string {
	return filepath.Join(dir, fmt.Sprintf("%05d.db", uint32(id)))
}

// receivingPath returns the path of the file that a snapshot is written to. Installation renames
// it.
func receivingPath(dir string, id partition.ID, generation uint64) string {
	return fmt.Sprintf("%s.%d.receiving", partitionPath(dir, id), generation)
}
