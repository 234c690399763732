package transport

import (
	"slices"
	"sync/atomic"
)

// SharedBuffer limits the bytes that several connections hold together, so that the memory of a process does not grow
// by a whole buffer with each peer. It is safe for concurrent use.
type SharedBuffer struct {
	limit int64
	used  atomic.Int64
}

// NewSharedBuffer returns a buffer of that many bytes.
func NewSharedBuffer(limit int64) *SharedBuffer { return &SharedBuffer{limit: limit} }

// tryReserve reserves bytes if they fit. Any size fits into an empty buffer, and into nil.
func (b *SharedBuffer) tryReserve(bytes int) bool {
	if b == nil {
		return true
	}
	if used := b.used.Add(int64(bytes)); used > max(b.limit, int64(bytes)) {
		b.release(bytes)
		return false
	}
	return true
}

func (b *SharedBuffer) release(bytes int) {
	if b != nil {
		b.used.Add(-int64(bytes))
	}
}

// privateBacklog is how many bytes each queue may hold outside Options.SharedSendBuffer. So a peer that has filled the
// shared buffer and does not read cannot cut off the other peers.
const privateBacklog = 512 << 10

// chargeBacklog brings the connection's part of SharedSendBuffer up to date. The caller holds mu.
func (c *conn) chargeBacklog() {
	bytes := 0
	for i := range c.queues {
		bytes += max(0, c.queues[i].backlog()-privateBacklog)
	}
	if shared := c.options.SharedSendBuffer; shared != nil && bytes != c.chargedBytes {
		shared.used.Add(int64(bytes - c.chargedBytes))
		c.chargedBytes = bytes
	}
}

// exceedsShared reports whether a queue with that backlog needs SharedSendBuffer, which holds more than factor times
// its limit.
func (c *conn) exceedsShared(backlog int, factor int64) bool {
	shared := c.options.SharedSendBuffer
	return backlog > privateBacklog && shared != nil && shared.used.Load() > factor*shared.limit
}

// writeWaiter is a function that waits until conn.takenBytes has reached a position, and that batch is written.
type writeWaiter struct {
	position uint64
	done     func()
}

// AfterWrite calls done once the replies that are queued on a connection no longer take memory, because they are written
// or the connection has closed. The connection must be one that a Handler has received. done must not block, and must
// not use the connection.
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
	c.writeWaiters = append(c.writeWaiters, writeWaiter{c.takenBytes + uint64(c.queues[PriorityNormal].bytes), done})
}

// releaseWritten accounts for the bytes that have left the queues. The caller holds mu, and no write is in progress.
func (c *conn) releaseWritten() {
	c.chargeBacklog()
	c.writeWaiters = slices.DeleteFunc(c.writeWaiters, func(w writeWaiter) bool {
		isWritten := w.position <= c.takenBytes || c.backlog() == 0
		if isWritten {
			w.done()
		}
		return isWritten
	})
}
