package partitionfile

import (
	"sync"

	"go.etcd.io/bbolt"
)

// maxKeptLookups is how many lookups share a transaction. bbolt verifies its meta pages only when one begins.
const maxKeptLookups = 1024

// keptReader is a read transaction that lookups of values share, one at a time. A transaction for each lookup took
// 7 allocations, and 13 % of the CPU time of a pipelined GET.
//
// The transaction never overlaps a write transaction or Close: see suspendKept. So it has the newest state, keeps no
// page from being reused, and delays no new memory map.
type keptReader struct {
	mu      sync.Mutex    // a lookup never waits for mu, but begins a transaction of its own
	tx      *bbolt.Tx     // nil until the next lookup
	cursor  *bbolt.Cursor // the cursor of the data bucket
	lookups int
}

// suspendKept ends the kept transaction. No other one begins until the caller calls resume.
func (f *File) suspendKept() (resume func()) {
	f.kept.mu.Lock()
	f.endKept()
	return f.kept.mu.Unlock
}

// endKept ends the kept transaction, if there is one. The caller holds kept.mu.
func (f *File) endKept() {
	k := &f.kept
	if k.tx != nil {
		f.endRead(k.tx)
	}
	k.tx = nil
	k.cursor = nil
	k.lookups = 0
}

// viewBucket is view for one lookup in a bucket. The cursor is nil if the bucket does not exist.
func (f *File) viewBucket(kind bucketKind, read func(*bbolt.Cursor) error) error {
	k := &f.kept
	if kind != dataKind || f.corrupt.Load() || !k.mu.TryLock() {
		return f.view(func(tx *bbolt.Tx) error { return read(cursorOf(tx, kind)) })
	}
	defer k.mu.Unlock()
	err := recoverFault(f.path, func() (err error) {
		// A transaction that began just after a commit may have fallen back to the older meta page: see beginRead.
		if k.tx == nil || k.lookups == maxKeptLookups || int64(k.tx.ID()) < f.committedTx.Load() {
			f.endKept()
			if k.tx, err = f.beginRead(); err != nil {
				return err
			}
			k.cursor = cursorOf(k.tx, kind)
		}
		k.lookups++
		return read(k.cursor)
	})
	if err != nil {
		f.endKept()
		f.NoteError(err)
	}
	return err
}

// cursorOf returns a new cursor, or nil if the bucket does not exist.
func cursorOf(tx *bbolt.Tx, kind bucketKind) *bbolt.Cursor {
	if b := tx.Bucket(bucketNames[kind]); b != nil {
		return b.Cursor()
	}
	return nil
}
