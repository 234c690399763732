package gateway

import (
	"net/http"
	"sync"
	"time"
)

// writeChunkSize is how many bytes of a response are written at a time. The client must take
// each chunk within the write timeout. So a slow client may take as long as it needs for a
// large response, and a client that stops reading is disconnected.
const writeChunkSize = 64 << 10

// aLongTimeAgo is a deadline that ends a read or a write at once.
var aLongTimeAgo = time.Unix(1, 0)

// responseWriter gives each chunk of a response its own write deadline. Between writes there is none,
// because net/http does not extend a deadline that has passed. Other goroutines than the handler's may call
// SetWriteDeadline.
type responseWriter struct {
	http.ResponseWriter
	timeout time.Duration // for a chunk
	isHTTP2 bool
	status  int // 0 until the handler calls WriteHeader

	mayBuffer bool // the handler has written since the last flush

	mu              sync.Mutex
	handlerDeadline bool // the handler's deadline replaces those of the chunks
}

func newResponseWriter(w http.ResponseWriter, r *http.Request, timeout time.Duration) *responseWriter {
	out := &responseWriter{ResponseWriter: w, timeout: timeout, isHTTP2: r.ProtoMajor >= 2}
	out.clearDeadline() // that of the server's WriteTimeout
	return out
}

// Unwrap makes the other methods of the response available to http.ResponseController.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *responseWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *responseWriter) Write(b []byte) (n int, err error) {
	w.mayBuffer = true
	defer w.clearDeadline()
	for {
		w.startDeadline()
		m, err := w.ResponseWriter.Write(b[n:min(len(b), n+writeChunkSize)])
		if n += m; err != nil || n == len(b) {
			return n, err
		}
	}
}

// FlushError sends what is buffered. http.ResponseController calls it.
func (w *responseWriter) FlushError() error {
	w.mayBuffer = false
	w.startDeadline()
	defer w.clearDeadline()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// finish limits the time for the rest of the response, which net/http sends after the handler's end. Over
// HTTP/2, finish waits until the client has taken the body, because afterwards the request counts for no limit.
// It may be called more than once.
func (w *responseWriter) finish() {
	switch {
	case !w.isHTTP2:
		w.startDeadline()
	case w.mayBuffer:
		_ = w.FlushError() // if it fails, the client has gone
	}
}

// startDeadline gives the client the whole timeout.
func (w *responseWriter) startDeadline() { w.setChunkDeadline(time.Now().Add(w.timeout)) }

func (w *responseWriter) clearDeadline() { w.setChunkDeadline(time.Time{}) }

// setChunkDeadline sets the write deadline, unless the handler has set one.
func (w *responseWriter) setChunkDeadline(t time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.handlerDeadline {
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(t) // if it fails, so does the write
	}
}

// SetWriteDeadline replaces the deadlines of the chunks, until it is called with the zero time.
func (w *responseWriter) SetWriteDeadline(t time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handlerDeadline = !t.IsZero()
	return http.NewResponseController(w.ResponseWriter).SetWriteDeadline(t)
}
