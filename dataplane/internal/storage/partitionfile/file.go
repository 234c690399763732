// Package partitionfile implements the file of one partition: a bbolt file that stores the values, request results,
// locks and commit records up to a position in the partition's log. Every item carries a checksum, and every bucket
// a sum over its items.
//
// The package reads, flushes, scrubs, compacts, sends and receives a single file. The storage engine decides when to
// do so, and which file belongs to which replica. ../DESIGN.md describes the formats.
package partitionfile

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// File is a partition's open bbolt file. Many goroutines may read. The caller holds a write lock of its
// own around Write, Rename and the methods that begin a scrub, a snapshot or a compaction.
type File struct {
	// Every lookup uses these fields. They stand together, because a node has hundreds of files, which are therefore
	// seldom in the CPU's cache.
	kept keptReader // the read transaction that lookups share
	// committedTx is the ID of the last committed transaction. A read transaction with a lower ID
	// sees replaced data: see beginRead.
	committedTx atomic.Int64
	corrupt     atomic.Bool // an operation has found the file corrupt
	path        string      // Rename changes the path
	pageSize    int
	cache       pageCache

	db             *bbolt.DB
	handle         *os.File             // db's descriptor
	mapSize        int                  // the minimum size of db's memory map
	meta           atomic.Pointer[Meta] // the last committed meta record
	metaPagesValid atomic.Bool          // both bbolt meta pages were valid when last read or written

	filters   atomic.Pointer[runFilters] // Bloom filters of idempotency IDs, possibly stale: see currentFilters
	filtersMu sync.Mutex                 // filtersMu keeps concurrent requests from building the same filters

	free         atomic.Pointer[freePages]  // the set that a transaction has built last, or nil
	roots        atomic.Pointer[knownRoots] // nil until the first commit of a new file
	flushedBytes atomic.Int64

	// Write reports its changes to a running scrub and a running compaction. Each pointer is nil
	// otherwise.
	scrubScan         atomic.Pointer[scrubScan]
	compactionChanges atomic.Pointer[changedKeys]

	mu        sync.Mutex                   // mu guards snapshots
	snapshots map[*SnapshotReader]struct{} // open snapshots; nil once the file is closed

	readers openReaders

	// gate admits one goroutine at a time to bbolt.DB.Begin, and none after a panic there.
	gate struct {
		sync.Mutex
		hasPanicked bool
	}

	// stuck is closed when bbolt panics while a transaction begins or ends. bbolt then keeps a lock that
	// bbolt.DB.Close waits for.
	stuck     chan struct{}
	stuckOnce sync.Once
}

// Create creates a file at a path where none exists. The file is incomplete until the first Write, and the caller
// must sync its name. The memory map spans mapSize bytes, or fewer if the system cannot map that many.
func Create(path string, mapSize int64) (*File, error) {
	f, err := openFile(path, mapSize)
	return f, withoutCorruption(err)
}

// openFile opens a bbolt file, creating it if necessary.
func openFile(path string, mapSize int64) (*File, error) {
	f := &File{
		path:      path,
		mapSize:   int(FitAddressSpace(max(minMapSize, mapSize))),
		snapshots: map[*SnapshotReader]struct{}{},
		stuck:     make(chan struct{}),
	}
	f.meta.Store(&Meta{})
	f.filters.Store(&runFilters{})
	f.readers.ended = make(chan struct{}, 1)

	err := recoverFault(path, func() (err error) {
		if f.db, f.handle, err = openBolt(path, f.mapSize); err != nil {
			return err
		}
		f.pageSize = f.db.Info().PageSize
		f.cache.file = f.handle
		f.cache.setMap(f.db.Info().Data, 0)
		return nil
	})
	return f, err
}

// Open opens a file and reads its meta record. A file without a meta record is corrupt: a crash during
// the file's creation may leave such a file. If the cause of an error is outside the file, the error
// wraps disk.ErrTransient.
func Open(path string, mapSize int64) (f *File, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	if info.Size() == 0 { // bbolt would initialize the file, which takes disk space
		return nil, fmt.Errorf("%s: %w: it is empty", path, disk.ErrCorrupt)
	}

	if f, err = openFile(path, max(mapSize, 2*info.Size())); err != nil {
		return nil, err
	}

	if err := f.loadMeta(info.Size()); err != nil {
		return nil, disk.JoinClose(err, f)
	}
	return f, nil
}

// loadMeta verifies that a file of fileSize bytes has all of its pages, required buckets and real roots, and reads its
// meta record.
func (f *File) loadMeta(fileSize int64) error {
	return f.view(ForMaintenance, func(tx *mappedTx) error {
		if size := tx.bolt.Size(); size > fileSize {
			return fmt.Errorf("%w: it has %d bytes, want %d", disk.ErrCorrupt, fileSize, size)
		}

		// These calls make the view fail if a bucket is missing.
		tx.requiredCursor(dataBucket)
		tx.requiredCursor(requestBucket)

		f.committedTx.Store(int64(tx.bolt.ID()))
		m, err := tx.meta()
		if err != nil {
			return err
		}
		f.meta.Store(&m)
		f.roots.Store(tx.readRoots())
		return tx.verifyRoots(&m.sums)
	})
}

