package wal

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// ErrUnexpectedFile marks a file that is named like a WAL file, but is not part of the WAL. Open rejects a WAL
// with such a file.
var ErrUnexpectedFile = errors.New("unexpected file")

// Verify reads the start marker and all durable batches, while the WAL is written and truncated. It
// calls throttle after about every 128 KiB, with the number of bytes. An error from throttle aborts Verify.
//
// If the WAL is damaged, the error wraps disk.ErrCorrupt and names the file. A truncation beyond the
// present last segment repairs any damage. If the system lacks a resource, the error wraps
// disk.ErrTransient. An undamaged WAL with a stray file causes ErrUnexpectedFile, which no truncation repairs.
func (l *Log) Verify(throttle func(bytes int64) error) error {
	if err := l.verifyStart(); err != nil {
		return err
	}
	l.mu.Lock()
	bounds := append(slices.Clone(l.firsts), l.last.Load()+1)
	l.mu.Unlock()
	for i, first := range bounds[:len(bounds)-1] {
		err := l.verifySegment(first, bounds[i+1], i == len(bounds)-2, throttle)
		if errors.Is(err, disk.ErrCorrupt) && first < l.FirstIndex() {
			continue // a truncation has removed the file meanwhile
		}
		if err != nil {
			return fmt.Errorf("%s: %w", l.options.path(first, segmentSuffix), err)
		}
	}
	return l.verifyNames()
}

// verifyNames looks for unexpected files. It lists the directory first, so a new file is either in firsts,
// or begins with the next batch.
func (l *Log) verifyNames() error {
	l.truncateMu.Lock()
	defer l.truncateMu.Unlock()
	starts, startsErr := l.options.list(startSuffix)
	firsts, err := l.options.list(segmentSuffix)
	if err := errors.Join(startsErr, err); err != nil {
		return classifyReadError(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, start := range starts {
		if start != l.firsts[0] {
			return fmt.Errorf("%s: %w", l.options.path(start, startSuffix), ErrUnexpectedFile)
		}
	}
	for _, first := range firsts {
		if first > l.firsts[0] && first != l.last.Load()+1 && !slices.Contains(l.firsts, first) {
			return fmt.Errorf("%s: %w", l.options.path(first, segmentSuffix), ErrUnexpectedFile)
		}
	}
	return nil
}

func (l *Log) verifyStart() error {
	l.truncateMu.Lock()
	defer l.truncateMu.Unlock()
	_, err := os.Stat(l.options.path(l.FirstIndex(), startSuffix))
	return classifyReadError(err)
}

// verifySegment verifies the batches of a segment from first to before next. Unless the segment is the tail,
// verifySegment reads the disk and not the page cache, and also verifies the end mark.
func (l *Log) verifySegment(first, next uint64, isTail bool, throttle func(bytes int64) error) error {
	file, err := os.Open(l.options.path(first, segmentSuffix))
	if err != nil {
		return classifyReadError(err)
	}
	defer file.Close()
	if !isTail {
		disk.DropPageCache(file)
	}
	in, err := readHeader(file, first)
	if err != nil {
		return classifyReadError(err)
	}
	if in.salt != l.options.Salt {
		return errOtherWAL
	}
	for reported := int64(0); in.index < next; {
		if _, err := in.next(); err != nil {
			return classifyReadError(err)
		}
		if in.end-reported >= readBytes || in.index == next {
			if err := throttle(in.end - reported); err != nil {
				return err
			}
			reported = in.end
		}
	}
	if isTail {
		return nil
	}
	switch _, err := in.next(); {
	case err == nil:
		return fmt.Errorf("%w: the file has batch %d, which belongs to the next file", disk.ErrCorrupt, next)
	case !errors.Is(err, errEndMark):
		return classifyReadError(err)
	}
	return nil
}

// classifyReadError marks an error of a read as corruption, unless the system lacks a resource.
func classifyReadError(err error) error {
	if err == nil || errors.Is(err, disk.ErrCorrupt) || disk.IsExhausted(err) {
		return disk.MarkTransient(err)
	}
	return fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
}
