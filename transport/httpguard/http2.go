package httpguard

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// MaxConcurrentStreams is the number of requests that a client may have in progress on one HTTP/2 connection.
const MaxConcurrentStreams = 250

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

// http2Conn checks the headers of requests. It also stops reading from a client that has stopped reading, because
// net/http would queue a reply to each of 10,000 frames.
type http2Conn struct {
	net.Conn
	*httpState
	headers    *headerChecker
	isRejected bool          // a header has failed its check
	writing    chan struct{} // the channel holds a token during a write
	reads      atomic.Int32  // the reads since the last write has ended
}

// maxReadsPerWrite is how many reads may pass one write. net/http needs two for a frame.
const maxReadsPerWrite = 256

func newHTTP2Conn(c net.Conn, state *httpState, maxHeaderBytes int) *http2Conn {
	// The state of HTTP/2 and its receive window take as much memory as a whole connection of HTTP/1.
	if limited := state.guard.limited; limited.l.limits.hasMemoryLimit() {
		limited.l.addSlot(limited)
	}
	return &http2Conn{Conn: c, httpState: state, headers: newHeaderChecker(maxHeaderBytes), writing: make(chan struct{}, 1)}
}

// Read implements net.Conn.
func (c *http2Conn) Read(b []byte) (int, error) {
	if c.reads.Add(1) > maxReadsPerWrite {
		c.writing <- struct{}{}
		<-c.writing
	}
	n, err := c.Conn.Read(b)

	// TLS returns what it has buffered even after Close, so the rejection must last.
	c.isRejected = c.isRejected || !c.headers.check(b[:n])
	if c.isRejected {
		_ = c.guard.limited.Conn.Close() // the connection's goroutine then calls Close
		return 0, errNoResponse
	}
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
// limit, the connection that holds the most is closed, but an anonymous one first.
type unsentResponses struct {
	limit int // in bytes

	mu     sync.Mutex
	bytes  int
	byConn map[*limitedConn]int
}

func newUnsentResponses(maxConns int) *unsentResponses {
	return &unsentResponses{limit: max(maxConns, 2*MaxConcurrentStreams) * unsentResponseMemory, byConn: map[*limitedConn]int{}}
}

// add counts a response until its stream is closed. Call it at the end of the handler.
func (u *unsentResponses) add(w http.ResponseWriter, r *http.Request, conn *limitedConn) {
	notifier, ok := w.(http.CloseNotifier) //nolint:staticcheck // the request's context ends before its stream does
	if !ok {
		return
	}
	closed := notifier.CloseNotify()
	size := unsentResponseMemory + headerMemory(r)

	u.mu.Lock()
	defer u.mu.Unlock()
	u.byConn[conn] += size
	u.bytes += size
	for u.bytes > u.limit {
		worst := u.worstConn()
		u.subtract(worst, u.byConn[worst])
		_ = worst.Conn.Close() // the connection's goroutine then calls Close
	}

	go func() {
		<-closed
		u.mu.Lock()
		defer u.mu.Unlock()
		u.subtract(conn, size)
	}()
}

// worstConn returns the connection to close. The caller holds mu.
func (u *unsentResponses) worstConn() (worst *limitedConn) {
	most := 0
	for conn, bytes := range u.byConn {
		if !conn.isAuthenticated.Load() {
			bytes += u.bytes
		}
		if bytes > most {
			worst = conn
			most = bytes
		}
	}
	return worst
}

// subtract stops counting some bytes of a connection, unless it was closed for them. The caller holds mu.
func (u *unsentResponses) subtract(conn *limitedConn, size int) {
	size = min(size, u.byConn[conn])
	u.bytes -= size
	u.byConn[conn] -= size
	if u.byConn[conn] == 0 {
		delete(u.byConn, conn)
	}
}

// headerMemory returns roughly the memory of a request's header, in bytes.
func headerMemory(r *http.Request) int {
	bytes := len(r.Method) + len(r.Host) + len(r.RequestURI)
	for name := range r.Trailer {
		bytes += fieldMemory + 2*len(name)
	}
	for name, values := range r.Header {
		for _, value := range values {
			bytes += fieldMemory + len(name) + len(value)
		}
	}
	return bytes
}
