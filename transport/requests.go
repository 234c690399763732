package transport

import (
	"fmt"
	"sync/atomic"
)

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
