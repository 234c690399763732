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

	"github.com/holdfast-io/holdfast/partition"
)

// partitionFile is a partition's open bbolt file. Many goroutines may read. One at a time writes:
// it holds partitionHandle.fileMu, or has not shared the file yet.
type partitionFile struct {
	path     string // follows renames
	pageSize int
	db       atomic.Pointer[bbolt.DB]
	stats    atomic.Pointer[dataStats]
	meta     fileMeta // the last committed meta record; used by the writer
	mapSize  int      // size of db's memory map, in bytes; used by the writer

	// committedTx is the ID of the last committed transaction. A read transaction with a lower ID
	// sees replaced data: see checkCurrent.
	committedTx    atomic.Int64
	corrupt        atomic.Bool // an operation has found the file corrupt
	metaPagesValid atomic.Bool // both bbolt meta pages were valid when last read or written

	// The writer reports its changes to a running scrub and a running compaction. Both are nil
	// otherwise.
	scrubScan         atomic.Pointer[scrubScan]
	compactionChanges atomic.Pointer[changedKeys]

	mu        sync.Mutex             // guards the fields below
	handle    *os.File               // db's descriptor; the writer may read it without mu
	snapshots map[*Snapshot]struct{} // open snapshots; nil once the file is closed

	// stuck is closed when a write transaction cannot be ended. That happens when bbolt panics
	// over a corrupt page: it then keeps the lock that bbolt.DB.Close waits for.
	stuck chan struct{}

	mapMu  sync.Mutex // guards closed, and keeps the memory map at its addresses
	closed bool
}

// openFile opens a bbolt file, and creates it if it does not exist.
func openFile(path string) (*partitionFile, error) {
	size := int64(0)
	if info, err := os.Stat(path); err == nil {
		size = info.Size()
	}
	f := &partitionFile{path: path, mapSize: mapSizeFor(size), snapshots: map[*Snapshot]struct{}{}, stuck: make(chan struct{})}
	f.stats.Store(&dataStats{})
	err := recoverFault(path, func() error {
		db, handle, err := openBolt(path, f.mapSize, func() (*os.File, error) { return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) })
		if err != nil {
			return err
		}
		f.db.Store(db)
		f.handle, f.pageSize = handle, db.Info().PageSize
		return nil
	})
	return f, err
}

// openExistingFile opens a partition's file and reads its meta record. A file without one is
// corrupt: a crash may leave it while the file is created.
func openExistingFile(path string) (f *partitionFile, m fileMeta, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, m, fmt.Errorf("%w: %w", errTransient, err)
	}
	if info.Size() == 0 { // bbolt would initialize it, which takes disk space
		return nil, m, fmt.Errorf("%s: %w: it is empty", path, ErrCorrupt)
	}
	if f, err = openFile(path); err != nil {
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
		return nil, m, joinClose(err, f)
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

// view runs a read transaction.
func (f *partitionFile) view(read func(tx *bbolt.Tx) error) (err error) {
	defer func() {
		if isCorruption(err) {
			f.corrupt.Store(true)
		}
	}()
	return recoverFault(f.path, func() error {
		committed := f.committedTx.Load()
		tx, err := f.begin()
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
	f.mapMu.Lock()
	f.closed = true
	f.mapMu.Unlock()
	select {
	case <-f.stuck:
		return f.release()
	default:
	}
	closed := make(chan error, 1)
	go func() { closed <- f.db.Load().Close() }()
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
	f.mu.Lock()
	defer f.mu.Unlock()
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