// Meta returns the meta record of the last committed transaction.
func (f *File) Meta() Meta { return *f.meta.Load() }

// FlushedBytes returns how many bytes Write has written since the file was opened.
func (f *File) FlushedBytes() int64 { return f.flushedBytes.Load() }

// MarkCorrupt records that an operation has found the file corrupt. From then on, a read that does not find its key
// fails, because the corruption may hide the key.
func (f *File) MarkCorrupt() { f.corrupt.Store(true) }

// ClearCorrupt undoes MarkCorrupt.
func (f *File) ClearCorrupt() { f.corrupt.Store(false) }

// errMayBeHidden is returned after MarkCorrupt by a read that has not found any corruption itself.
var errMayBeHidden = fmt.Errorf("%w: the damage may hide keys", disk.ErrCorrupt)

// NoteError calls MarkCorrupt if err shows that an operation has found corruption. It ignores errMayBeHidden, which
// only results from an earlier MarkCorrupt, so that a read in progress cannot undo ClearCorrupt.
func (f *File) NoteError(err error) {
	if disk.IsCorrupt(err) && !errors.Is(err, errMayBeHidden) {
		f.MarkCorrupt()
	}
}

// IsCorrupt reports whether an operation has found the file corrupt.
func (f *File) IsCorrupt() bool { return f.corrupt.Load() }

// HasSnapshots reports whether a snapshot reads from the file.
func (f *File) HasSnapshots() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.snapshots) > 0
}

// Rename gives the file another path, before other goroutines use the file. The caller must sync the
// name.
func (f *File) Rename(path string) error {
	if err := os.Rename(f.path, path); err != nil {
		return err
	}
	f.path = path
	return nil
}

// Sync makes the transactions of an earlier process durable.
func (f *File) Sync() error { return datadir.Sync(f.handle) }

// RewriteMetaPages writes bbolt's meta pages again, and syncs them. If an earlier process exited because a
// sync failed, a meta page may exist only in the page cache, although the kernel treats it as synced. No other
// page can be affected, because bbolt syncs them all before it writes the meta page.
func (f *File) RewriteMetaPages() error {
	pages := make([]byte, metaPages*f.pageSize)
	if _, err := f.handle.ReadAt(pages, 0); err != nil {
		return err
	}
	if _, err := f.handle.WriteAt(pages, 0); err != nil {
		return disk.MarkTransient(err)
	}
	return f.Sync()
}

// Size returns the file's size in bytes.
func (f *File) Size() (int64, error) {
	info, err := f.handle.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// Close ends the open snapshots and closes the file. If the file is stuck, its memory map remains
// until the process exits.
func (f *File) Close() error {
	f.mu.Lock()
	open := f.snapshots
	f.snapshots = nil
	f.mu.Unlock()
	for s := range open {
		s.release()
	}

	// bbolt's Close waits for all transactions, so the one that lookups share must end too.
	resume := f.suspendKept()
	defer resume()
	select {
	case <-f.stuck:
		return f.releaseStuck()
	default:
	}

	// The file may still become stuck while bbolt waits for its transactions. bbolt's Close then never returns, so it
	// runs on a goroutine of its own.
	closed := make(chan error, 1)
	go func() { closed <- f.db.Close() }()
	select {
	case err := <-closed:
		return err
	case <-f.stuck:
		return f.releaseStuck()
	}
}

// releaseStuck releases the lock and the descriptor of a stuck file. The lock must be released
// explicitly, because the memory map would otherwise keep it.
func (f *File) releaseStuck() error {
	return errors.Join(lockFile(f.handle, unix.LOCK_UN), f.handle.Close())
}

// lockFile calls flock(2) for an open file. how is unix.LOCK_EX|unix.LOCK_NB or unix.LOCK_UN.
func lockFile(f *os.File, how int) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var lockErr error
	err = raw.Control(func(fd uintptr) { lockErr = unix.Flock(int(fd), how) })
	return errors.Join(err, lockErr)
}

// withoutCorruption returns an error with the text of err that does not wrap disk.ErrCorrupt. It is for the errors of
// a new file, which do not mean that the replica is corrupt.
func withoutCorruption(err error) error {
	if disk.IsCorrupt(err) {
		return errors.New(err.Error())
	}
	return err
}

// IsClosed reports whether an operation failed because its file was closed meanwhile.
func IsClosed(err error) bool {
	return errors.Is(err, bboltErrors.ErrDatabaseNotOpen) || errors.Is(err, os.ErrClosed)
}

// recoverFault runs f and turns a panic into an error that wraps disk.ErrCorrupt and names the file.
// bbolt panics on corrupt pages. A mapped file faults in a truncated part, and in a part that the
// disk cannot read.
func recoverFault(path string, f func() error) (err error) {
	previous := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(previous)
		switch p := recover().(type) {
		case nil:
			// f returned normally.
		case readFailure:
			err = withPath(path, p.err)
		default:
			err = fmt.Errorf("%s is %w: %v", path, disk.ErrCorrupt, p)
		}
	}()
	return withPath(path, f())
}

// withPath adds the file's path to an error. It skips ErrCold, which is frequent and never shown to anyone.
func withPath(path string, err error) error {
	if err == nil || errors.Is(err, ErrCold) {
		return err
	}
	return fmt.Errorf("%s: %w", path, err)
}
