package transport

import (
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"time"
)

// A backlog is the data that waits to be written. Each of these measures applies once the backlog exceeds the given
// multiple of Options.SendBuffer. The first two apply to Options.SharedSendBuffer as well.
const (
	sendBacklogFactor  = 1 // new messages and requests are rejected
	replyBacklogFactor = 2 // replies are dropped too
	fatalBacklogFactor = 3 // the connection is closed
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
		c.enqueue(priority, messageFrame, noID, body, shared...)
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

// queueCall registers a call and queues its request. After an error, the caller must call done, which never runs under
// the connection's lock.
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

	id, ok := c.calls.add(done, deadline, c.nextOffset())
	if !ok {
		return ErrBacklog
	}
	c.enqueue(PriorityNormal, requestFrame, id, body, shared...)

	if deadline < c.nextCheck { // the timer goroutine would sleep past the deadline
		c.nextCheck = deadline
		signal(c.wake)
	}
	return nil
}

// checkQueue returns an error if a body of that size cannot be queued. The caller holds mu.
func (c *conn) checkQueue(priority Priority, size int) error {
	if !c.isOpen() {
		return ErrDown
	}

	held := c.queues[priority].backlog()
	isFull := held > 0 && held+headerSize+size > c.options.SendBuffer // an empty queue accepts any message
	if isFull || c.exceedsShared(held, sendBacklogFactor) {
		return ErrBacklog
	}
	return nil
}

// backlog returns the number of bytes of normal priority that wait to be written. The
// caller holds mu.
func (c *conn) backlog() int { return c.queues[PriorityNormal].backlog() }

// nextOffset returns where the next message will begin in the stream of normal-priority bytes. The caller holds mu.
func (c *conn) nextOffset() uint64 { return c.takenBytes + uint64(c.queues[PriorityNormal].bytes) }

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
// isDiscarded means that the reader had no memory for the body, in which case the request is rejected too.
func (c *conn) handleRequest(id uint64, body []byte, isDiscarded bool) error {
	cost := int64(requestOverhead + len(body))
	c.mu.Lock()
	backlog := c.backlog()
	isRejected := isDiscarded || !c.hasRoomForRequest(cost)
	if isRejected {
		c.enqueue(PriorityNormal, rejectRequestFrame, id, nil)
	}
	connErr := c.err
	c.mu.Unlock()

	// Replies are dropped above replyBacklogFactor, so only unread rejections can make the backlog this large.
	if backlog > fatalBacklogFactor*c.options.SendBuffer+c.options.MaxMessage {
		return fmt.Errorf("%w: the peer sends requests, and does not read their rejections", ErrProtocol)
	}
	if connErr != nil {
		return connErr
	}
	if isRejected {
		return nil
	}
	c.dispatchRequest(id, body, cost)
	return nil
}

// hasRoomForRequest reports whether the buffers can take another request and its reply. The caller holds mu.
func (c *conn) hasRoomForRequest(cost int64) bool {
	backlog := c.backlog()
	held := c.requestBytes.Load()
	hasBacklog := backlog > c.options.SendBuffer || c.exceedsShared(backlog, sendBacklogFactor)
	isBufferFull := held > 0 && held+cost > int64(c.options.RequestBuffer) // an empty buffer accepts any request
	return !hasBacklog && !isBufferFull
}

// dispatchRequest calls the handler. The request occupies the request buffer until the handler's first reply.
func (c *conn) dispatchRequest(id uint64, body []byte, cost int64) {
	c.requestBytes.Add(cost)
	var replied atomic.Bool
	c.options.Handler.Request(c, body, func(reply []byte) {
		if !replied.Swap(true) {
			c.queueReply(id, reply, cost)
		}
	})
}

// queueReply queues the reply to a request. It queues up to twice SendBuffer, because the
// request has been handled already. Beyond that limit, queueReply only tells the peer that the reply is
// lost.
func (c *conn) queueReply(id uint64, body []byte, cost int64) {
	c.requestBytes.Add(-cost)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isOpen() {
		return // nobody is left to receive the reply
	}

	backlog := c.backlog()
	isFull := backlog > replyBacklogFactor*c.options.SendBuffer || c.exceedsShared(backlog, replyBacklogFactor)
	if isFull || len(body) > c.options.MaxMessage {
		c.enqueue(PriorityNormal, replyLostFrame, id, nil)
		return
	}
	c.enqueue(PriorityNormal, replyFrame, id, body)
}

// writeQueued writes the queued data until the connection closes. Before a small write, the writer yields
// the CPU once, so that other goroutines can add their messages. With 64 goroutines that call and
// wait, this reduces a call from 1.7 to 1.0 µs.
func (c *conn) writeQueued() {
	var batch net.Buffers
	c.mu.Lock()
	defer c.mu.Unlock()

	for {
		for c.queuedBytes() == 0 && c.isOpen() {
			c.writerWaiting = true
			c.outputQueued.Wait()
		}
		c.writerWaiting = false

		if c.err != nil {
			return
		}
		if c.queuedBytes() == 0 { // the connection is closing, and everything is written
			c.closeWrite()
			return
		}

		if c.queuedBytes() < minWriteSize && !c.options.NoYield {
			c.mu.Unlock()
			runtime.Gosched()
			c.mu.Lock()
		}

		batch = c.nextBatch(batch[:0])
		c.sendBatch(batch)
	}
}

// sendBatch writes the result of nextBatch, and frees its memory. An error closes the connection. The caller holds mu,
// which sendBatch releases during the write.
func (c *conn) sendBatch(batch net.Buffers) {
	c.isWriting = true
	c.lastWrite.Store(c.now())
	c.mu.Unlock()

	c.addChecksums()
	if err := c.writeBatch(batch); err != nil {
		c.fail(err)
	}
	clear(batch)

	c.mu.Lock()
	c.isWriting = false
	for i := range c.queues {
		c.queues[i].finishBatch()
	}
	c.releaseWritten()
}

// nextBatch takes the next data to write, the most urgent first. It takes at most
// maxWriteSize of each priority, so that an urgent message does not wait for the whole
// backlog. The caller holds mu.
func (c *conn) nextBatch(batch net.Buffers) net.Buffers {
	for _, priority := range [priorityCount]Priority{PriorityUrgent, PriorityHigh, PriorityNormal} {
		batch = c.queues[priority].takeBatch(priority, batch, maxWriteSize)
	}
	c.takenBytes += uint64(c.queues[PriorityNormal].writingBytes)
	return batch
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
	// Only a plain socket, without TLS, can write several buffers with one system call.
	isPlainSocket := c.nc == c.raw
	for len(batch) > 0 {
		n := 1
		size := len(batch[0])
		for isPlainSocket && n < len(batch) && size+len(batch[n]) <= maxWriteSize {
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
// data that the peer has not read yet. The caller holds mu, which closeWrite releases meanwhile.
func (c *conn) closeWrite() {
	half, ok := c.nc.(interface{ CloseWrite() error })
	c.mu.Unlock()
	defer c.mu.Lock()
	if !ok || half.CloseWrite() != nil {
		c.fail(ErrClosed)
	}
}
