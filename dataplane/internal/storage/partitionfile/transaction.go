package partitionfile

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// bbolt may keep its locks when it panics. It panics in Begin if the file is truncated, or if both meta pages are
// invalid. Every later call would wait forever, even one that ends an earlier transaction. All transactions therefore
// begin and end here, so that no caller waits for bbolt after such a panic. The file is then called stuck.

var errStuck = fmt.Errorf("%w: bbolt has panicked, and cannot use the file any more", disk.ErrCorrupt)

// begin begins a transaction. The caller runs under recoverFault.
func (f *File) begin(reader Reader, writable bool) (*mappedTx, error) {
	// Load the meta pages first, because bbolt reads them under a lock that all readers need.
	if _, err := f.cache.load(reader, currentPeriod(), 0, metaPages*f.pageSize); err != nil {
		return nil, err
	}

	f.gate.Lock()
	defer f.gate.Unlock()
	if f.gate.hasPanicked {
		return nil, errStuck
	}

	f.gate.hasPanicked = true // the flag stays set only if Begin panics, which skips the reset below
	var tx *bbolt.Tx
	err := f.markStuckOnPanic(func() (err error) {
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

// markStuckOnPanic runs a call that begins or ends a transaction. If bbolt panics, the file is stuck.
func (f *File) markStuckOnPanic(call func() error) error {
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
	tx, err := f.begin(reader, false /* writable */)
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
		// A Begin is running. It may panic, which would block a rollback forever. It may also wait for this
		// transaction, behind Close or a new memory map. So the rollback must start now, but on its own goroutine.
		go f.rollBackRead(tx.bolt)
		return
	}
	defer f.gate.Unlock()
	// After a panic in Begin, the transaction stays open, because its rollback would wait forever for bbolt's lock.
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
		mapped, err := f.begin(ForFlush, true /* writable */)
		if err != nil {
			return err
		}
		tx = mapped.bolt
		mapped.verifyFreelist()
		mapped.readRoots() // the commit would copy a wrong root even of a bucket that it does not change
		return write(mapped)
	})
	if errors.Is(err, bboltErrors.ErrIncompatibleValue) { // a corrupt page marks an item as a bucket, or the reverse
		err = fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
	}
	if err != nil {
		return errors.Join(err, f.rollBack(tx))
	}
	return f.commitUnlessStuck(tx)
}

// commitUnlessStuck commits on another goroutine, because a commit never returns if a reader's Begin panics meanwhile.
func (f *File) commitUnlessStuck(tx *bbolt.Tx) error {
	done := make(chan error, 1)
	go func() { done <- f.commit(tx) }()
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
	err := recoverFault(f.path, func() error { return f.markStuckOnPanic(tx.Rollback) })
	if errors.Is(err, bboltErrors.ErrTxClosed) {
		return nil
	}
	return err
}

// isVisible reports whether bbolt's readers see a transaction. A file system such as FUSE copies a write to the page
// cache before rejecting it. If that happens to the meta page, bbolt continues from a commit that is not on disk, and
// a retry would store wrong sums and overwrite pages that the durable meta page still refers to.
func (f *File) isVisible(txID int) bool {
	tx, err := f.begin(ForFlush, false /* writable */)
	if err != nil {
		return false // a file that cannot be read cannot be written either
	}
	defer f.endRead(tx)
	return tx.bolt.ID() >= txID
}

// classifyCommitError marks a commit that failed before its sync, for lack of a resource, with
// disk.ErrTransient. The file is unchanged then, and the commit can be retried.
//
// After a failed sync the commit must not be retried: the system may have dropped the data, and the next
// sync would succeed all the same. bbolt returns a failed sync as a bare errno, a failed write as
// a PathError, and a failed file growth only as text, which this function must therefore match.
func classifyCommitError(err error) error {
	var write *fs.PathError
	switch {
	case err == nil:
		return nil
	case errors.Is(err, bboltErrors.ErrMaxSizeReached):
		return fmt.Errorf("%w: the file needs a larger memory map, which must wait until its open snapshots end",
			disk.ErrTransient)
	case errors.As(err, &write) && write.Op == "write" && disk.IsExhausted(err):
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	case strings.HasPrefix(err.Error(), "file resize error"):
		for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
			if strings.HasSuffix(err.Error(), full.Error()) {
				return fmt.Errorf("%w: grow file: %w", disk.ErrTransient, full)
			}
		}
		return fmt.Errorf("%w: %w", disk.ErrTransient, err)
	}
	return err
}
