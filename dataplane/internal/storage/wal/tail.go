package wal

import "github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"

const (
	// zeroAheadBytes is how many zeros are written after a batch once the earlier zeros are used up. Syncing
	// blocks that are merely reserved also changes the file system's metadata. On ext4, writing zeros ahead cut
	// the time of a 4 KiB sync by a third, and the kernel's CPU time by half.
	zeroAheadBytes = 1 << 20
	// maxZeroAheadBatch is the size of a batch, in bytes, above which zeros are not worth their cost.
	maxZeroAheadBatch = zeroAheadBytes / 4
)

// zeros is never written to.
var zeros [zeroAheadBytes]byte

// tailSegment is the last segment of the WAL, which is written from front to back.
type tailSegment struct {
	file     WritableFile
	size     int64 // bytes that the segment reserved; its last batch may exceed this size
	end      int64 // offset after the last batch
	zerosEnd int64 // offset after the zeros that were last written ahead
}

// createSegment creates a segment with its first batch, and makes the segment and its name durable. An error
// may leave an unfinished segment, which the next createSegment replaces and Open removes.
func createSegment(o *Options, first uint64, batch []byte) (*tailSegment, error) {
	size := max(o.SegmentSize, int64(segmentHeaderSize+len(batch)))
	file, err := o.FS.Create(o.path(first, segmentSuffix), size)
	if err != nil {
		return nil, disk.MarkTransient(err)
	}
	if _, err := file.WriteAt(segmentHeader(o.Salt, size), 0); err != nil {
		return nil, disk.JoinClose(disk.MarkTransient(err), file)
	}

	tail := &tailSegment{file: file, size: size, end: segmentHeaderSize}
	putBatchHeader(batch, o.Salt, first)
	if err := tail.append(batch); err != nil {
		return nil, disk.JoinClose(err, file)
	}

	if err := o.FS.SyncDir(o.Dir); err != nil {
		return nil, disk.JoinClose(disk.MarkTransient(err), file)
	}
	return tail, nil
}

// append writes and syncs a batch with its header. A failed sync is never transient, because the system may have
// dropped the data, and a second sync would succeed all the same.
func (t *tailSegment) append(batch []byte) error {
	if _, err := t.file.WriteAt(batch, t.end); err != nil {
		return disk.MarkTransient(err)
	}
	end := t.end + int64(len(batch))

	needsZeros := end > t.zerosEnd && len(batch) <= maxZeroAheadBatch
	if n := min(zeroAheadBytes, t.size-end); needsZeros && n > 0 {
		// The zeros only save time, so an error is ignored. The next batch tries again.
		if _, err := t.file.WriteAt(zeros[:n], end); err == nil {
			t.zerosEnd = end + n
		}
	}

	if err := t.sync(); err != nil {
		return err
	}
	t.end = end
	return nil
}

// sync makes the batch at t.end durable. The first batch takes a full sync, because recovery checks the size of
// the new file. For later batches, a full sync would only add the modification time, at the price of a commit of
// the file system's journal: three I/Os in sequence instead of one on ext4.
func (t *tailSegment) sync() error {
	if t.end == segmentHeaderSize {
		return t.file.Sync()
	}
	return t.file.SyncData()
}

// writeSynced writes to a file and syncs it. A failed sync is never transient.
func writeSynced(f WritableFile, b []byte, offset int64) error {
	if _, err := f.WriteAt(b, offset); err != nil {
		return disk.MarkTransient(err)
	}
	return f.Sync()
}
