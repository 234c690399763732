package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// ErrNotEmpty is returned by Create if the directory contains a WAL that has been used.
var ErrNotEmpty = errors.New("has batches")

// initialIndex is the index of the batch that Create writes.
const initialIndex = 1

// Create durably creates a WAL that contains one batch, laid out as for Log.Append. It replaces an existing WAL only
// if that contains nothing beyond such a batch, which is what an interrupted first start leaves behind.
func Create(o Options, batch []byte) error {
	firsts, err := o.list(segmentSuffix)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, first := range firsts {
		path := o.path(first, segmentSuffix)
		rest, err := readFrom(path, int64(segmentHeaderSize+len(batch)))
		if err != nil {
			return err
		}
		if first != initialIndex || len(trimZeros(rest)) > 0 {
			return fmt.Errorf("%s %w", path, ErrNotEmpty)
		}
	}

	if err := datadir.MakeDir(o.Dir); err != nil {
		return err
	}
	if err := createStart(&o, initialIndex); err != nil {
		return err
	}
	tail, err := createSegment(&o, initialIndex, batch)
	if err != nil {
		return err
	}
	return tail.file.Close()
}

// StoredBatch is a batch that Open has read.
type StoredBatch struct {
	Index         uint64
	BeginsSegment bool
	Payload       []byte // the payload aliases a buffer that Open reuses
}

// Open opens a WAL and passes its batches to yield, in order. The batches are durable once Open has
// returned. Open removes an unfinished write at the end of the WAL.
//
// reached is the index of a batch that the WAL is known to have written. If the WAL may have lost a durable batch,
// Open changes nothing and returns an error that wraps disk.ErrCorrupt and names the file.
func Open(o Options, reached uint64, yield func(StoredBatch) error) (*Log, error) {
	r := recovery{options: &o, yield: yield}
	if err := r.readSegments(); err != nil {
		return nil, err
	}
	tail := r.segments[len(r.segments)-1]
	if tail.next <= reached {
		return nil, fmt.Errorf("%s: %w: the WAL ends with batch %d, but had reached batch %d",
			tail.path, disk.ErrCorrupt, tail.next-1, reached)
	}

	l := &Log{options: o}
	for _, f := range r.segments {
		l.firsts = append(l.firsts, f.first)
	}
	l.last.Store(tail.next - 1)

	file, err := o.FS.Open(tail.path)
	if err != nil {
		return nil, disk.MarkTransient(err)
	}
	l.tail = &tailSegment{file: file, size: tail.size, end: tail.end}

	if err := r.repair(l); err != nil {
		return nil, disk.JoinClose(err, l)
	}
	return l, nil
}

// recovery is the state of Open.
type recovery struct {
	options *Options
	yield   func(StoredBatch) error

	segments       []foundSegment // the valid segments so far, in order
	lastBatch      []byte         // the last valid batch with its header, as it was verified
	unfinishedPath string         // a last segment that a crash left half created; "" if there is none
}

func (r *recovery) hasUnfinishedSegment() bool { return r.unfinishedPath != "" }

// foundSegment describes the valid part of a segment.
type foundSegment struct {
	path        string
	first, next uint64 // index of the first batch, and the index after the last valid batch
	size        int64  // the size in the file's header
	lastBatchAt int64  // the offset of the last valid batch
	end         int64  // the offset after that batch
	stopReason  error  // why no batch follows: errEndMark, or an error that wraps disk.ErrCorrupt
}

func (f *foundSegment) hasEndMark() bool { return errors.Is(f.stopReason, errEndMark) }

func (f *foundSegment) hasValidBatch() bool { return f.next != f.first }

// listSegments returns the batch that the start marker names, and the first batch of each segment from there on.
func (r *recovery) listSegments() (start uint64, firsts []uint64, err error) {
	starts, err := r.options.list(startSuffix)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, nil, err
	}
	if len(starts) != 1 {
		return 0, nil, fmt.Errorf("%s: %w: want one file that ends in %s, found such files for batches %020d",
			r.options.Dir, disk.ErrCorrupt, startSuffix, starts)
	}

	firsts, err = r.options.list(segmentSuffix)
	if err != nil {
		return 0, nil, err
	}
	truncated, _ := slices.BinarySearch(firsts, starts[0])
	return starts[0], firsts[truncated:], nil
}

