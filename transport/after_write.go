package transport

// writeWaiter is a callback that runs once the normal-priority bytes up to position are written.
type writeWaiter struct {
	position uint64
	done     func()
}

// AfterWrite calls done once the replies currently queued on a connection no longer occupy memory, because they
// were written or the connection closed. The connection must be one that was passed to a Handler. done must
// neither block nor use the connection.
func AfterWrite(on Conn, done func()) {
	c, ok := on.(*conn)
	if !ok { // other implementations have no queue
		done()
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.backlog() == 0 {
		done()
		return
	}

	position := c.nextOffset()
	c.writeWaiters = append(c.writeWaiters, writeWaiter{position: position, done: done})
}

// releaseWritten accounts for the bytes that have left the queues. The caller holds mu, and no write is in progress.
func (c *conn) releaseWritten() {
	c.chargeBacklog()

	waiting := c.writeWaiters[:0]
	for _, w := range c.writeWaiters {
		if w.position <= c.takenBytes || c.backlog() == 0 { // a closed connection discards its backlog
			w.done()
		} else {
			waiting = append(waiting, w)
		}
	}
	clear(c.writeWaiters[len(waiting):])
	c.writeWaiters = waiting
}
