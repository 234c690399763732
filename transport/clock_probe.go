package transport

import (
	"encoding/binary"
	"time"
)

const (
	// A probe is a ping that contains the time at which it was sent. The reply repeats that time, and adds the peer's
	// wall clock. The two are told apart by their sizes in bytes.
	probeSize, probeReplySize = 8, 16
	// maxProbeBacklog limits the replies that wait for a peer that does not read.
	maxProbeBacklog = 64 << 10
)

// probeClock asks for the peer's wall clock, provided that this clock counts towards the cluster time, which is the
// median of the servers' clocks.
func (c *conn) probeClock() {
	if _, counts := c.options.ClockOwner(c.identity); counts {
		c.sendPing(binary.LittleEndian.AppendUint64(nil, uint64(c.now())))
	}
}

// handlePing replies to a probe, or records a reply. Like earlier releases, it ignores any other body.
func (c *conn) handlePing(body []byte) {
	switch {
	case len(body) == probeSize:
		reply := append(make([]byte, 0, probeReplySize), body...)
		reply = binary.LittleEndian.AppendUint64(reply, uint64(c.options.Clock.Local().UnixNano()))
		c.sendPing(reply)
	case len(body) == probeReplySize && c.options.measuresClock():
		c.recordProbeReply(body)
	}
}

// recordProbeReply passes the peer's reading of its wall clock to Options.Clock.
func (c *conn) recordProbeReply(body []byte) {
	owner, counts := c.options.ClockOwner(c.identity)
	if !counts {
		return
	}

	sentAt := int64(binary.LittleEndian.Uint64(body))
	if sentAt < 0 || sentAt > c.now() { // this connection cannot have sent such a probe
		return
	}
	reading := time.Unix(0, int64(binary.LittleEndian.Uint64(body[probeSize:])))
	c.options.Clock.Observe(owner, reading, c.startedAt.Add(time.Duration(sentAt)))
}

func (o *Options) measuresClock() bool { return o.Clock != nil && o.ClockOwner != nil }

// sendPing sends a ping ahead of other messages, because any delay makes the measurement less precise.
func (c *conn) sendPing(body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isOpen() && c.queues[PriorityUrgent].bytes < maxProbeBacklog {
		c.enqueue(PriorityUrgent, pingFrame, noID, body)
	}
}
