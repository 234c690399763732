package gateway

import (
	"io"
	"time"
)

// messageOutput writes one message of a stream within the time limits. The caller holds stream.mu, and ends the
// message with finish.
type messageOutput struct {
	stream   *stream
	fields   []string  // the fields that are still to be written before the data
	deadline time.Time // the client must have read the current timedPart by then
	written  int       // bytes of the current timedPart
}

func (s *stream) newOutput(fields ...string) *messageOutput {
	s.stopIfSlow(true)
	return &messageOutput{stream: s, fields: fields, deadline: time.Now().Add(messageTimeout)}
}

// stopIfSlow sets whether the budget of initial reads may stop the stream. That is allowed only during a write, so
// that a slow client is stopped but a slow cluster is not held against it.
func (s *stream) stopIfSlow(isWriting bool) {
	if s.read == nil {
		return
	}
	var stop func()
	if isWriting {
		stop = s.w.stop
	}
	s.gateway.initialReads.RestartClock(s.read, stop)
}

// write writes a part of the data. If the stream has already failed, write returns that error instead.
func (m *messageOutput) write(data []byte) error {
	m.send(len(data), func() error { return m.writePart(data) })
	return m.stream.err
}

// finish writes the rest of the data, and sends everything.
func (m *messageOutput) finish(data []byte) {
	s := m.stream
	defer s.stopIfSlow(false)
	for len(data) > messagePart && m.write(data[:messagePart]) == nil {
		data = data[messagePart:]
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

// send calls write, which writes size bytes, with the deadline of the message.
func (m *messageOutput) send(size int, write func() error) {
	s := m.stream
	if s.backlog.Bytes() > 0 {
		s.backlog.BeginClientWait(s.w.stop)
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
	if s.read != nil {
		s.read.AddProgress(len(data))
	}

	m.written += len(data)
	if m.written >= timedPart {
		m.written = 0
		m.deadline = time.Now().Add(messageTimeout)
	}
	return nil
}
