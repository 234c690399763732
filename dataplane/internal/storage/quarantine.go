package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// QuarantineDir is the name of the quarantine in the data directory. The quarantine keeps the files of lost
// and discarded replicas, for inspection and salvage. A file stays at least until its partition is fully replicated.
// A replica is lost if Open cannot use it, and discarded if CreatePartition has replaced it.
const QuarantineDir = "quarantine"

// quarantineFormat is the name format of a quarantined partition file: its partition, then its generation.
const quarantineFormat = "%05d.%d.db"

// quarantineWALFormat is the name format of a quarantined WAL segment: the lost partition, then the first batch.
const quarantineWALFormat = "%05d.%d.wal"

// parseQuarantineName returns the two numbers in a name, and whether the name matches the format.
func parseQuarantineName(format, name string) (id partition.ID, number uint64, ok bool) {
	_, err := fmt.Sscanf(name, format, &id, &number)
	return id, number, err == nil
}

// quarantineWAL links the WAL segments to the quarantine, because a truncation would remove the
// unflushed entries of a lost replica. An error does not stop the node: a salvage notices the gap.
func (e *Engine) quarantineWAL(id partition.ID) {
	dir := filepath.Join(e.options.Dir, QuarantineDir)
	linkErr := e.linkWALSegments(dir, id)
	syncErr := datadir.SyncDir(dir)
	if err := errors.Join(linkErr, syncErr); err != nil {
		e.options.Logger.Warn("WAL of a lost replica not kept in the quarantine; "+
			"a later salvage may lack its last writes", "partition", id.String(), "err", err)
	}
}

// linkWALSegments links as many segments into dir as it can, and returns the last error.
func (e *Engine) linkWALSegments(dir string, id partition.ID) (lastErr error) {
	paths, lastErr := wal.Paths(e.options.walOptions(0 /* salt */))
	for first, path := range paths {
		err := os.Link(path, filepath.Join(dir, fmt.Sprintf(quarantineWALFormat, uint32(id), first)))
		if err != nil && !errors.Is(err, os.ErrExist) {
			lastErr = err
		}
	}
	return lastErr
}

// quarantine durably links the partition's file into the quarantine, or moves it there if linking fails. A missing or
// already linked file is no error.
func (e *Engine) quarantine(id partition.ID, generation uint64) error {
	dir := filepath.Join(e.options.Dir, QuarantineDir)
	if err := datadir.MakeDir(dir); err != nil {
		return disk.MarkTransient(err)
	}

	from := partitionPath(e.partitionsDir(), id)
	to := filepath.Join(dir, fmt.Sprintf(quarantineFormat, uint32(id), generation))
	err := os.Link(from, to)
	if err != nil && !errors.Is(err, os.ErrExist) { // some file systems have no hard links
		err = os.Rename(from, to)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, os.ErrExist) {
		return disk.MarkTransient(err)
	}
	return datadir.SyncDir(dir)
}

// finishDiscard calls quarantineDiscarded as soon as the record that replaces the replica is synced.
func (e *Engine) finishDiscard(h *partitionHandle, id partition.ID) {
	if !e.writer.barrier(id) {
		return // the WAL writer has exited, so the record may not be durable
	}
	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	e.quarantineDiscarded(h, id)
}

// quarantineDiscarded moves the partition's file to the quarantine, if CreatePartition has replaced its replica.
// In that case another node holds a complete copy, so an error does not stop the repair. The caller holds fileMu.
func (e *Engine) quarantineDiscarded(h *partitionHandle, id partition.ID) {
	isOfDiscardedReplica := h.fileGeneration != noFile && h.fileGeneration <= h.discardedGeneration.Load()
	if !isOfDiscardedReplica {
		return
	}

	if err := e.moveToQuarantine(h, id); err != nil && !errors.Is(err, os.ErrNotExist) {
		e.options.Logger.Warn("file of a discarded replica not moved to the quarantine; the new replica replaces it",
			"partition", id.String(), "err", err)
	}
}

