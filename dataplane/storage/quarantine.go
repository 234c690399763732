package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// QuarantineDir is the name of the quarantine in the data directory. The quarantine has the files of corrupt
// replicas, for inspection. Holdfast never reads these files, and an operator may remove them at any
// time.
const QuarantineDir = "quarantine"

// Quarantine links the partition's file to the quarantine, and removes an earlier one of the partition.
// The replica stays in use until a snapshot replaces the replica.
func (e *Engine) Quarantine(id partition.ID) error {
	h, _, err := e.lookup(id)
	if err != nil {
		return err
	}
	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	if h.fileGeneration == noFile {
		return nil
	}
	dir := filepath.Join(e.options.Dir, QuarantineDir)
	if err := disk.MakeDir(dir); err != nil {
		return err
	}
	to := partitionPath(dir, id)
	if err := os.Remove(to); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.Link(partitionPath(e.partitionsDir(), id), to); err != nil {
		return err
	}
	e.enforceQuarantineLimit()
	return disk.SyncDir(dir)
}

// QuarantinedFile is a file in the quarantine.
type QuarantinedFile struct {
	Partition partition.ID
	Path      string // the path is relative to the data directory
	Bytes     int64
	Modified  time.Time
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
		id, receiving, ok := parseFileName(n.Name())
		info, err := n.Info()
		if !ok || receiving || err != nil { // the file is no partition's, or was removed meanwhile
			continue
		}
		files = append(files, QuarantinedFile{Partition: id, Path: filepath.Join(QuarantineDir, n.Name()), Bytes: info.Size(), Modified: info.ModTime()})
	}
	slices.SortStableFunc(files, func(a, b QuarantinedFile) int { return a.Modified.Compare(b.Modified) })
	return files, nil
}

// EmptyQuarantine removes all files in the quarantine and returns them.
func (e *Engine) EmptyQuarantine() (removed []QuarantinedFile, err error) {
	files, err := e.QuarantinedFiles()
	for _, f := range files {
		if removeErr := os.Remove(filepath.Join(e.options.Dir, f.Path)); removeErr != nil && !errors.Is(removeErr, os.ErrNotExist) {
			err = errors.Join(err, removeErr)
			continue
		}
		removed = append(removed, f)
	}
	if err != nil {
		err = fmt.Errorf("empty quarantine: %w", err)
	}
	return removed, err
}

// enforceQuarantineLimit removes the oldest files until the quarantine is within
// Options.QuarantineLimit.
func (e *Engine) enforceQuarantineLimit() {
	files, err := e.QuarantinedFiles()
	if err != nil {
		e.options.Logger.Warn("quarantine cannot be read; its limit is not enforced", "err", err)
	}
	total := totalBytes(files)
	for _, f := range files {
		if total <= e.options.QuarantineLimit {
			return
		}
		total -= f.Bytes
		if err := os.Remove(filepath.Join(e.options.Dir, f.Path)); err != nil {
			e.options.Logger.Warn("quarantine over its limit, but its oldest file cannot be removed; removing the next one", "file", f.Path, "err", err)
			continue
		}
		e.options.Logger.Warn("quarantine over its limit; oldest file removed", "file", f.Path, "bytes", f.Bytes, "limit", e.options.QuarantineLimit)
	}
}

func totalBytes(files []QuarantinedFile) (sum int64) {
	for _, f := range files {
		sum += f.Bytes
	}
	return sum
}
