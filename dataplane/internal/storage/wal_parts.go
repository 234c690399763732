package storage

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// The WAL writer writes a large append in several batches, and small appends of other partitions join
// each batch. A small write thus waits for one part of a large value, rather than for all earlier large values.

const (
	// largeAppendBytes is the total size of values at which an append counts as large, and roughly the size of each
	// of its batches. With 1 MiB, the p95 of small writes was a third higher.
	largeAppendBytes = 512 << 10
	// maxPartsAge limits the use of small batches, because each costs a sync. A large append switches to batches of
	// groupCommitBytes once it is this old, or once no small append has arrived for this long.
	maxPartsAge = 500 * time.Millisecond
)

// valueBytes returns the size of the records' values.
func valueBytes(records []entry.Record) (n int) {
	for i := range records {
		if e := records[i].Entry; e != nil {
			n += len(e.Value)
		}
	}
	return n
}

// writeLarge writes a large request, the following large ones that begin in its last batch, and the small ones
// that overtake them.
func (w *walWriter) writeLarge(r appendRequest) error {
	w.isWritingLarge = true
	defer func() { w.isWritingLarge = false }()

	for {
		for i := range r.records {
			if err := w.addInParts(&r, newRecord(&r.records[i])); err != nil {
				return err
			}
		}
		// The records are in the batch now, so only the callback remains for the next commit.
		w.endingLarge = append(w.endingLarge, appendRequest{done: r.done, queuedAt: r.queuedAt})

		if w.isBatchFull(&r) {
			break
		}
		next, found := w.takeLarge()
		if !found {
			break
		}
		r = next
	}
	return w.commitWithOvertakers(&r)
}

// takeLarge removes and returns the first request of the queue, if that request is large.
func (w *walWriter) takeLarge() (r appendRequest, found bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.queue) == 0 || !w.queue[0].large {
		return appendRequest{}, false
	}
	r = w.queue[0]
	w.queue = slices.Delete(w.queue, 0, 1)
	return r, true
}

// addInParts adds a record of a large request: whole, or in parts if it has a large value. All parts are in one
// WAL segment, so no truncation separates them.
func (w *walWriter) addInParts(r *appendRequest, rec record) error {
	if rec.entry == nil || len(rec.entry.Value) <= w.largeBytes {
		if err := w.makeRoom(r); err != nil {
			return err
		}
		w.add(rec)
		return nil
	}

	// Split the record evenly, so that the last part is not tiny.
	w.wholeRecord = appendRecord(w.wholeRecord[:0], &rec)
	parts := (len(rec.entry.Value) + w.largeBytes - 1) / w.largeBytes
	partSize := len(w.wholeRecord)/parts + 1
	offset := uint64(0)
	for part := range slices.Chunk(w.wholeRecord, partSize) {
		if err := w.makeRoom(r); err != nil {
			return err
		}
		w.add(record{kind: partRecord, offset: offset, part: part})
		w.isMidRecord = true
		offset += uint64(len(part))
	}
	w.isMidRecord = false

	// The parts have no effect on manifest and retention, so the whole record is applied after the last one.
	w.apply(&rec)
	return nil
}

// makeRoom commits the batch that is being gathered, if it is full.
func (w *walWriter) makeRoom(large *appendRequest) error {
	if !w.isBatchFull(large) {
		return nil
	}
	return w.commitWithOvertakers(large)
}

// isBatchFull reports whether the batch that is being gathered must take no more of a large request.
func (w *walWriter) isBatchFull(large *appendRequest) bool {
	// A new segment can begin only with a batch that does not start between two parts of a record. If the segment is
	// full, this batch therefore ends at the record boundary. Otherwise all later batches might start between two
	// parts, and the segment would grow without limit.
	isBetweenRecords := len(w.buf) > 0 && !w.isMidRecord
	if isBetweenRecords && !w.beginsSegment && w.wal.IsSegmentFull() {
		return true
	}

	prefersFullBatches := time.Since(large.queuedAt) > maxPartsAge || time.Since(w.lastSmallAt) > maxPartsAge
	if prefersFullBatches {
		return len(w.buf) >= groupCommitBytes
	}
	return len(w.buf) >= w.largeBytes/2 // every part is at least this large
}

// commitWithOvertakers commits the batch that is being gathered, together with the requests of the queue that may
// overtake the large one.
func (w *walWriter) commitWithOvertakers(large *appendRequest) error {
	w.mu.Lock()
	small, rest := overtakers(large, w.queue)
	w.queue = rest
	w.oldestQueuedAt = large.queuedAt
	if len(w.endingLarge) > 0 { // earlier large requests end in this batch, so they are not synced yet either
		w.oldestQueuedAt = w.endingLarge[0].queuedAt
	}
	w.mu.Unlock()

	batch := slices.Concat(w.endingLarge, small)
	w.endingLarge = nil
	return w.write(batch)
}

// overtakers splits the queue into the small requests that may overtake a large one, and the rest. The rest
// reuses the memory of the queue.
//
//   - Appends of one partition keep their order.
//   - Nothing overtakes an append that belongs to no partition, and such an append overtakes nothing.
func overtakers(large *appendRequest, queue []appendRequest) (small, rest []appendRequest) {
	waiting := map[partition.ID]bool{}
	for _, id := range large.partitions() {
		waiting[id] = true
	}

	rest = queue[:0]
	for i := range queue {
		ids := queue[i].partitions()
		if len(ids) == 0 {
			rest = append(rest, queue[i:]...)
			break
		}

		hasWaitingAppend := func(id partition.ID) bool { return waiting[id] }
		if !queue[i].large && !slices.ContainsFunc(ids, hasWaitingAppend) {
			small = append(small, queue[i])
			continue
		}
		rest = append(rest, queue[i])
		for _, id := range ids {
			waiting[id] = true
		}
	}

	clear(queue[len(rest):])
	return small, rest
}

// partJoiner puts a record together from its parts.
type partJoiner struct{ whole []byte }

func (j *partJoiner) reset() { j.whole = j.whole[:0] }

// decode is like decodeRecord, but passes a part through join.
func (j *partJoiner) decode(b []byte) (rec record, rest []byte, err error) {
	rec, rest, err = decodeRecord(b)
	if err != nil {
		return rec, nil, err
	}
	if rec.kind == partRecord {
		rec, err = j.join(&rec)
	}
	return rec, rest, err
}

// join takes the next part. It returns the whole record for the last part, and otherwise the part itself, which has
// no effect. The result is valid until the next call. A first part replaces the parts that a crash has left.
func (j *partJoiner) join(part *record) (record, error) {
	if part.offset != 0 && part.offset != uint64(len(j.whole)) {
		return *part, fmt.Errorf("WAL record: %w: a part begins at byte %d, want %d",
			ErrCorrupt, part.offset, len(j.whole))
	}

	j.whole = append(j.whole[:part.offset], part.part...)
	bodyBytes := len(j.whole) - recordHeaderSize
	isComplete := bodyBytes >= 0 && uint64(bodyBytes) >= uint64(binary.LittleEndian.Uint32(j.whole))
	if !isComplete {
		return *part, nil
	}

	whole, rest, err := decodeRecord(j.whole)
	j.reset()
	if err != nil {
		return whole, err
	}
	if len(rest) > 0 || whole.kind != entryRecord {
		return whole, fmt.Errorf("WAL record: %w: its parts are not one entry", ErrCorrupt)
	}
	return whole, nil
}
