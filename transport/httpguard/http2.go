package httpguard

import (
	"container/list"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxConcurrentStreams is the number of requests that a client may have in progress on one HTTP/2 connection.
	MaxConcurrentStreams = 250
	// http2Preface begins every HTTP/2 connection (RFC 9113, section 3.4).
	http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
)

// http2Config limits what a connection has received and no handler has read, because no budget counts it.
func http2Config(limits ConnLimits, writeTimeout time.Duration) *http.HTTP2Config {
	frame := 64 << 10
	window := 256 << 10
	if limits.hasMemoryLimit() {
		frame = 16 << 10
		window = 64 << 10
	}
	return &http.HTTP2Config{
		MaxConcurrentStreams: MaxConcurrentStreams, WriteByteTimeout: writeTimeout,
		MaxReadFrameSize: frame, MaxReceiveBufferPerConnection: window, MaxReceiveBufferPerStream: window,
	}
}

// http2Conn stops reading from a client that has stopped reading. Otherwise net/http would queue a reply to each of
// 10,000 frames.
type http2Conn struct {
	net.Conn
	*httpState
	preface string        // the part of the preface that has not arrived yet
	writing chan struct{} // the channel holds a token during a write
	reads   atomic.Int32  // the reads since the last write has ended
}

// maxReadsPerWrite is how many reads may pass one write. net/http needs two for a frame.
const maxReadsPerWrite = 256

func newHTTP2Conn(c net.Conn, state *httpState) *http2Conn {
	// The state of HTTP/2 and its receive window take as much memory as a whole connection of HTTP/1.
	if limited := state.guard.limited; limited.l.limits.hasMemoryLimit() {
		limited.l.addSlot(limited)
	}
	return &http2Conn{Conn: c, httpState: state, preface: http2Preface, writing: make(chan struct{}, 1)}
}

// Read implements net.Conn.
func (c *http2Conn) Read(b []byte) (int, error) {
	if c.reads.Add(1) > maxReadsPerWrite {
		c.writing <- struct{}{}
		<-c.writing
	}
	n, err := c.Conn.Read(b)

	// Without the preface, net/http would fall back to HTTP/1, and the client would escape the limits of http1Conn.
	size := min(n, len(c.preface))
	if string(b[:size]) != c.preface[:size] {
		_ = c.Close()
		return 0, errNoResponse
	}
	c.preface = c.preface[size:]
	return n, err
}

// Write implements net.Conn.
func (c *http2Conn) Write(b []byte) (int, error) {
	c.writing <- struct{}{}
	n, err := c.Conn.Write(b)
	c.reads.Store(0)
	<-c.writing
	return n, err
}

const (
	// unsentResponseMemory is what an unsent response holds besides its request's header: stacks and a buffer.
	unsentResponseMemory = 24 << 10
	// fieldMemory is what a header field takes besides its text.
	fieldMemory = 100
)

// unsentResponses bounds the HTTP/2 responses that net/http has not sent when their handlers return. They have no slot
// any more, or never had one, and a client that does not read can leave 250 of them on each connection. Beyond the
// limit, the connection with the oldest response is closed.
type unsentResponses struct {
	limit int // in bytes

	mu        sync.Mutex
	bytes     int
	responses list.List // *unsentResponse values, the oldest first
}

type unsentResponse struct {
	conn  *limitedConn
	bytes int // 0 after the response has been removed
}

func newUnsentResponses(maxConns int) *unsentResponses {
	return &unsentResponses{limit: max(maxConns, 2*MaxConcurrentStreams) * unsentResponseMemory}
}

// add counts a response until its stream is closed. Call it at the end of the handler.
func (u *unsentResponses) add(w http.ResponseWriter, r *http.Request, conn *limitedConn) {
	notifier, ok := w.(http.CloseNotifier) //nolint:staticcheck // the request's context ends before its stream does
	if !ok {
		return
	}
	closed := notifier.CloseNotify()
	response := &unsentResponse{conn, unsentResponseMemory + headerMemory(r)}

	u.mu.Lock()
	defer u.mu.Unlock()
	element := u.responses.PushBack(response)
	u.bytes += response.bytes
	for u.bytes > u.limit {
		_ = u.remove(u.responses.Front()).Conn.Close() // the connection's goroutine then calls Close
	}

	go func() {
		<-closed
		u.mu.Lock()
		defer u.mu.Unlock()
		u.remove(element)
	}()
}

// remove stops counting a response, and returns its connection. It may be called twice. The caller holds mu.
func (u *unsentResponses) remove(element *list.Element) *limitedConn {
	response := u.responses.Remove(element).(*unsentResponse)
	u.bytes -= response.bytes
	response.bytes = 0
	return response.conn
}

// headerMemory returns roughly the memory of a request's header, in bytes.
func headerMemory(r *http.Request) int {
	bytes := len(r.Method) + len(r.Host) + len(r.RequestURI) + fieldMemory*len(r.Trailer)
	for name, values := range r.Header {
		for _, value := range values {
			bytes += fieldMemory + len(name) + len(value)
		}
	}
	return bytes
}
