package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// replyMemory accounts for the reply of a command without keys, until the reply is encoded. A command calls hold before
// it builds a reply that can exceed both minShare and its own arguments.
type replyMemory struct {
	conn        *conn
	reservation *budget.Reservation
	held        int
}

// hold reserves memory for more bytes of the reply.
func (m *replyMemory) hold(bytes int) error {
	if err := m.reserve(bytes); err != nil {
		return err
	}
	m.held += bytes
	return nil
}

// setHeld records the size of a reply that is already built, and reserves the memory for it.
func (m *replyMemory) setHeld(bytes int) error {
	m.held = bytes
	return m.reserve(0)
}

// reserve makes room for temporary bytes in addition to the reply.
func (m *replyMemory) reserve(bytes int) error {
	c := m.conn
	needed := m.held + bytes
	if needed <= minShare { // a command may hold this much without a reservation
		return nil
	}

	c.output.flushLarge() // otherwise the connection could wait for the memory of its own buffer
	if !m.reservation.Grow(c.ctx, needed, c.timeLeft()) {
		return request.ErrOverloaded
	}
	return nil
}

// shrinkTo releases what a finished reply does not need, and reports whether any memory remains reserved.
func (m *replyMemory) shrinkTo(reply *resp.Reply) bool {
	if m.reservation.Bytes() == 0 {
		return false
	}
	m.held = reply.Footprint()
	m.reservation.Shrink(m.held)
	return true
}

func (m *replyMemory) release() {
	m.held = 0
	m.reservation.Release()
}
