package httpguard

import (
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport"
)

// maxExcess limits the connections beyond the limit. At maxExcess, the oldest one is closed.
const maxExcess = 128

// ConnLimiter is the limit of connections that the ports of a process share. It is safe for concurrent use.
//
// ConnLimiter limits connections as transport.Limiter does. A connection beyond the limit may send one
// request, and Admit lets only a probe pass.
type ConnLimiter struct {
	limit, maxExcess int
	slots            *transport.Limiter
	clock            func() time.Duration
	log              *slog.Logger

	// OnRejected, if set, is called for each connection beyond the limit. Set it before the first Accept.
	OnRejected func()

	mu     sync.Mutex     // also guards the fields of the Listeners
	open   int            // the connections that have a slot
	excess []*limitedConn // connections beyond the limit, oldest first
}

// Listener guards the connections of a net.Listener, below TLS. A Listener counts them in its ConnLimiter, and closes
// them all after a pause of the process.
type Listener struct {
	net.Listener
	*ConnLimiter
	protocol string // the protocol's name in the log
	pauses   pauseDetector
	conns    map[*limitedConn]struct{} // mu guards the field
	closed   bool                      // mu guards the field

	rejected, wrongTLS rate.Sometimes // limit the warnings

	isSecure bool // TLS runs over the connections; Secure sets this before the first connection
}

// onceAMinute rate-limits identical warnings.
func onceAMinute() rate.Sometimes { return rate.Sometimes{Interval: time.Minute} }

// NewConnLimiter returns a limit of connections. At least half of the files that the process may open are
// left for other uses, even if limit is higher. clock is monotonic, and should run while the machine sleeps.
func NewConnLimiter(limit int, clock func() time.Duration, log *slog.Logger) *ConnLimiter {
	files := transport.OpenFileLimit()
	excess := min(maxExcess, files/16)
	limit = min(limit, files/2-excess)
	return &ConnLimiter{limit: limit, maxExcess: excess, slots: transport.NewLimiter(limit, limit), clock: clock, log: log}
}

// NewListener guards an HTTP port with a ConnLimiter of its own.
func NewListener(l net.Listener, limit int, clock func() time.Duration, log *slog.Logger) *Listener {
	return NewConnLimiter(limit, clock, log).HTTP(l)
}

// HTTP guards an HTTP port, whose connections count towards this limit.
func (s *ConnLimiter) HTTP(l net.Listener) *Listener { return s.Share(l, "HTTP", maxPause) }

// Share guards a port whose connections count towards this limit. protocol names the port's clients in the log. The port
// loses its connections if the process does not run for maxPause.
func (s *ConnLimiter) Share(other net.Listener, protocol string, maxPause time.Duration) *Listener {
	l := &Listener{Listener: other, ConnLimiter: s, protocol: protocol, conns: map[*limitedConn]struct{}{}, rejected: onceAMinute(), wrongTLS: onceAMinute()}
	l.startTicks(maxPause)
	return l
}

// Limit returns how many connections there may be.
func (s *ConnLimiter) Limit() int { return s.limit }

// Open returns how many connections are open at all ports, without those beyond the limit.
func (s *ConnLimiter) Open() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open
}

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

// add counts a connection. add returns false if the connection may have arrived during a pause.
func (l *Listener) add(c *limitedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closeAllIfPaused()
	if l.pauses.drainTicks > 0 || l.closed {
		return false
	}
	l.conns[c] = struct{}{}
	if c.isOverLimit = !l.acquire(c.from); c.isOverLimit {
		if l.excess = append(l.excess, c); len(l.excess) > l.maxExcess {
			_ = l.excess[0].Conn.Close() // the connection's goroutine then calls Close
			l.excess = l.excess[1:]
		}
	} else {
		l.open++
	}
	return true
}

// acquire takes a slot for an address, or returns false.
func (l *Listener) acquire(from string) bool {
	err := l.slots.Acquire(from)
	if err != nil {
		if l.OnRejected != nil {
			l.OnRejected()
		}
		l.rejected.Do(func() {
			l.log.Warn("too many connections; new ones are rejected, except for probes", "protocol", l.protocol, "err", err)
		})
	}
	return err == nil
}

// remove stops counting a connection. remove may be called more than once.
func (l *Listener) remove(c *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isOpen := l.conns[c]; !isOpen {
		return
	}
	delete(l.conns, c)
	if c.isOverLimit {
		l.excess = slices.DeleteFunc(l.excess, func(other *limitedConn) bool { return other == c })
	} else {
		l.open--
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