// readSegments reads all segments from the start marker on.
func (r *recovery) readSegments() error {
	start, firsts, err := r.listSegments()
	if err != nil {
		return err
	}

	// The start marker proves that the first segment must exist, as an end mark does for the next segment.
	previous := foundSegment{next: start, stopReason: errEndMark}
	for i, first := range firsts {
		if err := r.checkFollows(&previous, first); err != nil {
			return err
		}

		seg, err := r.readSegment(first)
		if err != nil {
			return fmt.Errorf("%s: %w", seg.path, err)
		}
		if !seg.hasValidBatch() {
			// A segment without a valid batch is harmless only if a crash interrupted its creation. An end mark before
			// it, or a segment after it, proves that the creation was completed.
			if previous.hasEndMark() || i < len(firsts)-1 {
				return fmt.Errorf("%s: %w: the file has no valid batch: %w", seg.path, disk.ErrCorrupt, seg.stopReason)
			}
			r.unfinishedPath = seg.path
			return checkUnfinished(&seg, r.options.Salt)
		}

		r.segments = append(r.segments, seg)
		previous = seg
	}

	if previous.hasEndMark() {
		return r.missingSegment(previous.next)
	}
	return checkUnfinished(&previous, r.options.Salt)
}

// checkFollows returns an error unless the segment that begins with batch first directly follows the previous one.
func (r *recovery) checkFollows(previous *foundSegment, first uint64) error {
	path := r.options.path(first, segmentSuffix)
	switch {
	case first == previous.next:
		return nil
	case first < previous.next:
		return fmt.Errorf("%s: %w: %w: %s covers that batch", path, disk.ErrCorrupt, ErrUnexpectedFile, previous.path)
	case previous.hasEndMark():
		return r.missingSegment(previous.next)
	default:
		return fmt.Errorf("%s: %w, and the next file is %s", previous.path, previous.stopReason, path)
	}
}

// missingSegment returns the error for a WAL that lacks the segment beginning with batch first.
func (r *recovery) missingSegment(first uint64) error {
	return fmt.Errorf("%s: %w: the file is missing", r.options.path(first, segmentSuffix), disk.ErrCorrupt)
}

// readSegment passes the valid batches of a segment to yield. Invalid content is not an error: it ends the valid
// part.
func (r *recovery) readSegment(first uint64) (foundSegment, error) {
	seg := foundSegment{path: r.options.path(first, segmentSuffix), first: first, next: first}
	file, err := os.Open(seg.path)
	if err != nil {
		return seg, err
	}
	defer file.Close()

	in, err := readHeader(file, first)
	if err != nil {
		return seg.stoppedBy(err)
	}
	if in.salt != r.options.Salt {
		return seg, errOtherWAL
	}

	for {
		payload, err := in.next()
		if err != nil {
			return seg.stoppedBy(err)
		}
		batch := StoredBatch{Index: seg.next, BeginsSegment: seg.next == first, Payload: payload}
		if err := r.yield(batch); err != nil {
			return seg, fmt.Errorf("batch %d at byte %d: %w", seg.next, in.lastBatchAt, err)
		}

		seg.next = in.index
		seg.size = in.createdSize
		seg.lastBatchAt = in.lastBatchAt
		seg.end = in.end
		r.lastBatch = append(r.lastBatch[:0], in.header[:]...)
		r.lastBatch = append(r.lastBatch, payload...)
	}
}

// stoppedBy returns the segment with the end mark or the corruption that ends its valid part. Any other error of the
// reader reveals nothing about the content, and is returned as an error.
func (f *foundSegment) stoppedBy(err error) (foundSegment, error) {
	if !errors.Is(err, errEndMark) && !errors.Is(err, disk.ErrCorrupt) {
		return *f, err
	}
	stopped := *f
	stopped.stopReason = err
	return stopped, nil
}

var errOtherWAL = fmt.Errorf("%w: the file belongs to another WAL", disk.ErrCorrupt)

// readHeader verifies the header of a segment, and returns a reader of its batches.
func readHeader(file *os.File, first uint64) (*segmentReader, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	return newSegmentReader(file, info.Size(), first)
}

// checkUnfinished checks that nothing but an unfinished write follows the valid part of the last segment. Because a
// batch is written only after the previous one is synced, a later batch proves that the invalid one was durable.
func checkUnfinished(f *foundSegment, salt uint64) error {
	rest, err := readFrom(f.path, f.end)
	if err != nil {
		return err
	}
	if later, found := findLater(rest, salt, f.next); found {
		return fmt.Errorf("%s: %w, but the WAL continues with batch %d", f.path, f.stopReason, later)
	}
	return nil
}

