package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"go.etcd.io/bbolt"
	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// writeStep writes a step in one synced transaction. After an error that wraps disk.ErrTransient, the
// file is unchanged. After any other error, the file may have the step or not.
func (f *partitionFile) writeStep(step *flushStep) error {
	f.limitGrowth()
	var a *announcedFlush
	var txID int
	compactionChanges := f.compactionChanges.Load()
	w := &bucketWriter{sums: f.meta.sums, stats: *f.stats.Load(), recordChanges: compactionChanges != nil || f.scrubScan.Load() != nil}
	err := f.update(func(tx *bbolt.Tx) error {
		w.tx = tx
		if err := step.put(w); err != nil {
			return err
		}
		txID = tx.ID()
		if s := f.scrubScan.Load(); s != nil && w.recordChanges {
			a = s.announce(txID, w.changes)
		}
		return nil
	})
	if err != nil {
		if a != nil {
			a.cancel()
		}
		return err
	}
	f.setMeta(&step.meta)
	f.committedTx.Store(int64(txID))
	f.metaPagesValid.Store(true) // one was valid before, and the commit has written the other
	if a != nil {
		a.markCommitted()
	}
	if compactionChanges != nil {
		compactionChanges.add(w.changes)
	}
	return nil
}

func putEntry(w *bucketWriter, e *entry.Entry) error {
	old := w.get(dataKind, e.Key)
	if err := unindexExpiry(w, e.Key, old); err != nil {
		return err
	}
	if e.Kind == entry.Delete {
		return w.delete(dataKind, e.Key, old)
	}
	version := e.Version()
	stored := appendValue(make([]byte, 0, storedSize(version, e.Value)), e.Key, version, e.Value)
	if err := w.put(dataKind, e.Key, old, stored); err != nil {
		return err
	}
	return indexExpiry(w, e.Key, e.Expires)
}

// putSessions writes encoded sessions, by origin.
func putSessions(w *bucketWriter, sessions map[partition.StoreID][]byte) error {
	if _, err := w.ensureBucket(dedupKind); err != nil {
		return err
	}
	for origin, s := range sessions {
		key := binary.BigEndian.AppendUint64(nil, uint64(origin))
		if err := w.put(dedupKind, key, w.get(dedupKind, key), s); err != nil {
			return err
		}
	}
	return nil
}

// update runs a write transaction. It is synced when update returns nil.
func (f *partitionFile) update(write func(tx *bbolt.Tx) error) error {
	return recoverFault(f.path, func() (err error) {
		tx, err := f.db.Begin(true)
		if err != nil {
			return err
		}
		ended := false
		defer func() {
			if !ended {
				close(f.stuck)
			}
		}()
		defer func() {
			if rollback := tx.Rollback(); rollback != nil && !errors.Is(rollback, bboltErrors.ErrTxClosed) {
				err = errors.Join(err, rollback)
			}
			ended = true
		}()
		if err := write(tx); err != nil {
			return err
		}
		return classifyCommitError(tx.Commit())
	})
}

// endTx commits or rolls back a write transaction. If bbolt panics, the file is stuck.
func (f *partitionFile) endTx(end func() error) error {
	ended := false
	defer func() {
		if !ended {
			close(f.stuck)
		}
	}()
	err := end()
	ended = true
	return err
}

// classifyCommitError marks a commit that failed before its sync, for lack of a resource, with
// disk.ErrTransient. The file is unchanged then, and the commit can be retried.
//
// After a failed sync it must not be retried: the system may have dropped the data, and the next
// sync would succeed all the same. bbolt returns a failed sync as a bare errno, a failed write as
// a PathError, and a failed file growth as text.
func classifyCommitError(err error) error {
	var write *fs.PathError
	switch {
	case err == nil:
	case errors.Is(err, bboltErrors.ErrMaxSizeReached):
		return fmt.Errorf("%w: the file needs a larger memory map, and gets it when its open snapshots have ended", disk.ErrTransient)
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
