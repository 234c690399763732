package httpguard

import (
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// maxSpare limits the connections beyond the limit. At maxSpare, the oldest one is closed.
const maxSpare = 128

// Listener guards the connections of a net.Listener, below TLS.
//
// It limits them as transport.Limiter does. A connection beyond the limit is a spare one: it may send one
// request, and Admit lets only a probe pass. It also closes all connections after a pause of the process.
type Listener struct {
	net.Listener
	limit, maxSpare int
	slots           *transport.Limiter
	log             *slog.Logger
	pauses          pauseDetector

	mu     sync.Mutex
	conns  map[*limitedConn]struct{}
	spare  []*limitedConn // oldest first
	closed bool

	refused, wrongTLS rate.Sometimes // warnings

	isSecure bool // TLS runs over the connections; set before the first one
}

// onceAMinute limits equal warnings.
func onceAMinute() rate.Sometimes { return rate.Sometimes{Interval: time.Minute} }

// NewListener returns l with a limit. At least half of the files that the process may open are
// left for other uses, even if limit is higher. clock is steady, and should run while the machine sleeps.
func NewListener(l net.Listener, limit int, clock func() time.Duration, log *slog.Logger) *Listener {
	files := transport.OpenFileLimit()
	spare := min(maxSpare, files/16)
	limit = min(limit, files/2-spare)
	out := &Listener{
		Listener: l, limit: limit, maxSpare: spare, slots: transport.NewLimiter(limit, limit), log: log,
		conns: map[*limitedConn]struct{}{}, refused: onceAMinute(), wrongTLS: onceAMinute(),
	}
	out.startTicks(clock)
	return out
}

// Limit returns how many connections there may be.
func (l *Listener) Limit() int { return l.limit }

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &limitedConn{Conn: accepted, l: l, from: transport.SourceNetwork(accepted.RemoteAddr().String())}
		if l.add(c) {
			return c, nil
		}
		_ = accepted.Close()
	}
}

// add counts a connection. It returns false if the connection may have arrived during a pause.
func (l *Listener) add(c *limitedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closeAllIfPaused(); l.pauses.drainTicks > 0 || l.closed {
		return false
	}
	l.conns[c] = struct{}{}
	if c.isSpare = !l.acquire(c.from); c.isSpare {
		if l.spare = append(l.spare, c); len(l.spare) > l.maxSpare {
			_ = l.spare[0].Conn.Close() // its goroutine then calls Close
			l.spare = l.spare[1:]
		}
	}
	return true
}

// acquire takes a slot for an address, or returns false.
func (l *Listener) acquire(from string) bool {
	err := l.slots.Acquire(from)
	if err != nil {
		l.refused.Do(func() { l.log.Warn("too many HTTP connections; new ones get 429, except for probes", "err", err) })
	}
	return err == nil
}

// remove ends the counting of a connection. It may be called more than once.
func (l *Listener) remove(c *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isOpen := l.conns[c]; !isOpen {
		return
	}
	delete(l.conns, c)
	if c.isSpare {
		l.spare = slices.DeleteFunc(l.spare, func(other *limitedConn) bool { return other == c })
	} else {
		l.slots.Release(c.from)
	}
}

// Close implements net.Listener. Open connections stay, and are still closed after a pause.
func (l *Listener) Close() error {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	return l.Listener.Close()
}

// limitedConn counts until it is closed.
type limitedConn struct {
	net.Conn
	l        *Listener
	from     string
	isSpare  bool         // it is beyond the limit, and has no slot
	hasData  bool         // the client has sent something; only the reading goroutine uses it
	isStale  atomic.Bool  // the process was paused while the connection was open
	requests atomic.Int32 // that Admit counts
}

// Read implements net.Conn. It warns if the client uses TLS and the server does not: the client sees
// only that the response makes no sense.
func (c *limitedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.wasPaused() {
		return 0, &net.OpError{Op: "read", Err: net.ErrClosed} // net/http sends no response for such an error
	}
	if n > 0 && !c.hasData {
		if c.hasData = true; b[0] == certs.FirstByte && !c.l.isSecure {
			c.l.wrongTLS.Do(func() {
				c.l.log.Warn("an HTTP client uses TLS, but this server has no certificates: set --certs-dir, or use http://", slog.String("addr", c.from))
			})
		}
	}
	return n, err
}

// Close implements net.Conn.
func (c *limitedConn) Close() error {
	c.l.remove(c)
	return c.Conn.Close()
}

// CloseWrite closes the sending side. net/http uses it to finish a response before it has
// read the whole request.
func (c *limitedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
