package transport

import (
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"time"
)

// Send implements Conn.
func (c *conn) Send(body []byte) error { return c.SendPriority(PriorityNormal, body) }

// SendPriority implements Conn.
func (c *conn) SendPriority(priority Priority, body []byte, shared ...Shared) error {
	size := len(body) + sharedBytes(shared)
	if size > c.options.MaxMessage {
		return ErrTooLarge
	}

	c.mu.Lock()
	err := c.checkQueue(priority, size)
	if err == nil {
		c.enqueue(priority, messageFrame, 0, body, shared...)
	}
	c.mu.Unlock()
	return err
}

// Call implements Conn.
func (c *conn) Call(body []byte, timeout time.Duration, done func(reply []byte, err error)) {
	c.CallShared(body, nil, timeout, done)
}

// CallShared implements Conn.
func (c *conn) CallShared(body []byte, shared []Shared, timeout time.Duration, done func(reply []byte, err error)) {
	if err := c.queueCall(body, shared, timeout, done); err != nil {
		done(nil, err)
	}
}

func (c *conn) queueCall(body []byte, shared []Shared, timeout time.Duration, done func([]byte, error)) error {
	size := len(body) + sharedBytes(shared)
	if size > c.options.MaxMessage {
		return ErrTooLarge
	}

	deadline := c.now() + int64(timeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkQueue(PriorityNormal, size); err != nil {
		return err
	}

	id, ok := c.calls.add(done, deadline, c.takenBytes+uint64(c.queues[PriorityNormal].bytes))
	if !ok {
		return ErrBacklog
	}
	c.enqueue(PriorityNormal, requestFrame, id, body, shared...)

	if deadline < c.nextCheck {
		c.nextCheck = deadline
		signal(c.wake)
	}
	return nil
}

// checkQueue returns an error if a body of that size cannot be queued. The caller holds mu.
func (c *conn) checkQueue(priority Priority, size int) error {
	if c.err != nil || c.closing {
		return ErrDown
	}

	held := c.queues[priority].backlog()
	if (held > 0 && held+headerSize+size > c.options.SendBuffer) || c.exceedsShared(held, 1) {
		return ErrBacklog
	}
	return nil
}

// backlog returns the number of bytes of normal priority that wait to be written. The
// caller holds mu.
func (c *conn) backlog() int { return c.queues[PriorityNormal].backlog() }

// queuedBytes returns the number of bytes that the writer has not taken yet. The caller
// holds mu.
func (c *conn) queuedBytes() (n int) {
	for i := range c.queues {
		n += c.queues[i].bytes
	}
	return n
}

// enqueue queues a message for the writer. The caller holds mu.
func (c *conn) enqueue(priority Priority, k kind, id uint64, body []byte, shared ...Shared) {
	c.queues[priority].add(k, id, body, shared...)
	c.chargeBacklog()
	if c.writerWaiting {
		c.writerWaiting = false
		c.outputQueued.Signal()
	}
}

// handleRequest passes a request to the handler. It rejects the request if the request buffer is full, or if
// too many replies wait to be written. It never waits, because one-way messages follow on the same connection.
func (c *conn) handleRequest(id uint64, body []byte, isDiscarded bool) error {
	cost := int64(requestOverhead + len(body))
	c.mu.Lock()
	backlog := c.backlog()
	held := c.requestBytes.Load()
	hasBacklog := backlog > c.options.SendBuffer || c.exceedsShared(backlog, 1)
	isBufferFull := held > 0 && held+cost > int64(c.options.RequestBuffer)
	isRejected := isDiscarded || hasBacklog || isBufferFull
	if isRejected {
		c.enqueue(PriorityNormal, rejectRequestFrame, id, nil)
	}
	err := c.err
	c.mu.Unlock()

	switch {
	case backlog > 3*c.options.SendBuffer+c.options.MaxMessage: // replies alone cannot cause such a backlog
		return fmt.Errorf("%w: the peer sends requests, and does not read their rejections", ErrProtocol)
	case err != nil, isRejected:
		return err
	}

	c.requestBytes.Add(cost)
	var replied atomic.Bool
	c.options.Handler.Request(c, body, func(reply []byte) {
		if !replied.Swap(true) {
			c.queueReply(id, reply, cost)
		}
	})
	return nil
}

// queueReply queues the reply to a request. It queues up to twice SendBuffer, because the
// request has been handled already. Beyond that limit, queueReply only tells the peer that the reply is
// lost.
func (c *conn) queueReply(id uint64, body []byte, cost int64) {
	c.requestBytes.Add(-cost)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.err != nil || c.closing:
		// Nobody is left to receive the reply.
	case len(body) > c.options.MaxMessage, c.backlog() > 2*c.options.SendBuffer, c.exceedsShared(c.backlog(), 2):
		c.enqueue(PriorityNormal, replyLostFrame, id, nil)
	default:
		c.enqueue(PriorityNormal, replyFrame, id, body)
	}
}

