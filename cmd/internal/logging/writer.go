package logging

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// maxBuffered is the maximum number of bytes that wait for a blocked reader. Later lines are dropped.
const maxBuffered = 1 << 20

// Writer passes lines on to another writer in the background. Write never blocks and never fails. It is
// safe for concurrent use.
type Writer struct {
	to     io.Writer
	onLost func(lines int) // called with the number of dropped lines once writing succeeds again

	mu     sync.Mutex // guards the fields below
	buffer []byte     // the lines that wait to be written
	lost   int        // the number of lines dropped since the last call of onLost

	// drained is non-nil while the writing goroutine runs, which closes it when the buffer is empty.
	drained chan struct{}
}

// NewWriter returns a Writer that passes lines on to w.
func NewWriter(w io.Writer) *Writer { return &Writer{to: w, onLost: func(int) {}} }

// Write implements io.Writer for one or more whole lines.
func (w *Writer) Write(lines []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.buffer)+len(lines) > maxBuffered {
		w.lost += bytes.Count(lines, newline)
		return len(lines), nil
	}

	w.buffer = append(w.buffer, lines...)
	if w.drained == nil {
		w.drained = make(chan struct{})
		go w.drain()
	}
	return len(lines), nil
}

var newline = []byte("\n")

// drain writes the waiting lines until the buffer is empty.
func (w *Writer) drain() {
	for lines := w.take(); len(lines) > 0; lines = w.take() {
		if _, err := w.to.Write(lines); err != nil {
			w.addLost(lines)
			continue
		}
		if lost := w.takeLost(); lost > 0 {
			w.onLost(lost)
		}
	}
}

// take removes and returns the waiting lines. If there are none, it marks the buffer as drained.
func (w *Writer) take() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()

	lines := w.buffer
	w.buffer = nil
	if len(lines) == 0 {
		close(w.drained)
		w.drained = nil
	}
	return lines
}

// addLost counts lines that could not be written.
func (w *Writer) addLost(lines []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lost += bytes.Count(lines, newline)
}

// takeLost returns and resets the number of lines lost so far.
func (w *Writer) takeLost() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	lost := w.lost
	w.lost = 0
	return lost
}

// Flush waits until all lines are written, for at most timeout.
func (w *Writer) Flush(timeout time.Duration) {
	w.mu.Lock()
	done := w.drained
	w.mu.Unlock()
	if done == nil {
		return // no goroutine is writing, so the buffer is empty
	}

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}
