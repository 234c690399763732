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

// maxSpare limits the connections beyond the limit. At maxSpare, the oldest one is closed.
const maxSpare = 128

// Slots is the limit of connections that the ports of a process share. It is safe for concurrent use.
//
// Slots limits connections as transport.Limiter does. A connection beyond the limit is a spare one, which may send one
// request, and Admit lets only a probe pass.
type Slots struct {
	limit, maxSpare int
	slots           *transport.Limiter
	clock           func() time.Duration
	log             *slog.Logger

	// OnRejected, if set, is called for each connection beyond the limit. Set it before the first Accept.
	OnRejected func()

	mu    sync.Mutex     // also guards the fields of the Listeners
	open  int            // the connections that have a slot
	spare []*limitedConn // connections beyond the limit, oldest first
}

// Listener guards the connections of a net.Listener, below TLS. A Listener counts them in its Slots, and closes
// them all after a pause of the process.
type Listener struct {
	net.Listener
	*Slots
	protocol string // the protocol's name in the log
	pauses   pauseDetector
	conns    map[*limitedConn]struct{} // mu guards the field
	closed   bool                      // mu guards the field

	rejected, wrongTLS rate.Sometimes // limit the warnings

	isSecure bool // TLS runs over the connections; Secure sets this before the first connection
}

// onceAMinute rate-limits identical warnings.
func onceAMinute() rate.Sometimes { return rate.Sometimes{Interval: time.Minute} }

// NewSlots returns a limit of connections. At least half of the files that the process may open are
// left for other uses, even if limit is higher. clock is monotonic, and should run while the machine sleeps.
func NewSlots(limit int, clock func() time.Duration, log *slog.Logger) *Slots {
	files := transport.OpenFileLimit()
	spare := min(maxSpare, files/16)
	limit = min(limit, files/2-spare)
	return &Slots{limit: limit, maxSpare: spare, slots: transport.NewLimiter(limit, limit), clock: clock, log: log}
}

// NewListener guards an HTTP port with Slots of its own.
func NewListener(l net.Listener, limit int, clock func() time.Duration, log *slog.Logger) *Listener {
	return NewSlots(limit, clock, log).HTTP(l)
}

// HTTP guards an HTTP port, whose connections take these slots.
func (s *Slots) HTTP(l net.Listener) *Listener { return s.Share(l, "HTTP", maxPause) }

// Share guards a port whose connections take these slots. protocol names the port's clients in the log. The port
// loses its connections if the process does not run for maxPause.
func (s *Slots) Share(other net.Listener, protocol string, maxPause time.Duration) *Listener {
	l := &Listener{Listener: other, Slots: s, protocol: protocol, conns: map[*limitedConn]struct{}{}, rejected: onceAMinute(), wrongTLS: onceAMinute()}
	l.startTicks(maxPause)
	return l
}

// Limit returns how many connections there may be.
func (s *Slots) Limit() int { return s.limit }

// Open returns how many connections are open at all ports, without those beyond the limit.
func (s *Slots) Open() int {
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
	if c.isSpare = !l.acquire(c.from); c.isSpare {
		if l.spare = append(l.spare, c); len(l.spare) > l.maxSpare {
			_ = l.spare[0].Conn.Close() // the connection's goroutine then calls Close
			l.spare = l.spare[1:]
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
	if c.isSpare {
		l.spare = slices.DeleteFunc(l.spare, func(other *limitedConn) bool { return other == c })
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
