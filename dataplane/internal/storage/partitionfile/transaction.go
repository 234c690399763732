package partitionfile

import (
	"errors"
	"fmt"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// bbolt may keep its locks when it panics. It panics in Begin if the file is truncated, or if both meta pages are
// invalid. Every later call would wait forever, even one that ends an earlier transaction. All transactions therefore
// begin and end here, so that no caller waits for bbolt after such a panic.

var errStuck = fmt.Errorf("%w: bbolt has panicked, and cannot use the file any more", disk.ErrCorrupt)

// begin begins a transaction. The caller runs under recoverFault.
func (f *File) begin(reader Reader, writable bool) (*mappedTx, error) {
	// bbolt reads the meta pages under a lock that all readers need.
	if _, err := f.cache.load(reader, currentPeriod(), 0, 2*f.pageSize); err != nil {
		return nil, err
	}

	f.gate.Lock()
	defer f.gate.Unlock()
	if f.gate.hasPanicked {
		return nil, errStuck
	}

	f.gate.hasPanicked = true // a panic skips the reset
	var tx *bbolt.Tx
	err := f.stickOnPanic(func() (err error) {
		tx, err = f.db.Begin(writable)
		return err
	})
	f.gate.hasPanicked = false
	if err != nil {
		return nil, err
	}

	if !writable {
		f.readers.add(tx.ID())
	}
	return f.mapTx(tx, reader), nil
}

// stickOnPanic runs a call that begins or ends a transaction. If bbolt panics, the file is stuck.
func (f *File) stickOnPanic(call func() error) error {
	returned := false
	defer func() {
		if !returned {
			f.stuckOnce.Do(func() { close(f.stuck) })
		}
	}()
	err := call()
	returned = true
	return err
}

// beginRead begins a read transaction, and checks that the transaction reads the newest state. If the newer
// of bbolt's two meta pages is corrupt, bbolt silently uses the state of the older one.
func (f *File) beginRead(reader Reader) (*mappedTx, error) {
	committed := f.committedTx.Load()
	tx, err := f.begin(reader, false)
	if err != nil {
		return nil, err
	}
	if id := tx.bolt.ID(); int64(id) < committed {
		f.endRead(tx)
		return nil, fmt.Errorf("%w: its newest meta page is invalid: bbolt reads transaction %d, but %d was committed",
			disk.ErrCorrupt, id, committed)
	}
	return tx, nil
}

// endRead ends a read transaction.
func (f *File) endRead(tx *mappedTx) {
	if !f.gate.TryLock() {
		// A running Begin may panic. It may also wait for this transaction, behind Close or a new memory map.
		go f.rollBackRead(tx.bolt)
		return
	}
	defer f.gate.Unlock()
	if !f.gate.hasPanicked {
		f.rollBackRead(tx.bolt)
	}
}

func (f *File) rollBackRead(tx *bbolt.Tx) {
	id := tx.ID()
	_ = tx.Rollback() // a read transaction has nothing to lose
	f.readers.remove(id)
}

// view runs a read transaction.
func (f *File) view(reader Reader, read func(tx *mappedTx) error) error {
	err := recoverFault(f.path, func() error {
		tx, err := f.beginRead(reader)
		if err != nil {
			return err
		}
		defer f.endRead(tx)
		return read(tx)
	})
	f.NoteError(err)
	return err
}

// update runs a write transaction. The transaction is synced when update returns nil.
func (f *File) update(write func(tx *mappedTx) error) error {
	resume := f.suspendKept()
	defer resume()

	var tx *bbolt.Tx
	err := recoverFault(f.path, func() error {
		mapped, err := f.begin(ForFlush, true)
		if err != nil {
			return err
		}
		tx = mapped.bolt
		mapped.loadFreelistHeader()
		return write(mapped)
	})
	if errors.Is(err, bboltErrors.ErrIncompatibleValue) { // a corrupt page marks an item as a bucket, or the reverse
		err = fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
	}
	if err != nil {
		return errors.Join(err, f.rollBack(tx))
	}

	done := make(chan error, 1)
	go func() { done <- f.commit(tx) }() // the commit never returns if a reader's Begin panics meanwhile
	select {
	case err := <-done:
		return err
	case <-f.stuck:
		return fmt.Errorf("%s: %w", f.path, errStuck)
	}
}

// commit commits a write transaction, or rolls it back after a failure.
func (f *File) commit(tx *bbolt.Tx) error {
	err := recoverFault(f.path, func() error {
		id := tx.ID()
		err := tx.Commit()
		if err != nil && f.isVisible(id) {
			return fmt.Errorf("the commit failed, but the page cache has it: %w", err)
		}
		return classifyCommitError(err)
	})
	return errors.Join(err, f.rollBack(tx))
}

// rollBack ends a write transaction, unless tx is nil or has ended.
func (f *File) rollBack(tx *bbolt.Tx) error {
	if tx == nil {
		return nil
	}
	err := recoverFault(f.path, func() error { return f.stickOnPanic(tx.Rollback) })
	if errors.Is(err, bboltErrors.ErrTxClosed) {
		return nil
	}
	return err
}

// isVisible reports whether bbolt's readers see a transaction. A file system such as FUSE copies a write to the page
// cache before rejecting it. If that happens to the meta page, bbolt continues from a commit that is not on disk, and
// a retry would store wrong sums and overwrite pages that the durable meta page still refers to.
func (f *File) isVisible(txID int) bool {
	tx, err := f.begin(ForFlush, false)
	if err != nil {
		return false // a file that cannot be read cannot be written either
	}
	defer f.endRead(tx)
	return tx.bolt.ID() >= txID
}
