package transport

import (
	"net"
)

// Priority decides which messages are written first. Messages of the same priority keep
// their order.
type Priority uint8

const (
	// PriorityNormal is the priority of Send, and of requests and replies.
	PriorityNormal Priority = iota
	// PriorityHigh takes turns with PriorityNormal, up to 1 MiB each, so it does not wait
	// for a backlog of normal messages.
	PriorityHigh
	// PriorityUrgent goes before everything else that is queued. It is meant for small
	// messages that must not be late.
	PriorityUrgent
	priorityCount
)

const (
	chunkBytes     = 256 << 10 // the size of a buffer of small frames
	maxFreeBuffers = 2         // the number of such buffers that a queue keeps for reuse
	// maxReusedBytes limits the capacity of a reused buffer. It exceeds chunkBytes, because append rounds up.
	maxReusedBytes = 2 * chunkBytes
)

// queueItem is either a buffer of whole frames or a large message.
type queueItem struct {
	frames []byte
	large  *largeMessage // nil for a buffer of frames
}

// queue holds the data of one priority that waits to be written. A long queue is never
// copied to grow, and uses little more memory than its content. The connection's lock
// guards the fields, except for pieces, which belong to the writer.
type queue struct {
	items        []queueItem
	bytes        int      // total size of items
	writingBytes int      // bytes being written
	inFlight     [][]byte // buffers being written
	pieces       []piece  // pieces being written
	freeBuffers  [][]byte // empty buffers for reuse
	underused    int      // consecutive uses that needed little of a large buffer
}

// backlog returns the number of bytes that are not written yet.
func (q *queue) backlog() int { return q.bytes + q.writingBytes }

// add appends a message, as a frame or as a large message.
func (q *queue) add(k kind, id uint64, body []byte, shared ...Shared) {
	size := headerSize + len(body) + sharedBytes(shared)
	q.bytes += size
	if size > headerSize+pieceBytes {
		q.items = append(q.items, queueItem{large: newLargeMessage(k, id, body, shared)})
		return
	}

	last := len(q.items) - 1
	fitsInLast := last >= 0 && q.items[last].large == nil && len(q.items[last].frames)+size <= chunkBytes
	if !fitsInLast {
		q.items = append(q.items, queueItem{frames: q.takeFreeBuffer()})
		last++
	}
	q.items[last].frames = appendFrame(q.items[last].frames, k, id, body, shared...)
}

// takeFreeBuffer returns an empty buffer for frames, or nil if none can be reused.
func (q *queue) takeFreeBuffer() []byte {
	n := len(q.freeBuffers)
	if n == 0 {
		return nil
	}
	b := q.freeBuffers[n-1]
	q.freeBuffers = q.freeBuffers[:n-1]
	return b
}

// takeBatch moves the next data to batch, at most limit bytes. It takes at least one item,
// even if that exceeds the limit.
func (q *queue) takeBatch(priority Priority, batch net.Buffers, limit int) net.Buffers {
	n := 0
	for ; n < len(q.items); n++ {
		item := &q.items[n]
		if item.large != nil {
			batch = q.takePieces(priority, item.large, batch, limit)
			if item.large.remaining > 0 {
				break
			}
			continue
		}

		if q.writingBytes > 0 && q.writingBytes+len(item.frames) > limit {
			break
		}
		q.writingBytes += len(item.frames)
		q.inFlight = append(q.inFlight, item.frames)
		batch = append(batch, item.frames)
	}

	// Remove the n items that were taken completely, and drop the references to their memory.
	rest := copy(q.items, q.items[n:])
	clear(q.items[rest:])
	q.items = q.items[:rest]
	q.bytes -= q.writingBytes
	return batch
}

// finishBatch ends the write that takeBatch started, and keeps some of its buffers for reuse.
func (q *queue) finishBatch() {
	for i, b := range q.inFlight {
		q.recycle(b)
		q.inFlight[i] = nil
	}

	clear(q.pieces)
	q.inFlight = q.inFlight[:0]
	q.pieces = q.pieces[:0]
	q.writingBytes = 0
}

// recycle keeps a written buffer for reuse, if the queue needs one. Once shrinkAfter large buffers in a row were mostly
// empty, it drops the buffer instead, so that a burst does not occupy memory forever.
func (q *queue) recycle(b []byte) {
	if cap(b) > maxReusedBytes || len(q.freeBuffers) >= maxFreeBuffers {
		return
	}

	isUnderused := cap(b) > minBufferSize && len(b) <= cap(b)/4
	if isUnderused {
		q.underused++
	} else {
		q.underused = 0
	}

	if q.underused >= shrinkAfter {
		q.underused = 0
		return
	}
	q.freeBuffers = append(q.freeBuffers, b[:0])
}
