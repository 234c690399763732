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

// Verify checks the start marker and all durable batches, and may run concurrently with appends and truncations.
// About every 128 KiB it calls throttle with the number of bytes read. An error from throttle aborts Verify.
//
// If the WAL is damaged, the error wraps disk.ErrCorrupt and names the file. A truncation beyond the
// present last segment repairs any damage. If the system lacks a resource, the error wraps
// disk.ErrTransient. An undamaged WAL with a stray file causes ErrUnexpectedFile, which no truncation repairs.
func (l *Log) Verify(throttle func(bytes int64) error) error {
	if err := l.verifyStart(); err != nil {
		return err
	}

	// Segment i contains the batches from bounds[i] up to, but not including, bounds[i+1].
	l.mu.Lock()
	bounds := append(slices.Clone(l.firsts), l.last.Load()+1)
	l.mu.Unlock()

	segments := len(bounds) - 1
	for i, first := range bounds[:segments] {
		isTail := i == segments-1
		err := l.verifySegment(first, bounds[i+1], isTail, throttle)
		if errors.Is(err, disk.ErrCorrupt) && first < l.FirstIndex() {
			continue // a truncation has removed the file meanwhile
		}
		if err != nil {
			return fmt.Errorf("%s: %w", l.options.path(first, segmentSuffix), err)
		}
	}
	return l.verifyNames()
}

// verifyNames looks for unexpected files. Because it lists the directory before it reads l.firsts, a segment that
// is being created is either in l.firsts already or begins with the next batch.
func (l *Log) verifyNames() error {
	l.truncateMu.Lock()
	defer l.truncateMu.Unlock()

	starts, startsErr := l.options.list(startSuffix)
	firsts, firstsErr := l.options.list(segmentSuffix)
	if err := errors.Join(startsErr, firstsErr); err != nil {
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
		isTruncated := first < l.firsts[0]
		isBeingCreated := first == l.last.Load()+1
		if !isTruncated && !isBeingCreated && !slices.Contains(l.firsts, first) {
			return fmt.Errorf("%s: %w", l.options.path(first, segmentSuffix), ErrUnexpectedFile)
		}
	}
	return nil
}

// verifyStart checks that the start marker, the empty file that is named after the WAL's first batch, exists.
func (l *Log) verifyStart() error {
	l.truncateMu.Lock()
	defer l.truncateMu.Unlock()
	_, err := os.Stat(l.options.path(l.FirstIndex(), startSuffix))
	return classifyReadError(err)
}

// verifySegment verifies the batches [first, next) of a segment. The tail is the last segment, which is still being
// written. For any other segment, verifySegment bypasses the page cache and also verifies the end mark.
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

	if err := verifyBatches(in, next, throttle); err != nil {
		return err
	}
	if isTail {
		return nil
	}
	return verifyEndMark(in, next)
}

// verifyBatches reads the batches before next, and reports all their bytes to throttle.
func verifyBatches(in *segmentReader, next uint64, throttle func(bytes int64) error) error {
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
	return nil
}

// verifyEndMark checks that the reader is at the end mark, rather than at the batch next.
func verifyEndMark(in *segmentReader, next uint64) error {
	switch _, err := in.next(); {
	case err == nil:
		return fmt.Errorf("%w: the file has batch %d, which belongs to the next file", disk.ErrCorrupt, next)
	case errors.Is(err, errEndMark):
		return nil
	default:
		return classifyReadError(err)
	}
}

// classifyReadError marks a read error as corruption, unless the system ran out of a resource.
func classifyReadError(err error) error {
	switch {
	case err == nil:
		return nil
	case disk.IsExhausted(err):
		return disk.MarkTransient(err)
	case errors.Is(err, disk.ErrCorrupt):
		return err
	default:
		return fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
	}
}
