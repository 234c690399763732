// Package wal is the write-ahead log that all partitions of a data node share: batches with consecutive
// indexes, in numbered segment files. A batch is durable when the call that writes it returns. The storage
// engine decides where a segment begins, and truncates the WAL by whole segments. The package never looks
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

// Options configure a Log. All fields except OnDamagedEnd must be set.
type Options struct {
	Dir         string
	Salt        uint64 // random ID of the WAL; the caller stores it, and keeps it secret so no client can forge a batch
	SegmentSize int64  // bytes that a new segment reserves; IsSegmentFull compares with this size
	FS          FileSystem
	Logger      *slog.Logger
	// OnDamagedEnd is called before Open removes an invalid last batch that does not look like a torn write. Its error
	// fails Open. It may be nil.
	OnDamagedEnd func() error
}

// Log is an open WAL. One goroutine calls Append, BeginSegment, IsSegmentFull and Close. All other methods
// are safe for concurrent use.
type Log struct {
	options Options
	last    atomic.Uint64 // index of the last durable batch

	// The goroutine that appends owns these fields.
	tail     *tailSegment
	nextTail *tailSegment // the next segment, until BeginSegment has written the end mark of tail; otherwise nil
	failure  error        // the error after which the WAL accepts no batch

	// truncateMu is held while the start marker is renamed or checked. Unlike mu, it is held across I/O.
	truncateMu sync.Mutex

	mu     sync.Mutex // mu guards firsts, and changes of last that belong to a new segment
	firsts []uint64   // index of the first batch of each segment, in order; never empty
}

// FirstIndex returns the index of the oldest batch.
func (l *Log) FirstIndex() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.firsts[0]
}

// LastIndex returns the index of the last durable batch.
func (l *Log) LastIndex() uint64 { return l.last.Load() }

// IsSegmentFull reports whether the next batch should begin a segment.
func (l *Log) IsSegmentFull() bool { return l.tail.end >= min(l.tail.size, l.options.SegmentSize) }

// Append writes a batch to the last segment, and syncs the segment. The batch begins with HeaderSize bytes
// that Append overwrites.
//
// After an error that wraps disk.ErrTransient, the caller may only retry the call with the same
// batch. After any other error the WAL accepts no more batches.
func (l *Log) Append(batch []byte) error {
	if l.failure != nil {
		return l.failure
	}

	index := l.last.Load() + 1
	putBatchHeader(batch, l.options.Salt, index)
	if err := l.tail.append(batch); err != nil {
		return l.noteWriteError(index, err)
	}
	l.last.Store(index)
	return nil
}

// BeginSegment is like Append, but writes the batch to a new segment, and closes the previous segment with an end mark.
// The new segment and its name become durable before the end mark is written. An end mark therefore proves that the
// next segment must exist, and no batch is acknowledged before that proof is on disk.
func (l *Log) BeginSegment(batch []byte) (err error) {
	if l.failure != nil {
		return l.failure
	}

	index := l.last.Load() + 1
	if l.nextTail == nil { // otherwise this call is a retry, and only the end mark is missing
		if l.nextTail, err = createSegment(&l.options, index, batch); err != nil {
			return l.noteWriteError(index, err)
		}
	}

	if err := writeSynced(l.tail.file, endMark(l.options.Salt, index), l.tail.end); err != nil {
		return l.noteWriteError(index, err)
	}
	_ = l.tail.file.Close() // the file is synced, so a failed close loses nothing
	l.tail = l.nextTail
	l.nextTail = nil

	l.mu.Lock()
	defer l.mu.Unlock()
	l.firsts = append(l.firsts, index)
	l.last.Store(index)
	return nil
}

// noteWriteError adds context to the error of a write. Unless the error is transient, all later writes fail with it.
func (l *Log) noteWriteError(index uint64, err error) error {
	err = fmt.Errorf("write WAL batch %d in %s: %w", index, l.options.Dir, err)
	if !errors.Is(err, disk.ErrTransient) {
		l.failure = err
	}
	return err
}

// TruncateBefore removes the segments that precede the one beginning with batch first. If the error wraps
// disk.ErrTransient, the next truncation removes them instead.
func (l *Log) TruncateBefore(first uint64) error {
	l.truncateMu.Lock()
	defer l.truncateMu.Unlock()

	if err := l.truncateLocked(first); err != nil {
		return fmt.Errorf("truncate WAL in %s before batch %d: %w", l.options.Dir, first, disk.MarkTransient(err))
	}
	return nil
}

func (l *Log) truncateLocked(first uint64) error {
	if err := l.moveStart(first); err != nil {
		return err
	}
	return l.removeTruncated()
}

// moveStart renames the start marker, the empty file whose name records the WAL's first batch. A rename works even
// without a free inode. The caller holds truncateMu.
func (l *Log) moveStart(first uint64) error {
	l.mu.Lock()
	from := l.firsts[0]
	firstKept := slices.Index(l.firsts, first)
	l.mu.Unlock()
	if first <= from {
		return nil
	}
	if firstKept < 0 {
		return errors.New("no segment begins with that batch")
	}

	err := l.options.FS.Rename(l.options.path(from, startSuffix), l.options.path(first, startSuffix))
	if errors.Is(err, os.ErrNotExist) { // the marker is lost, and this truncation repairs the WAL
		err = createStart(&l.options, first)
	}
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.firsts = l.firsts[firstKept:]
	return nil
}

// removeTruncated makes the start marker durable, and then removes the segments before the start. In the opposite
// order, a crash could leave a marker that names a removed segment. The removals need no sync, because Open repeats
// them.
func (l *Log) removeTruncated() error {
	if err := l.options.FS.SyncDir(l.options.Dir); err != nil {
		return err
	}

	firsts, err := l.options.list(segmentSuffix)
	if err != nil {
		return err
	}
	truncated, _ := slices.BinarySearch(firsts, l.FirstIndex())
	for _, first := range firsts[:truncated] {
		if err := l.options.FS.Remove(l.options.path(first, segmentSuffix)); err != nil {
			return err
		}
	}
	return nil
}

// Close closes the WAL.
func (l *Log) Close() error {
	err := l.tail.file.Close()
	if l.nextTail != nil {
		err = disk.JoinClose(err, l.nextTail.file)
	}
	return err
}
