package httpguard

import (
	"container/list"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// limitedConn is a connection accepted by a Listener. Until it is closed, it holds a slot, which is one unit of the
// connection limit.
type limitedConn struct {
	net.Conn
	listener    *Listener
	from        string        // the client's network, from transport.SourceNetwork
	isProxy     bool          // the client is a trusted proxy
	isOverLimit bool          // the connection is beyond the limit, and has no slot
	hasData     bool          // the client has sent something; only the reading goroutine uses this field
	quantumLeft int           // the bytes left in the current turn; only the reading goroutine uses this field
	isStale     atomic.Bool   // the process was paused while the connection was open
	acceptedAt  time.Duration // by ConnLimiter.clock
	clientClock ClientClock
	evicted     chan struct{} // closed when the connection has had to make room for another

	requests        atomic.Int32 // counts the requests of a connection that is over the limit
	isAuthenticated atomic.Bool

	// The ConnLimiter's lock guards these fields.
	slots         int  // the number of slots that the connection holds; see Listener.addSlot
	hasSocket     bool // the connection counts in ConnLimiter.sockets
	streams       int  // the HTTP/2 requests in progress
	pins          pins
	pinnedSlots   int
	pinnedSockets int           // 0 or 1
	anonymous     *list.Element // the element in ConnLimiter.anonymous; nil if the connection is not in that list
}

// isTrusted reports whether the client has authenticated, or need not.
func (c *limitedConn) isTrusted() bool {
	return !c.listener.EvictsAnonymous || c.isAuthenticated.Load()
}

// errNoResponse is an error of Read after which net/http closes the connection without a response.
var errNoResponse = &net.OpError{Op: "read", Err: net.ErrClosed}

// Read implements net.Conn. It logs a warning if the client uses TLS and the server does not, because all
// that the client sees is a malformed response.
func (c *limitedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 {
		return 0, err
	}

	if !c.paceRead(n, n == len(b)) {
		return 0, errNoResponse
	}
	if c.wasPaused() { // the bytes may be a request that the client has long since retried elsewhere
		return 0, errNoResponse
	}

	if !c.hasData {
		c.hasData = true
		if b[0] == certs.FirstByte && !c.listener.isSecure {
			c.listener.tlsWarning.Do(c.warnAboutTLS)
		}
	}
	return n, err
}

// readQuantum is how many bytes a connection may read in one turn, however small its reads are. TLS reads about one
// record at a time, so a proxy's requests would otherwise stay in the socket until their clients have given up, and
// would then be served in vain.
const readQuantum = 8 << 10

// paceRead waits for a turn in which to process n bytes, and returns false if the connection gets none. hasMore means
// that the socket may contain further bytes.
func (c *limitedConn) paceRead(n int, hasMore bool) bool {
	if c.quantumLeft < n {
		if c.hasData {
			c.pace()
		} else if !c.listener.pacer.paceNew(&c.clientClock, c.evicted) {
			return false
		}
		c.quantumLeft = readQuantum
	}

	c.quantumLeft -= n
	if !hasMore {
		c.quantumLeft = 0
	}
	return true
}

func (c *limitedConn) warnAboutTLS() {
	c.listener.log.Warn(
		"a client uses TLS, but this server has no certificates: set --certs-dir, or connect without TLS",
		slog.String("protocol", c.listener.protocol), slog.String("addr", c.from))
}

// Write implements net.Conn.
func (c *limitedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if n >= minPacedWrite {
		c.pace()
	}
	return n, err
}

func (c *limitedConn) pace() { c.listener.pacer.pace(c.listener.pacer.now(), &c.clientClock) }

// minPacedWrite is the smallest write, in bytes, that is paced. Pacing the read suffices for smaller ones. It
// exceeds the 4 KiB in which HTTP/2 collects small frames, so that the events of watches do not wait behind new requests.
const minPacedWrite = 8 << 10

// Close implements net.Conn.
func (c *limitedConn) Close() error {
	c.listener.remove(c)
	return c.Conn.Close()
}

// CloseWrite closes the sending side.
func (c *limitedConn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// wasPaused reports whether the process has been paused since the connection was accepted. It cannot rely on
// Listener.tick to notice the pause first, because goroutines resume in any order. If the tick is overdue, wasPaused
// therefore closes the listener's connections in its place.
func (c *limitedConn) wasPaused() bool {
	l := c.listener
	sinceLastRun := l.clock() - time.Duration(l.pauses.ranAt.Load())
	if sinceLastRun >= l.pauses.limit {
		l.mu.Lock()
		l.closeAllIfPaused()
		l.mu.Unlock()
	}
	return c.isStale.Load()
}

// AbortIfPaused ends a handler without a response if the process has been paused since the request's connection
// was accepted. Such a request may have been read just before the pause. Call AbortIfPaused after the request's
// deadline is set: a later pause then ends the request by its deadline. ctx is the request's context.
func AbortIfPaused(ctx context.Context) {
	if RequestConn(ctx).WasPaused() {
		panic(http.ErrAbortHandler)
	}
}

// probes are the paths that remain available at the connection limit. Otherwise an orchestrator would
// restart a process for being busy, and no operator would learn why the process rejects clients.
var probes = []string{"/livez", "/readyz", "/startupz", "/syncz", "/metrics", "/v1/report", "/v1/status"}

var tooManyConnections = ErrorResponse{http.StatusTooManyRequests, "too-many-connections",
	"this server has reached its connection limit, or your address has used up its share; " +
		"use fewer, or retry after Retry-After. Nothing was applied"}

// Admit calls serve, or responds with 429 if the request exceeds the limit of its Listener.
// Over HTTP/2, a connection's slot covers one request. Each further request in progress takes a slot
// of its own, because a request takes as much memory as a connection.
func Admit(w http.ResponseWriter, r *http.Request, serve func()) {
	c := RequestConn(r.Context()).limited
	isHTTP2 := r.ProtoMajor >= 2
	switch {
	case c == nil: // no Listener guards the connection
		serve()

	case c.isOverLimit:
		w.Header().Set("Connection", "close")
		isFirstRequest := c.requests.Add(1) == 1
		if isFirstRequest && slices.Contains(probes, r.URL.Path) {
			serve()
		} else {
			rejectOverConnLimit(w, r)
		}

	case isHTTP2:
		if !c.listener.beginStream(c) {
			rejectOverConnLimit(w, r)
			return
		}
		defer c.listener.endStream(c)
		serveStream(r, serve)

	default:
		serve()
	}
}

func rejectOverConnLimit(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Retry-After", "1")
	if r.ProtoMajor >= 2 {
		w = withoutBody{w}
	}
	tooManyConnections.Write(w)
}

// serveStream serves an HTTP/2 request that has obtained a slot, which covers its memory from now on.
func serveStream(r *http.Request, serve func()) {
	if releasePending, ok := r.Context().Value(admittedKey{}).(func()); ok {
		releasePending()
	}
	serve()
}

// withoutBody sends only the header of a response. HTTP/2's flow control would let a client keep a body
// waiting in memory, but it does not apply to headers.
type withoutBody struct{ http.ResponseWriter }

func (w withoutBody) WriteHeader(status int) {
	w.Header().Del("Content-Length")
	w.Header().Del("Content-Type")
	w.ResponseWriter.WriteHeader(status)
}

func (withoutBody) Write(b []byte) (int, error) { return len(b), nil }
