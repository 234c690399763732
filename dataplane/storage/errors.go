package storage

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	bboltErrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

var (
	// ErrCorrupt marks data that is not what was written, on disk or in a received snapshot. The
	// error that wraps it names the file.
	ErrCorrupt = disk.ErrCorrupt
	// ErrNoReplica is the error for a partition that has no replica in the data directory.
	ErrNoReplica = errors.New("no replica of the partition here")
	// ErrClosed is the error after Close and after a failed log write, and of a Snapshot that has
	// ended.
	ErrClosed = errors.New("storage is closed")
	// ErrLocked is the error of Open while another process uses the data directory.
	ErrLocked = errors.New("in use by another process")
	// ErrUnsupportedFormat marks data that a version of Holdfast with another format wrote.
	ErrUnsupportedFormat = errors.New("written by another version of holdfast")
	// ErrWrongNode is the error of Open for the data directory of another node.
	ErrWrongNode = errors.New("belongs to another node")
	// ErrWrongCluster is the error of BindCluster for the data directory of another cluster.
	ErrWrongCluster = errors.New("belongs to another cluster")
)

func isCorruption(err error) bool { return errors.Is(err, ErrCorrupt) }

// withoutCorruption returns err without the ErrCorrupt mark. It is for faults of a new file,
// which say nothing about the replica.
func withoutCorruption(err error) error {
	if isCorruption(err) {
		return errors.New(err.Error())
	}
	return err
}

// isClosed reports whether an operation failed because its file was closed meanwhile.
func isClosed(err error) bool {
	return errors.Is(err, bboltErrors.ErrDatabaseNotOpen) || errors.Is(err, os.ErrClosed)
}

// recoverFault runs f and turns a panic into an error that wraps ErrCorrupt and names the file.
// bbolt panics on corrupt pages. A mapped file faults where it was truncated, and where the disk
// cannot read it.
func recoverFault(path string, f func() error) (err error) {
	previous := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(previous)
		if p := recover(); p != nil {
			err = fmt.Errorf("%s is %w: %v", path, ErrCorrupt, p)
		}
	}()
	if err := f(); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
