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

// Listener guards the connections of a net.Listener, below TLS.
//
// A Listener limits them as transport.Limiter does. A connection beyond the limit is a spare one, which may send one
// request, and Admit lets only a probe pass. The Listener also closes all connections after a pause of the process.
type Listener struct {
	net.Listener
	limit, maxSpare int
	slots           *transport.Limiter
	log             *slog.Logger
	pauses          pauseDetector

	// OnRefused, if set, is called for each connection beyond the limit. Set it before the first Accept.
	OnRefused func()

	mu     sync.Mutex
	conns  map[*limitedConn]struct{}
	spare  []*limitedConn // has the oldest connection first
	closed bool

	refused, wrongTLS rate.Sometimes // limit the warnings

	isSecure bool // TLS runs over the connections; Secure sets this before the first connection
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

// Open returns how many connections are open, without those beyond the limit.
func (l *Listener) Open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.conns) - len(l.spare)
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
	if l.closeAllIfPaused(); l.pauses.drainTicks > 0 || l.closed {
		return false
	}
	l.conns[c] = struct{}{}
	if c.isSpare = !l.acquire(c.from); c.isSpare {
		if l.spare = append(l.spare, c); len(l.spare) > l.maxSpare {
			_ = l.spare[0].Conn.Close() // the connection's goroutine then calls Close
			l.spare = l.spare[1:]
		}
	}
	return true
}

// acquire takes a slot for an address, or returns false.
func (l *Listener) acquire(from string) bool {
	err := l.slots.Acquire(from)
	if err != nil {
		if l.OnRefused != nil {
			l.OnRefused()
		}
		l.refused.Do(func() { l.log.Warn("too many HTTP connections; new ones get 429, except for probes", "err", err) })
	}
	return err == nil
}

// remove ends the counting of a connection. remove may be called more than once.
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