// repair makes everything durable that readSegments has accepted, and removes the rest. It keeps the
// order of Log.BeginSegment, so a crash during the repair does no harm.
//
// If an earlier process exited because a sync failed, its last writes may exist only in the page cache, although
// the kernel treats them as synced. That is why repair writes the last batch and the last end mark again.
func (r *recovery) repair(l *Log) error {
	if err := r.rewriteTail(l.tail.file); err != nil {
		return err
	}

	if r.hasUnfinishedSegment() {
		r.options.Logger.Warn("unfinished or damaged file at the end of the WAL removed; "+
			"the replicas compare their logs with other nodes", "file", r.unfinishedPath)
		if err := r.options.FS.Remove(r.unfinishedPath); err != nil {
			return disk.MarkTransient(err)
		}
	}
	if err := l.removeTruncated(); err != nil { // this call also syncs the directory
		return disk.MarkTransient(err)
	}

	// The end mark comes last, because it proves that the tail and its name are durable.
	return r.rewriteLastEndMark()
}

// rewriteLastEndMark writes the end mark of the segment before the tail, if there is such a segment.
func (r *recovery) rewriteLastEndMark() error {
	if len(r.segments) == 1 {
		return nil
	}
	previous := &r.segments[len(r.segments)-2]
	file, err := r.options.FS.Open(previous.path)
	if err != nil {
		return disk.MarkTransient(err)
	}
	err = writeSynced(file, endMark(r.options.Salt, previous.next), previous.end)
	return disk.JoinClose(err, file)
}

// rewriteTail writes the last batch again, and overwrites an unfinished write after it with zeros. It does
// not read the batch again: the system may have evicted pages that never reached the disk.
func (r *recovery) rewriteTail(file WritableFile) error {
	tail := &r.segments[len(r.segments)-1]
	from := tail.lastBatchAt
	content := r.lastBatch
	if from == segmentHeaderSize { // one sync covered the file's header and its first batch
		from = 0
		content = append(segmentHeader(r.options.Salt, tail.size), content...)
	}

	rest, err := readFrom(tail.path, tail.end)
	if err != nil {
		return err
	}
	unfinished := trimZeros(rest)

	// Report damage before it is overwritten, or a crash in between would erase the only evidence.
	if err := r.reportDamagedEnd(rest); err != nil {
		return err
	}

	if len(unfinished) > 0 {
		r.options.Logger.Warn("unfinished or damaged write at the end of the WAL removed; "+
			"the replicas compare their logs with other nodes",
			"file", tail.path, "offset", tail.end, "bytes", len(unfinished), "batch", tail.next)
		clear(unfinished)
	}
	return writeSynced(file, append(content, unfinished...), from)
}

// reportDamagedEnd calls OnDamagedEnd unless the WAL ends cleanly or with a torn write. rest is what follows the last
// valid batch in its segment.
func (r *recovery) reportDamagedEnd(rest []byte) error {
	isDamaged, err := r.isEndDamaged(rest)
	if err != nil {
		return err
	}
	if !isDamaged || r.options.OnDamagedEnd == nil {
		return nil
	}
	return r.options.OnDamagedEnd()
}

// isEndDamaged reports whether rest or the unfinished segment contains anything that a torn write cannot explain.
func (r *recovery) isEndDamaged(rest []byte) (bool, error) {
	tail := &r.segments[len(r.segments)-1]
	isClean := len(trimZeros(rest)) == 0
	if !r.hasUnfinishedSegment() {
		return !isClean && !isTornBatch(rest, tail.end, r.options.Salt, tail.next), nil
	}

	content, err := readFrom(r.unfinishedPath, 0)
	if err != nil {
		return false, err
	}
	// The remains of an end mark would prove that the next segment had been synced.
	return !isClean || !isTornSegment(content, r.options.Salt, tail.next), nil
}

// readFrom returns the content of a file from offset to its end.
func readFrom(path string, offset int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	content := make([]byte, max(0, info.Size()-offset))
	_, err = io.ReadFull(io.NewSectionReader(file, offset, int64(len(content))), content)
	return content, err
}

// trimZeros returns b without the zeros at its end.
func trimZeros(b []byte) []byte {
	if bytes.Count(b, []byte{0}) == len(b) { // the usual case; Count is many times faster than TrimRight
		return nil
	}
	return bytes.TrimRight(b, "\x00")
}
