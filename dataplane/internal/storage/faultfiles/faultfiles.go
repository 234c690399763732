// Package faultfiles is a file system for the WAL in tests: any operation can fail, and a
// simulated crash can lose unsynced writes and names. Tests pass it to storage in Options.WALFiles.
// Production code must not use it.
package faultfiles

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
)

// Files implements wal.FileSystem on the operating system's file system. It records unsynced writes and
// unsynced changes of names for Forget. All its files are in one directory. Its methods are safe for
// concurrent use.
type Files struct {
	os wal.OS
	// At is called before each operation that changes a file: "create", "open" (for writing), "rename",
	// "delete", "write" and "sync" (also of the directory). If At returns an error, the operation fails
	// with that error. At must be set before the files are used.
	At func(operation string) error

	// operationMu is held during an operation and its call of At, so that nothing becomes durable while At
	// copies the files for a crash.
	operationMu sync.Mutex

	mu       sync.Mutex                 // mu guards the fields below
	unsynced map[string][]unsyncedWrite // the key is the path
	names    []unsyncedName             // the oldest change is first
	// durableSizes maps the path of each file that was never fully synced to the size that is sure to survive.
	durableSizes map[string]int64
}

// unsyncedName is a change of a name. A creation has no from, and a removal has no to.
type unsyncedName struct {
	from, to string
	content  []byte // the content of a removed file
}

func (n unsyncedName) isCreation() bool { return n.from == "" }

func (n unsyncedName) isRemoval() bool { return n.to == "" }

// unsyncedWrite records the content that a write has replaced.
type unsyncedWrite struct {
	offset int64
	before []byte
}

// New returns a file system on which no operation fails.
func New() *Files {
	return &Files{
		At:           func(string) error { return nil },
		unsynced:     map[string][]unsyncedWrite{},
		durableSizes: map[string]int64{},
	}
}

