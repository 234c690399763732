package gateway

import (
	"net/http"
	"os"
	"sync"
	"time"
)

// writeChunkSize is how many bytes of a response are written at a time. The write timeout applies to each chunk, so
// a slow client may take as long as it needs for a large response, but one that stops reading is disconnected.
const writeChunkSize = 64 << 10

var (
	// aLongTimeAgo is a deadline that ends a read or a write at once.
	aLongTimeAgo = time.Unix(1, 0)
	// noDeadline clears a deadline.
	noDeadline time.Time
)

// responseWriter owns the write deadline of a response. It times each write itself, and tells net/http only of a missed
// deadline, which fails the response permanently. Over HTTP/2, setting and clearing a deadline would each wait for the
// connection's goroutine, which all streams of a proxy share.
//
// A short request keeps the deadline of http.Server.WriteTimeout instead, since clearing it and setting others costs
// 6 % of the instructions of a GET. A handler for keys must therefore call expectWait before it waits.
//
// Only the handler's goroutine uses a responseWriter, except for stop and endWithin.
type responseWriter struct {
	http.ResponseWriter
	timeout time.Duration // the client must read a chunk within this time
	isHTTP2 bool
	isOwn   bool // the request comes from this node, through StandbyTransport

	status            int           // the status that was passed to WriteHeader
	needsFlush        bool          // the handler has written since the last flush
	hasServerDeadline bool          // the deadline of http.Server.WriteTimeout is still in effect
	expectedWaits     time.Duration // the sum of the arguments of expectWait
	err               error         // the first write error, which all later writes return

	mu       sync.Mutex    // guards the fields below, which stop and endWithin change from other goroutines
	deadline time.Time     // ends the write in progress; noDeadline between writes
	timer    *time.Timer   // calls interruptIfLate at the deadline; nil before the first write
	timeLeft time.Duration // the time granted by endWithin, which starts with the next write; otherwise 0
	endsAt   time.Time     // limits all writes; noDeadline until stop or endWithin
}

func newResponseWriter(w http.ResponseWriter, r *http.Request, timeout time.Duration) *responseWriter {
	return &responseWriter{ResponseWriter: w, timeout: timeout, isHTTP2: r.ProtoMajor >= 2, hasServerDeadline: true}
}

// Unwrap makes the other methods of the response available to http.ResponseController.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// expectWait announces that the handler may now wait for up to d. The server's deadline is kept as long as it leaves
// the client at least half of the timeout.
func (w *responseWriter) expectWait(d time.Duration) {
	w.expectedWaits += d
	if w.expectedWaits > w.timeout/2 {
		w.expectLongWait()
	}
}

// expectLongWait announces that the handler may now wait indefinitely.
func (w *responseWriter) expectLongWait() {
	if w.hasServerDeadline {
		w.hasServerDeadline = false
		w.setDeadline(noDeadline)
	}
}

// WriteHeader implements http.ResponseWriter.
func (w *responseWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *responseWriter) Write(b []byte) (n int, err error) {
	w.needsFlush = true
	if w.hasServerDeadline && len(b) <= writeChunkSize {
		return w.ResponseWriter.Write(b)
	}

	for {
		err = w.within(w.timeout, func() error {
			chunk := b[n:min(len(b), n+writeChunkSize)]
			written, writeErr := w.ResponseWriter.Write(chunk)
			n += written
			return writeErr
		})
		if err != nil || n == len(b) {
			return n, err
		}
	}
}

// FlushError sends what is buffered. http.ResponseController calls it.
func (w *responseWriter) FlushError() error {
	w.needsFlush = false
	if w.hasServerDeadline {
		return w.flush()
	}
	return w.within(w.timeout, w.flush)
}

// flush sends what is buffered, under the deadline that is already set.
func (w *responseWriter) flush() error { return http.NewResponseController(w.ResponseWriter).Flush() }

// within runs write under a deadline. write must use the embedded ResponseWriter. If the deadline passes, the
// response fails even if write succeeds.
func (w *responseWriter) within(timeout time.Duration, write func() error) error {
	if w.err != nil {
		return w.err
	}

	w.expectLongWait()
	if hasTime := w.beginWrite(timeout); hasTime {
		w.err = write()
	}
	endedInTime := w.endWrite()
	if !endedInTime && w.err == nil {
		w.err = os.ErrDeadlineExceeded
	}
	return w.err
}

// beginWrite sets the deadline of a write, and reports whether there is time left.
func (w *responseWriter) beginWrite(timeout time.Duration) (isInTime bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	now := time.Now()
	if w.timeLeft > 0 {
		w.endsAt = earlier(w.endsAt, now.Add(w.timeLeft))
		w.timeLeft = 0
	}

	w.deadline = earlier(w.endsAt, now.Add(timeout))
	if w.timer == nil {
		w.timer = time.AfterFunc(w.deadline.Sub(now), func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.interruptIfLate()
		})
	} else {
		w.timer.Reset(w.deadline.Sub(now))
	}
	return now.Before(w.deadline)
}

// interruptIfLate fails the write in progress if its deadline has passed, and clears that deadline. The timer may call
// it when the write, or even the request, has just ended. The caller holds mu.
func (w *responseWriter) interruptIfLate() {
	isWriting := !w.deadline.Equal(noDeadline)
	if isWriting && !time.Now().Before(w.deadline) {
		w.deadline = noDeadline
		w.setDeadline(aLongTimeAgo)
	}
}

// endWrite reports whether a write has ended before its deadline.
func (w *responseWriter) endWrite() (isInTime bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.timer.Stop()
	w.interruptIfLate()
	isInTime = !w.deadline.Equal(noDeadline)
	w.deadline = noDeadline
	return isInTime
}

// stop fails the write in progress, and all later writes. Any goroutine may call it, even after the request has ended.
func (w *responseWriter) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.endAt(aLongTimeAgo)
}

// endWithin gives the client d to read the rest of the response. If no write is in progress, the time
// begins with the next write. Any goroutine may call endWithin, even after the request has ended.
func (w *responseWriter) endWithin(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deadline.Equal(noDeadline) { // no write is in progress
		w.timeLeft = d
		return
	}
	w.endAt(time.Now().Add(d))
}

// endAt limits the write in progress, and all later writes. The caller holds mu.
func (w *responseWriter) endAt(t time.Time) {
	w.endsAt = earlier(w.endsAt, t)
	if t.Before(w.deadline) { // never true between writes, because noDeadline is the zero time
		w.deadline = t
		w.timer.Reset(time.Until(t))
	}
}

// earlier returns the earlier of a deadline, which may be noDeadline, and a time.
func earlier(deadline, t time.Time) time.Time {
	if deadline.Equal(noDeadline) || t.Before(deadline) {
		return t
	}
	return deadline
}

// finish limits the time for the rest of the response, which net/http sends after the handler returns. It does nothing
// over HTTP/2, where awaitClient has already sent the body, and a deadline would outlive the stream.
func (w *responseWriter) finish() {
	if !w.isHTTP2 && !w.hasServerDeadline && w.err == nil {
		w.setDeadline(time.Now().Add(w.timeout))
	}
}

// awaitClient waits until a client over HTTP/2 has read the body. Until then the body is in memory.
func (w *responseWriter) awaitClient() {
	if w.isHTTP2 && w.needsFlush {
		_ = w.FlushError() // if the flush fails, the client has gone
	}
}

func (w *responseWriter) setDeadline(t time.Time) {
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(t) // if this fails, so does the write
}
