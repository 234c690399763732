package wal

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Each file in the WAL's directory is named after the index of a batch, followed by one of these suffixes.
const (
	// segmentSuffix marks a WAL segment. The index is that of the file's first batch.
	segmentSuffix = ".wal"
	// startSuffix marks the start marker, an empty file. The index is that of the WAL's first batch.
	// Without the marker, a lost first segment would look like a truncation.
	startSuffix = ".start"
)

func (o *Options) path(index uint64, suffix string) string {
	return filepath.Join(o.Dir, fmt.Sprintf("%020d%s", index, suffix))
}

// list returns the sorted indexes of the files with the given suffix. Like os.ReadDir, it returns a partial result
// together with an error, which a salvage can still use.
func (o *Options) list(suffix string) (indexes []uint64, err error) {
	names, err := os.ReadDir(o.Dir)
	for _, n := range names {
		index, err := strconv.ParseUint(strings.TrimSuffix(n.Name(), suffix), 10, 64)
		if err == nil && n.Name() == filepath.Base(o.path(index, suffix)) {
			indexes = append(indexes, index)
		}
	}
	return indexes, err
}

// createStart creates the start marker. The caller syncs the directory.
func createStart(o *Options, first uint64) error {
	f, err := o.FS.Create(o.path(first, startSuffix), 0)
	if err != nil {
		return err
	}
	return disk.JoinClose(f.Sync(), f)
}

// FileSystem covers every operation that changes the WAL's files, so that tests can replace it to inject faults.
// Reads go directly to the operating system.
type FileSystem interface {
	// Create creates a zero-filled file of the given size and reserves its disk space. It replaces any existing file.
	Create(path string, size int64) (WritableFile, error)
	// Open opens a file for writing.
	Open(path string) (WritableFile, error)
	Rename(from, to string) error
	Remove(path string) error
	// SyncDir makes the names in a directory durable.
	SyncDir(dir string) error
}

// WritableFile is a file that is open for writing.
type WritableFile interface {
	io.WriterAt
	io.Closer
	// Sync makes the file's content and all of its metadata durable.
	Sync() error
	// SyncData makes the written bytes durable, but only the metadata that is required to read them.
	SyncData() error
}

// osFile is a WritableFile of the operating system.
type osFile struct{ *os.File }

func (f osFile) Sync() error { return datadir.Sync(f.File) }

func (f osFile) SyncData() error {
	if datadir.SkipsSyncs() {
		return nil
	}
	return disk.SyncData(f.File)
}

// OS is the file system of the operating system.
type OS struct{}

// Create implements FileSystem.
func (OS) Create(path string, size int64) (WritableFile, error) {
	file, err := disk.Create(path, size)
	return osFile{file}, err
}

// Open implements FileSystem.
func (OS) Open(path string) (WritableFile, error) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	return osFile{file}, err
}

// Rename implements FileSystem.
func (OS) Rename(from, to string) error { return os.Rename(from, to) }

// Remove implements FileSystem.
func (OS) Remove(path string) error { return os.Remove(path) }

// SyncDir implements FileSystem.
func (OS) SyncDir(dir string) error { return datadir.SyncDir(dir) }
