package gateway

import (
	"net/http"
	"sync/atomic"
	"time"
)

const (
	// http2Protocol is the name of HTTP/2 in TLS handshakes.
	http2Protocol = "h2"
	// maxConcurrentStreams is the number of requests that a client may have in progress on one
	// connection over HTTP/2.
	maxConcurrentStreams = 250
)

// streamWriter is the response to a request over HTTP/2. The client must take each chunk of it within
// the write timeout. Over HTTP/1.1, conn takes care of that.
type streamWriter struct {
	http.ResponseWriter
	stream          *http.ResponseController
	timeout         time.Duration
	handlerDeadline atomic.Bool // a handler has set another deadline
	hasBody         bool
}

func newStreamWriter(w http.ResponseWriter, timeout time.Duration) *streamWriter {
	return &streamWriter{ResponseWriter: w, stream: http.NewResponseController(w), timeout: timeout}
}

// Unwrap makes the other methods of the response available to http.ResponseController.
func (w *streamWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write implements http.ResponseWriter.
func (w *streamWriter) Write(b []byte) (n int, err error) {
	w.hasBody = true
	for {
		chunk := b[n:min(len(b), n+writeChunkSize)]
		if !w.handlerDeadline.Load() {
			_ = w.stream.SetWriteDeadline(time.Now().Add(w.timeout)) // if it fails, so does the write
		}
		m, err := w.ResponseWriter.Write(chunk)
		if n += m; err != nil || n == len(b) {
			return n, err
		}
	}
}

// finish waits until the client has taken the whole body. net/http would wait after the handler's end, where
// the request counts for no limit.
func (w *streamWriter) finish() {
	if w.hasBody {
		_ = w.stream.Flush() // if it fails, the client has gone
	}
}

// SetWriteDeadline replaces the deadlines of Write, until it is called with the zero time.
func (w *streamWriter) SetWriteDeadline(t time.Time) error {
	w.handlerDeadline.Store(!t.IsZero())
	return w.stream.SetWriteDeadline(t)
}