// moveToQuarantine is like quarantine, but leaves the partition without a file. The caller holds fileMu.
func (e *Engine) moveToQuarantine(h *partitionHandle, id partition.ID) error {
	if err := e.quarantine(id, h.fileGeneration); err != nil {
		return err
	}
	h.fileGeneration = noFile
	return os.Remove(partitionPath(e.partitionsDir(), id))
}

// QuarantinedFile is a file in the quarantine.
type QuarantinedFile struct {
	Partition partition.ID
	Path      string // the path is relative to the data directory
	Bytes     int64
	Modified  time.Time
	Preserved bool // the quarantine holds writes that the live partition lacks; see Engine.Preserve
}

// QuarantinedFiles returns the files in the quarantine, the oldest first.
func (e *Engine) QuarantinedFiles() ([]QuarantinedFile, error) {
	dir := filepath.Join(e.options.Dir, QuarantineDir)
	names, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	var files []QuarantinedFile
	for _, n := range names {
		id, _, ok := parseQuarantineName(quarantineFormat, n.Name())
		if !ok {
			id, _, ok = parseQuarantineName(quarantineWALFormat, n.Name())
		}
		if !ok {
			continue
		}
		info, err := n.Info()
		if err != nil {
			continue // the file was removed meanwhile
		}

		files = append(files, QuarantinedFile{
			Partition: id,
			Path:      filepath.Join(QuarantineDir, n.Name()),
			Bytes:     info.Size(),
			Modified:  info.ModTime(),
			Preserved: e.isPreserved(id),
		})
	}

	slices.SortStableFunc(files, func(a, b QuarantinedFile) int { return a.Modified.Compare(b.Modified) })
	return files, nil
}

// EmptyQuarantine removes the files of all fully replicated partitions, and returns these files.
func (e *Engine) EmptyQuarantine() (removed []QuarantinedFile, err error) {
	files, err := e.QuarantinedFiles()
	if err != nil {
		return nil, fmt.Errorf("empty quarantine: %w", err)
	}

	var errs []error
	for _, f := range files {
		if !e.options.IsFullyReplicated(f.Partition) {
			continue
		}
		if err := ignoreMissing(os.Remove(filepath.Join(e.options.Dir, f.Path))); err != nil {
			errs = append(errs, err)
			continue
		}
		if err := ignoreMissing(os.Remove(e.preservedPath(f.Partition))); err != nil {
			errs = append(errs, err)
		}
		removed = append(removed, f)
	}

	if len(errs) > 0 {
		return removed, fmt.Errorf("empty quarantine: %w", errors.Join(errs...))
	}
	return removed, nil
}

// enforceQuarantineLimit removes the oldest files of fully replicated partitions until the quarantine is within
// Options.QuarantineLimit.
func (e *Engine) enforceQuarantineLimit() {
	files, err := e.QuarantinedFiles()
	if err != nil {
		e.options.Logger.Warn("quarantine cannot be read; its limit is not enforced", "err", err)
		return
	}

	total := totalBytes(files)
	for _, f := range files {
		if total <= e.options.QuarantineLimit {
			return
		}
		if f.Preserved || !e.options.IsFullyReplicated(f.Partition) {
			continue
		}

		total -= f.Bytes
		if err := os.Remove(filepath.Join(e.options.Dir, f.Path)); err != nil {
			e.options.Logger.Warn("quarantine over its limit, but its oldest file cannot be removed",
				"file", f.Path, "err", err)
			continue
		}
		e.options.Logger.Warn("quarantine over its limit; oldest file removed",
			"file", f.Path, "bytes", f.Bytes, "limit", e.options.QuarantineLimit)
	}
}

func totalBytes(files []QuarantinedFile) (sum int64) {
	for _, f := range files {
		sum += f.Bytes
	}
	return sum
}
