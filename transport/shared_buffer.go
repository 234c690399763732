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

// NewSharedBuffer returns a SharedBuffer with the given limit, in bytes.
func NewSharedBuffer(limit int64) *SharedBuffer { return &SharedBuffer{limit: limit} }

// tryReserve reserves bytes if they fit. An empty buffer accepts any size, and a nil buffer is unlimited.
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

// privateBacklog is how many bytes each queue may hold outside Options.SharedSendBuffer. It keeps a peer that fills
// the shared buffer and stops reading from cutting off the other peers.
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

// exceedsShared reports whether a queue with the given backlog draws on SharedSendBuffer while that buffer holds
// more than factor times its limit.
func (c *conn) exceedsShared(backlog int, factor int64) bool {
	shared := c.options.SharedSendBuffer
	return backlog > privateBacklog && shared != nil && shared.used.Load() > factor*shared.limit
}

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

	position := c.takenBytes + uint64(c.queues[PriorityNormal].bytes)
	c.writeWaiters = append(c.writeWaiters, writeWaiter{position: position, done: done})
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
