package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// A replica that has writes which its partition lacks must be rebuilt from the primary. It is preserved first: a copy
// stays in the quarantine directory, so that an operator can salvage those writes.

// preservedName is the name format of an empty marker file in the quarantine. While the marker exists, the files of
// its partition are exempt from the quarantine's limit.
const preservedName = "%05d.preserved"

// preserveRetryDelay is the time between two attempts to preserve a replica.
const preserveRetryDelay = 10 * time.Second

// quarantineCopy is the progress of Preserve for one replica.
type quarantineCopy struct {
	isRunning atomic.Bool
	sequence  atomic.Uint64 // the quarantine contains the entries up to here
}

// Preserve begins to put a replica's applied state into the quarantine, where it stays until EmptyQuarantine. It
// does not wait for the disk. Later calls report whether the copy is durable, after which the caller may drop or
// replace the replica.
func (e *Engine) Preserve(id partition.ID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	h := e.handleLocked(id)
	p := h.current
	if p == nil || e.closed {
		return false
	}

	p.mu.Lock()
	sequence := p.applied.Sequence
	p.mu.Unlock()
	if p.quarantineCopy.sequence.Load() == sequence { // this includes an empty replica, which has nothing to preserve
		return true
	}

	if wasRunning := p.quarantineCopy.isRunning.Swap(true); !wasRunning {
		e.tasks.Go(func() { e.preserveWithRetries(h, p, sequence) })
	}
	return false
}

// preserveWithRetries calls tryPreserve until it succeeds, the replica is gone, or the engine closes.
func (e *Engine) preserveWithRetries(h *partitionHandle, p *Partition, sequence uint64) {
	defer p.quarantineCopy.isRunning.Store(false)
	for {
		err := e.tryPreserve(h, p)
		if err == nil {
			break
		}
		if errors.Is(err, ErrClosed) || errors.Is(err, ErrNoReplica) {
			return
		}
		e.options.Logger.Error("replica not preserved in the quarantine, so it is not rebuilt yet; retrying in 10s",
			"partition", p.id.String(), "err", err)
		if !sleep(e.flusher.quit, preserveRetryDelay) {
			return
		}
	}

	file := filepath.Join(QuarantineDir, fmt.Sprintf(quarantineFormat, uint32(p.id), p.generation))
	e.options.Logger.Warn(
		"replica has writes that its partition lacks; preserved in the quarantine, and rebuilt from the primary",
		"partition", p.id.String(), "file", file)
	p.quarantineCopy.sequence.Store(sequence)
}

// tryPreserve flushes a replica, and links its file into the quarantine, even if the file is corrupt.
func (e *Engine) tryPreserve(h *partitionHandle, p *Partition) error {
	flushErr := e.flush(p.id, true /* force */)
	isCorrupt := disk.IsCorrupt(flushErr)
	if flushErr != nil && !isCorrupt {
		return flushErr
	}

	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	if err := datadir.MakeDir(filepath.Join(e.options.Dir, QuarantineDir)); err != nil {
		return err
	}
	if err := datadir.WriteFileAtomic(e.preservedPath(p.id), nil); err != nil {
		return err
	}

	if isCorrupt { // the flush has failed, so the latest entries are only in the WAL
		e.quarantineWAL(p.id)
	}
	return e.quarantine(p.id, p.generation)
}

func (e *Engine) preservedPath(id partition.ID) string {
	return filepath.Join(e.options.Dir, QuarantineDir, fmt.Sprintf(preservedName, uint32(id)))
}

// isPreserved reports whether Preserve has left its marker for a partition. In doubt, the marker counts as present.
func (e *Engine) isPreserved(id partition.ID) bool {
	_, err := os.Stat(e.preservedPath(id))
	return !errors.Is(err, os.ErrNotExist)
}
