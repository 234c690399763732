package transport

import (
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

	used := b.used.Add(int64(bytes))
	wasEmpty := used <= int64(bytes)
	if used > b.limit && !wasEmpty {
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
