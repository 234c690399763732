// Package wal is the log that all partitions of a data node share: batches with consecutive
// indexes, in numbered files. A batch is durable when the call that writes it returns. The storage
// engine decides where a file begins, and truncates the log by whole files. The package never looks
// into a batch. ../DESIGN.md describes the format and the recovery.
package wal

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Options configure a Log. All fields must be set.
type Options struct {
	Dir      string
	Salt     uint64 // random number that identifies the log; the caller stores the salt, and hides it from the authors of payloads
	FileSize int64  // bytes that a new file reserves; IsFileFull compares with this size
	FS       FileSystem
	Logger   *slog.Logger
}

// Log is an open log. One goroutine calls Append, BeginFile, IsFileFull and Close. All other methods
// are safe for concurrent use.
type Log struct {
	options Options
	last    atomic.Uint64 // index of the last durable batch

	// The goroutine that appends owns these fields.
	tail   *tailFile
	begun  *tailFile // the next file, while the end mark of tail is not written; otherwise nil
	failed error     // the error after which the log accepts no batch

	// truncateMu is held during I/O: while the start marker is renamed or checked.
	truncateMu sync.Mutex

	mu     sync.Mutex // mu guards firsts, and changes of last that belong to a new file
	firsts []uint64   // index of the first batch of each file, in order; never empty
}

// FirstIndex returns the index of the oldest batch.
func (l *Log) FirstIndex() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.firsts[0]
}

// LastIndex returns the index of the last durable batch.
func (l *Log) LastIndex() uint64 { return l.last.Load() }

// IsFileFull reports whether the next batch should begin a file.
func (l *Log) IsFileFull() bool { return l.tail.end >= min(l.tail.size, l.options.FileSize) }

// Append writes a batch to the last file, and syncs the file. The batch begins with HeaderSize bytes
// that Append overwrites.
//
// After an error that wraps disk.ErrTransient, the caller may only repeat the call with the same
// batch. After any other error the log accepts no more batches.
func (l *Log) Append(batch []byte) error {
	if l.failed != nil {
		return l.failed
	}
	index := l.last.Load() + 1
	putBatchHeader(batch, l.options.Salt, index)
	if err := l.tail.append(batch); err != nil {
		return l.writeFailed(index, err)
	}
	l.last.Store(index)
	return nil
}

// BeginFile is Append for the first batch of a new file. First the new file and its name become
// durable, and then the end mark of the previous file. So a file with an end mark proves that the next
// file must exist, and no batch is acknowledged before that proof.
func (l *Log) BeginFile(batch []byte) (err error) {
	if l.failed != nil {
		return l.failed
	}
	index := l.last.Load() + 1
	if l.begun == nil {
		if l.begun, err = createFile(&l.options, index, batch); err != nil {
			return l.writeFailed(index, err)
		}
	}
	if err := writeSynced(l.tail.file, endMark(l.options.Salt, index), l.tail.end); err != nil {
		return l.writeFailed(index, err)
	}
	_ = l.tail.file.Close() // the file is synced
	l.tail = l.begun
	l.begun = nil
	l.mu.Lock()
	defer l.mu.Unlock()
	l.firsts = append(l.firsts, index)
	l.last.Store(index)
	return nil
}

func (l *Log) writeFailed(index uint64, err error) error {
	err = fmt.Errorf("write log batch %d in %s: %w", index, l.options.Dir, err)
	if !errors.Is(err, disk.ErrTransient) {
		l.failed = err
	}
	return err
}

// TruncateBefore removes the files before the file that begins with a batch. After an error that
// wraps disk.ErrTransient, the next truncation also removes these files.
func (l *Log) TruncateBefore(first uint64) error {
	l.truncateMu.Lock()
	defer l.truncateMu.Unlock()
	err := l.moveStart(first)
	if err == nil {
		err = l.removeTruncated()
	}
	if err != nil {
		return fmt.Errorf("truncate log in %s before batch %d: %w", l.options.Dir, first, disk.MarkTransient(err))
	}
	return nil
}