// Create implements wal.FileSystem.
func (f *Files) Create(path string, size int64) (wal.WritableFile, error) {
	f.operationMu.Lock()
	defer f.operationMu.Unlock()
	if err := f.At("create"); err != nil {
		return nil, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if _, err := os.Stat(path); err != nil { // the name is new
		f.names = append(f.names, unsyncedName{to: path})
	}
	delete(f.unsynced, path)
	f.durableSizes[path] = 0
	file, err := f.os.Create(path, size)
	return &writer{WritableFile: file, files: f, path: path}, err
}

// Open implements wal.FileSystem.
func (f *Files) Open(path string) (wal.WritableFile, error) {
	f.operationMu.Lock()
	defer f.operationMu.Unlock()
	if err := f.At("open"); err != nil {
		return nil, err
	}
	file, err := f.os.Open(path)
	return &writer{WritableFile: file, files: f, path: path}, err
}

// Rename implements wal.FileSystem. The file must have no unsynced writes.
func (f *Files) Rename(from, to string) error {
	f.operationMu.Lock()
	defer f.operationMu.Unlock()
	if err := f.At("rename"); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.os.Rename(from, to); err != nil {
		return err
	}
	f.names = append(f.names, unsyncedName{from: from, to: to})
	return nil
}

// Remove implements wal.FileSystem.
func (f *Files) Remove(path string) error {
	f.operationMu.Lock()
	defer f.operationMu.Unlock()
	if err := f.At("delete"); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	f.names = append(f.names, unsyncedName{from: path, content: content})
	return f.os.Remove(path)
}

// SyncDir implements wal.FileSystem.
func (f *Files) SyncDir(string) error {
	f.operationMu.Lock()
	defer f.operationMu.Unlock()
	if err := f.At("sync"); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.names = nil
	return nil
}

// writer is a file that is open for writing.
type writer struct {
	wal.WritableFile
	files *Files
	path  string
}

// WriteAt implements wal.WritableFile.
func (w *writer) WriteAt(b []byte, offset int64) (int, error) {
	w.files.operationMu.Lock()
	defer w.files.operationMu.Unlock()
	if err := w.files.At("write"); err != nil {
		return 0, err
	}

	u := unsyncedWrite{offset: offset, before: make([]byte, len(b))}
	_, _ = w.WritableFile.(io.ReaderAt).ReadAt(u.before, offset) // bytes after the end of the file are zero
	w.files.mu.Lock()
	w.files.unsynced[w.path] = append(w.files.unsynced[w.path], u)
	w.files.mu.Unlock()
	return w.WritableFile.WriteAt(b, offset)
}

// Sync implements wal.WritableFile.
func (w *writer) Sync() error { return w.sync(true /* withMetadata */) }

// SyncData implements wal.WritableFile. It leaves the size of a new file unsynced, beyond the written bytes.
func (w *writer) SyncData() error { return w.sync(false /* withMetadata */) }

// sync does not call the operating system, because Forget alone decides what survives a crash.
func (w *writer) sync(withMetadata bool) error {
	w.files.operationMu.Lock()
	defer w.files.operationMu.Unlock()
	if err := w.files.At("sync"); err != nil {
		return err
	}

	w.files.mu.Lock()
	defer w.files.mu.Unlock()
	if withMetadata {
		delete(w.files.durableSizes, w.path)
	}
	if size, isNew := w.files.durableSizes[w.path]; isNew {
		for _, write := range w.files.unsynced[w.path] {
			size = max(size, write.offset+int64(len(write.before)))
		}
		w.files.durableSizes[w.path] = size
	}
	delete(w.files.unsynced, w.path)
	return nil
}

// Sector is the size that a disk writes atomically, in bytes.
const Sector = 512

// Forget changes a copy of a data directory to a state that a crash could have left. original is the
// directory that was written to; image may be the same, if nothing uses it. Forget calls keep for
// each unsynced change of a name or a size, and for each sector of each unsynced write. If keep returns false,
// Forget undoes that change.
func (f *Files) Forget(image, original string, keep func() bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	inImage := func(path string) string { return filepath.Join(image, strings.TrimPrefix(path, original)) }

	if err := f.forgetNames(inImage, keep); err != nil {
		return err
	}
	if err := f.forgetWrites(inImage, keep); err != nil {
		return err
	}
	return f.forgetSizes(inImage, keep)
}

// forgetNames undoes the unsynced creations, removals and renames for which keep returns false.
func (f *Files) forgetNames(inImage func(path string) string, keep func() bool) error {
	for _, n := range slices.Backward(f.names) {
		if keep() {
			continue
		}

		var err error
		switch {
		case n.isCreation():
			err = os.Remove(inImage(n.to))
		case n.isRemoval():
			err = os.WriteFile(inImage(n.from), n.content, 0o600)
		default:
			err = os.Rename(inImage(n.to), inImage(n.from))
		}
		if err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	return nil
}

// forgetWrites undoes the sectors of unsynced writes for which keep returns false.
func (f *Files) forgetWrites(inImage func(path string) string, keep func() bool) error {
	for path, writes := range f.unsynced {
		file, err := os.OpenFile(inImage(path), os.O_RDWR, 0)
		if os.IsNotExist(err) {
			continue // the file was deleted since
		}
		if err != nil {
			return err
		}
		for _, w := range slices.Backward(writes) {
			if err := w.undo(file, keep); err != nil {
				return errors.Join(err, file.Close())
			}
		}
		if err := file.Close(); err != nil {
			return err
		}
	}
	return nil
}

// forgetSizes shrinks the files that were never fully synced, unless keep returns true.
func (f *Files) forgetSizes(inImage func(path string) string, keep func() bool) error {
	for path, size := range f.durableSizes {
		if keep() {
			continue
		}
		if err := os.Truncate(inImage(path), size); err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	return nil
}

// undo writes the earlier content of the sectors for which keep returns false.
func (u *unsyncedWrite) undo(file *os.File, keep func() bool) error {
	for from := 0; from < len(u.before); {
		offsetInSector := int((u.offset + int64(from)) % Sector)
		to := min(len(u.before), from+Sector-offsetInSector)
		if !keep() {
			if _, err := file.WriteAt(u.before[from:to], u.offset+int64(from)); err != nil {
				return err
			}
		}
		from = to
	}
	return nil
}
