package partitionfile

import (
	"errors"
	"sync"
)

// maxKeptLookups is how many lookups share a transaction. bbolt verifies its meta pages only when one begins.
const maxKeptLookups = 1024

// keptReader is a read transaction that lookups of values share, one at a time. A transaction for each lookup took
// 7 allocations, and 13 % of the CPU time of a pipelined GET.
//
// The transaction never overlaps a write transaction or Close (see suspendKept), so it always sees the newest state,
// keeps no page from being reused, and delays no new memory map. It never waits for the disk, because a flush would
// then have to wait too.
type keptReader struct {
	mu      sync.Mutex // a lookup never waits for mu, but begins a transaction of its own
	tx      *mappedTx  // nil until the next lookup
	cursor  *cursor    // the cursor of the data bucket
	lookups int        // how many lookups tx has served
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

// viewValues is like view, for one lookup in the data bucket. If the kept transaction lacks a page, and the reader may
// wait for the disk, viewValues calls read a second time in a transaction of its own.
func (f *File) viewValues(reader Reader, read func(*cursor) error) error {
	if !f.corrupt.Load() && f.kept.mu.TryLock() {
		err := f.viewKept(read)
		f.kept.mu.Unlock()
		mustWait := reader != CacheOnly && errors.Is(err, ErrCold)
		if !mustWait {
			return err
		}
	}
	return f.view(reader, func(tx *mappedTx) error { return read(tx.values()) })
}

// canReuseKept reports whether there is a kept transaction that may serve another lookup. The caller holds kept.mu.
func (f *File) canReuseKept() bool {
	k := &f.kept
	if k.cursor == nil || k.lookups == maxKeptLookups {
		return false
	}
	// A transaction that began just after a commit may have fallen back to the older meta page: see beginRead.
	return int64(k.tx.committedID) >= f.committedTx.Load()
}

// viewKept runs a lookup in the kept transaction. The caller holds kept.mu.
func (f *File) viewKept(read func(*cursor) error) error {
	k := &f.kept
	err := recoverFault(f.path, func() (err error) {
		if !f.canReuseKept() {
			f.endKept()
			if k.tx, err = f.beginRead(CacheOnly); err != nil {
				return err
			}
			k.cursor = k.tx.values()
		}
		k.lookups++
		return read(k.cursor)
	})

	if err != nil && !errors.Is(err, ErrCold) {
		f.endKept()
		f.NoteError(err)
	}
	return err
}