// moveStart renames the start marker. A rename needs no free inode. The caller holds truncateMu.
func (l *Log) moveStart(first uint64) error {
	l.mu.Lock()
	from := l.firsts[0]
	files := slices.Index(l.firsts, first)
	l.mu.Unlock()
	if first <= from {
		return nil
	}
	if files < 0 {
		return errors.New("no file begins with that batch")
	}
	err := l.options.FS.Rename(l.options.path(from, startSuffix), l.options.path(first, startSuffix))
	if errors.Is(err, os.ErrNotExist) { // the marker is lost, and this truncation repairs the log
		err = createStart(&l.options, first)
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.firsts = l.firsts[files:]
	return nil
}

// removeTruncated makes the start marker durable, and then removes the files before the start. The
// removals need no sync: Open removes the files again.
func (l *Log) removeTruncated() error {
	if err := l.options.FS.SyncDir(l.options.Dir); err != nil {
		return err
	}
	firsts, err := l.options.list(fileSuffix)
	if err != nil {
		return err
	}
	truncated, _ := slices.BinarySearch(firsts, l.FirstIndex())
	for _, first := range firsts[:truncated] {
		if err := l.options.FS.Remove(l.options.path(first, fileSuffix)); err != nil {
			return err
		}
	}
	return nil
}

// Close closes the log.
func (l *Log) Close() error {
	err := l.tail.file.Close()
	if l.begun != nil {
		err = disk.JoinClose(err, l.begun.file)
	}
	return err
}

const (
	// zeroAheadBytes is how many zeros are written after a batch, once earlier zeros are used up. A
	// sync of blocks that are only reserved also changes the file system's metadata. With zeros written
	// ahead, a sync of 4 KiB took two thirds of the time and half of the kernel's CPU time (ext4).
	zeroAheadBytes = 1 << 20
	// maxZeroAheadBatch is the size of a batch, in bytes, above which zeros are not worth their cost.
	maxZeroAheadBatch = zeroAheadBytes / 4
)

// zeros is never written to.
var zeros [zeroAheadBytes]byte

// tailFile is the last file of the log. The log writes the file from front to back.
type tailFile struct {
	file    WritableFile
	size    int64 // bytes that the file reserved; its last batch may exceed this size
	end     int64 // offset after the last batch
	written int64 // offset up to which the blocks have batches or written zeros
}

// createFile creates a file with its first batch, and makes the file and its name durable. An error
// may leave an unfinished file, which the next createFile replaces and Open removes.
func createFile(o *Options, first uint64, batch []byte) (*tailFile, error) {
	t := &tailFile{size: max(o.FileSize, int64(fileHeaderSize+len(batch))), end: fileHeaderSize}
	var err error
	if t.file, err = o.FS.Create(o.path(first, fileSuffix), t.size); err != nil {
		return nil, disk.MarkTransient(err)
	}
	putBatchHeader(batch, o.Salt, first)
	_, err = t.file.WriteAt(fileHeader(o.Salt, t.size), 0)
	if err = disk.MarkTransient(err); err == nil {
		err = t.append(batch)
	}
	if err == nil {
		err = disk.MarkTransient(o.FS.SyncDir(o.Dir))
	}
	if err != nil {
		return nil, disk.JoinClose(err, t.file)
	}
	return t, nil
}

// append writes and syncs a batch with its header. A failed sync is never transient.
func (t *tailFile) append(batch []byte) error {
	if _, err := t.file.WriteAt(batch, t.end); err != nil {
		return disk.MarkTransient(err)
	}
	end := t.end + int64(len(batch))
	if n := min(zeroAheadBytes, t.size-end); end > t.written && n > 0 && len(batch) <= maxZeroAheadBatch {
		if _, err := t.file.WriteAt(zeros[:n], end); err == nil { // after an error, the next batch tries again
			t.written = end + n
		}
	}
	if err := t.file.Sync(); err != nil {
		return err
	}
	t.end = end
	return nil
}

// writeSynced writes to a file and syncs the file. A failed sync is never transient.
func writeSynced(f WritableFile, b []byte, offset int64) error {
	if _, err := f.WriteAt(b, offset); err != nil {
		return disk.MarkTransient(err)
	}
	return f.Sync()
}
