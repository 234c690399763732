package transport

import "time"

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