// writeQueued writes the queued data until the connection closes. Before a small write, the writer yields
// the CPU once, so that other goroutines can add their messages. With 64 goroutines that call and
// wait, this reduces a call from 1.7 to 1.0 µs.
func (c *conn) writeQueued() {
	var batch net.Buffers
	c.mu.Lock()
	defer c.mu.Unlock()

	for {
		for c.queuedBytes() == 0 && c.err == nil && !c.closing {
			c.writerWaiting = true
			c.outputQueued.Wait()
		}
		c.writerWaiting = false

		if c.err != nil {
			return
		}
		if c.queuedBytes() == 0 {
			c.closeWrite()
			return
		}

		if c.queuedBytes() < minWriteSize && !c.options.NoYield {
			c.mu.Unlock()
			runtime.Gosched()
			c.mu.Lock()
		}

		batch = c.nextBatch(batch[:0])
		c.writing = true
		c.lastWrite.Store(c.now())
		c.mu.Unlock()

		c.addChecksums()
		if err := c.writeBatch(batch); err != nil {
			c.fail(err)
		}
		clear(batch)

		c.mu.Lock()
		c.writing = false
		for i := range c.queues {
			c.queues[i].finishBatch()
		}
		c.releaseWritten()
	}
}

// nextBatch takes the next data to write, the most urgent first. It takes at most
// maxWriteSize of each priority, so that an urgent message does not wait for the whole
// backlog. The caller holds mu.
func (c *conn) nextBatch(batch net.Buffers) net.Buffers {
	for priority := PriorityUrgent; ; priority-- {
		batch = c.queues[priority].takeBatch(priority, batch, maxWriteSize)
		if priority == PriorityNormal {
			c.takenBytes += uint64(c.queues[priority].writing)
			return batch
		}
	}
}

// addChecksums computes the checksums of the pieces in the batch. Only the writer uses the
// pieces, so addChecksums needs no lock.
func (c *conn) addChecksums() {
	for i := range c.queues {
		for j := range c.queues[i].pieces {
			c.queues[i].pieces[j].addChecksum()
		}
	}
}

// writeBatch writes a batch. It passes up to maxWriteSize to one system call and records
// the progress after each.
func (c *conn) writeBatch(batch net.Buffers) error {
	for len(batch) > 0 {
		// Only a plain socket can write several buffers with one system call.
		n := 1
		size := len(batch[0])
		for c.nc == c.raw && n < len(batch) && size+len(batch[n]) <= maxWriteSize {
			size += len(batch[n])
			n++
		}

		chunk := batch[:n:n]
		if _, err := chunk.WriteTo(c.nc); err != nil {
			return err
		}
		batch = batch[n:]
		c.lastWrite.Store(c.now())
	}
	return nil
}

// closeWrite closes the outgoing stream. The reader then has until the deadline that Close
// has set to see the end of the peer's stream. Closing the socket at once could discard
// data that the peer has not read yet. The caller holds mu.
func (c *conn) closeWrite() {
	half, ok := c.nc.(interface{ CloseWrite() error })
	c.mu.Unlock()
	defer c.mu.Lock()
	if !ok || half.CloseWrite() != nil {
		c.fail(ErrClosed)
	}
}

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

// chunkBytes is the size of a buffer of small frames.
const chunkBytes = 256 << 10

// queueItem is either a buffer of whole frames or a large message.
type queueItem struct {
	frames []byte
	large  *largeMessage // nil for a buffer of frames
}

// queue holds the data of one priority that waits to be written. A long queue is never
// copied to grow, and uses little more memory than its content. The connection's lock
// guards the fields, except for pieces, which belong to the writer.
type queue struct {
	items       []queueItem
	bytes       int      // total size of items
	writing     int      // bytes being written
	inFlight    [][]byte // buffers being written
	pieces      []piece  // pieces being written
	freeBuffers [][]byte // empty buffers for reuse
	underused   int      // consecutive uses that needed little of a large buffer
}

// backlog returns the number of bytes that are not written yet.
func (q *queue) backlog() int { return q.bytes + q.writing }

// add appends a message, as a frame or as a large message.
func (q *queue) add(k kind, id uint64, body []byte, shared ...Shared) {
	size := headerSize + len(body) + sharedBytes(shared)
	q.bytes += size
	if size > headerSize+pieceBytes {
		q.items = append(q.items, queueItem{large: newLargeMessage(k, id, body, shared)})
		return
	}

	last := len(q.items) - 1
	if last < 0 || q.items[last].large != nil || len(q.items[last].frames)+size > chunkBytes {
		q.items = append(q.items, queueItem{frames: q.buffer()})
		last++
	}
	q.items[last].frames = appendFrame(q.items[last].frames, k, id, body, shared...)
}

// buffer returns an empty buffer for frames, or nil if none can be reused.
func (q *queue) buffer() []byte {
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

		if q.writing > 0 && q.writing+len(item.frames) > limit {
			break
		}
		q.writing += len(item.frames)
		q.inFlight = append(q.inFlight, item.frames)
		batch = append(batch, item.frames)
	}

	rest := copy(q.items, q.items[n:])
	clear(q.items[rest:])
	q.items = q.items[:rest]
	q.bytes -= q.writing
	return batch
}

// finishBatch ends the write that takeBatch started. It keeps at most two buffers for
// reuse.
func (q *queue) finishBatch() {
	for i, b := range q.inFlight {
		if cap(b) <= 2*chunkBytes && len(q.freeBuffers) < 2 {
			if b = q.recycle(b); b != nil {
				q.freeBuffers = append(q.freeBuffers, b[:0])
			}
		}
		q.inFlight[i] = nil
	}

	clear(q.pieces)
	q.inFlight = q.inFlight[:0]
	q.pieces = q.pieces[:0]
	q.writing = 0
}

// recycle returns the buffer if it should be reused. A large buffer that was mostly empty
// for a while is released.
func (q *queue) recycle(b []byte) []byte {
	if cap(b) <= minBufferSize || len(b) > cap(b)/4 {
		q.underused = 0
		return b
	}

	q.underused++
	if q.underused < shrinkAfter {
		return b
	}
	q.underused = 0
	return nil
}
