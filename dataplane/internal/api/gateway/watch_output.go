package gateway

import (
	"io"
	"time"

	"github.com/holdfast-io/holdfast/transport/budget"
)

// messageOutput writes one message of a stream within the time limits. The caller holds stream.mu, and ends the
// message with finish.
type messageOutput struct {
	stream   *stream
	fields   []string  // the fields of a server-sent event that are still to be written before the data
	deadline time.Time // renewed whenever another timedPartSize bytes have been written
	written  int       // the bytes written since the deadline was set
}

// newOutput starts the clocks for a message that begins with the given fields.
func (s *stream) newOutput(fields ...string) *messageOutput {
	if s.holdsReadSlot() {
		// The budget of initial reads may stop the stream only during a write, so that a slow client is stopped but a
		// slow cluster is not held against it.
		s.gateway.initialReads.RestartClock(s.readSlot, s.budgetClient(s.w.stop))
	}
	return &messageOutput{stream: s, fields: fields, deadline: time.Now().Add(messageTimeout)}
}

// protectFromStop keeps the budget of initial reads from stopping the stream until its next message.
func (s *stream) protectFromStop() {
	if s.holdsReadSlot() {
		s.gateway.initialReads.RestartClock(s.readSlot, budget.Client{})
	}
}

// write writes a part of the data. If the stream has already failed, write returns that error instead.
func (m *messageOutput) write(data []byte) error {
	m.send(len(data), func() error { return m.writePart(data) })
	return m.stream.err
}

// finish writes the rest of the data, and sends everything.
func (m *messageOutput) finish(data []byte) {
	s := m.stream
	defer s.protectFromStop()

	for len(data) > messageChunkSize {
		if err := m.write(data[:messageChunkSize]); err != nil {
			break // the error remains in s.err
		}
		data = data[messageChunkSize:]
	}

	m.send(len(data), func() error {
		if err := m.writePart(data); err != nil {
			return err
		}
		if !s.isLines { // an empty line ends a server-sent event
			if _, err := io.WriteString(s.w.Unwrap(), "\n"); err != nil {
				return err
			}
		}
		return s.w.flush()
	})
}

// send calls write, which writes size bytes, with the deadline of the message, and stores its error in the stream. If
// the watch holds memory, the memory budget may abort a slow write.
func (m *messageOutput) send(size int, write func() error) {
	s := m.stream
	if s.backlog.Bytes() > 0 {
		s.backlog.BeginClientWait(s.budgetClient(s.w.stop))
		defer s.backlog.EndClientWait(size)
	}
	s.err = s.w.within(time.Until(m.deadline), write)
}

// writePart writes data under the deadline that the caller has set.
func (m *messageOutput) writePart(data []byte) error {
	s := m.stream
	for _, field := range m.fields {
		if _, err := io.WriteString(s.w.Unwrap(), field); err != nil {
			return err
		}
	}
	m.fields = nil
	if _, err := s.w.Unwrap().Write(data); err != nil {
		return err
	}

	s.gateway.metrics.watchBytes.Add(float64(len(data)))
	if s.holdsReadSlot() {
		s.readSlot.AddProgress(len(data))
	}

	m.written += len(data)
	if m.written >= timedPartSize {
		m.written = 0
		m.deadline = time.Now().Add(messageTimeout)
	}
	return nil
}
