package httpguard

import (
	"container/list"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport"
)

// maxExcess is how many connections are tolerated beyond the limit. Any further one evicts the oldest of them.
const maxExcess = 128

// addressWeight lets one address hold 15 slots for each free one, because a proxy or a PHP server opens all its
// connections from one address. That leaves a sixteenth to operators and to other servers.
const addressWeight = 15

// addressShare returns how many connections one address can get.
func addressShare(maxConns int) int { return maxConns - maxConns/(addressWeight+1) }

// authenticationGrace is how long a connection without credentials normally keeps its slot.
const authenticationGrace = 2 * time.Second

// ConnLimiter enforces a connection limit that all ports of a process share. It is safe for concurrent use.
//
// A connection within the limit holds a slot, which transport.Limiter grants by the client's address. A connection
// beyond the limit may send one request, which Admit rejects unless it is a probe, such as a health check.
//
// HTTP/2 streams take slots too, but no file descriptors. The descriptors are therefore a second limit, which only
// sockets count against, and which is shared by the same rules.
type ConnLimiter struct {
	limits        ConnLimits
	maxSockets    int
	maxExcess     int
	slots         *transport.Limiter
	sockets       *transport.Limiter // the connections with a slot, by address
	callers       *transport.Limiter // the requests in progress of proxies and end users, by caller
	socketCallers *transport.Limiter // those over HTTP/1, each of which occupies a socket
	pinned        *transport.Limiter // the slots of long-lived clients, by address
	pinnedSockets *transport.Limiter // their connections, by address
	buffers       *bufferPool        // nil without a memory limit
	pacer         *pacer
	clock         func() time.Duration
	log           *slog.Logger

	// OnRejected, if set, is called for each connection beyond the limit. Set it before the first Accept.
	OnRejected func()
	// EvictsAnonymous makes connections that have not authenticated give up their slots when others need them, so that
	// strangers cannot keep clients out. See Conn.MarkAuthenticated. Set it before the first Accept.
	EvictsAnonymous bool

	// open counts the slots that connections hold. Heartbeats read it, so they must not wait for mu during a flood.
	open atomic.Int64

	mu        sync.Mutex     // also guards the fields of the Listeners
	excess    []*limitedConn // connections beyond the limit, oldest first
	anonymous list.List      // the *limitedConn values with a slot that have not authenticated, oldest first
	evicted   []*limitedConn // the connections that unlockAndCloseEvicted has yet to close
}

// Listener guards the connections of a net.Listener, below TLS. A Listener counts them in its ConnLimiter, and closes
// them all after a pause of the process.
type Listener struct {
	net.Listener
	*ConnLimiter

	// IsProxy, if set, reports whether an address belongs to a trusted proxy, which speaks for many callers.
	// The port's handlers must then call Conn.AdmitCaller. Set it before the first Accept.
	IsProxy func(addr string) bool

	protocol string // the protocol's name in the log
	pauses   pauseDetector
	conns    map[*limitedConn]struct{} // guarded by mu
	closed   bool                      // guarded by mu

	// These limit the rate of warnings.
	limitWarning, tlsWarning rate.Sometimes

	isSecure bool // TLS runs over the connections; Secure sets this before the first connection
}

// onceAMinute rate-limits identical warnings.
func onceAMinute() rate.Sometimes { return rate.Sometimes{Interval: time.Minute} }

// MaxConnsByFiles returns how many connections leave at least half of the process's file descriptors for other uses.
func MaxConnsByFiles() int { return transport.OpenFileLimit()/2 - excessByFiles() }

func excessByFiles() int { return min(maxExcess, transport.OpenFileLimit()/16) }

// NewConnLimiter returns a ConnLimiter. clock must be monotonic, and should keep running while the machine sleeps.
func NewConnLimiter(limits ConnLimits, clock func() time.Duration, log *slog.Logger) *ConnLimiter {
	return newConnLimiter(limits, min(limits.MaxConns, MaxConnsByFiles()), clock, log)
}

func newConnLimiter(limits ConnLimits, maxSockets int, clock func() time.Duration, log *slog.Logger) *ConnLimiter {
	return &ConnLimiter{
		limits:        limits,
		maxSockets:    maxSockets,
		sockets:       transport.NewLimiter(maxSockets, maxSockets),
		pinnedSockets: transport.NewLimiter(pinnedShare(maxSockets), maxSockets),
		maxExcess:     excessByFiles(),
		slots:         transport.NewLimiter(limits.MaxConns, limits.MaxConns),
		callers:       transport.NewLimiter(addressShare(limits.MaxConns), limits.MaxConns),
		socketCallers: transport.NewLimiter(addressShare(maxSockets), maxSockets),
		pinned:        transport.NewLimiter(limits.MaxPinned(), limits.MaxConns),
		buffers:       newBufferPool(limits),
		pacer:         newPacer(),
		clock:         clock,
		log:           log,
	}
}

// NewListener guards an HTTP port with a ConnLimiter of its own.
func NewListener(l net.Listener, limits ConnLimits, clock func() time.Duration, log *slog.Logger) *Listener {
	return NewConnLimiter(limits, clock, log).HTTP(l)
}

// HTTP guards an HTTP port, whose connections count towards this limit.
func (s *ConnLimiter) HTTP(l net.Listener) *Listener { return s.Share(l, "HTTP", maxPause) }

// Share guards a port whose connections count towards this limit. protocol names the port's clients in the log.
// The port's connections are closed if the process does not run for maxPause.
func (s *ConnLimiter) Share(other net.Listener, protocol string, maxPause time.Duration) *Listener {
	l := &Listener{
		Listener:     other,
		ConnLimiter:  s,
		protocol:     protocol,
		conns:        map[*limitedConn]struct{}{},
		limitWarning: onceAMinute(),
		tlsWarning:   onceAMinute(),
	}
	l.startTicks(maxPause)
	return l
}

// Limit returns the maximum number of connections, which is at most MaxConnsByFiles.
func (s *ConnLimiter) Limit() int { return s.maxSockets }

// MaxPinned returns how many slots watches and end users may hold.
func (s *ConnLimiter) MaxPinned() int { return s.limits.MaxPinned() }

// Open returns how many connections are open on all ports, excluding those beyond the limit. Under a memory limit,
// an HTTP/2 connection counts twice.
func (s *ConnLimiter) Open() int { return int(s.open.Load()) }

// unlockAndCloseEvicted releases mu, and then closes the evicted connections. They must not be closed under mu, because
// Close blocks until their readers have run.
func (s *ConnLimiter) unlockAndCloseEvicted() {
	evicted := s.evicted
	s.evicted = nil
	s.mu.Unlock()

	for _, c := range evicted {
		close(c.evicted)
		_ = c.Conn.Close() // the connection's goroutine notices, and calls limitedConn.Close
	}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}

		addr := accepted.RemoteAddr().String()
		c := &limitedConn{listener: l, from: transport.SourceNetwork(addr), evicted: make(chan struct{})}
		c.Conn = l.buffers.manage(accepted, c.isTrusted)
		c.isProxy = l.IsProxy != nil && l.IsProxy(addr)
		if l.add(c) {
			return c, nil
		}
		_ = accepted.Close()
	}
}

// add registers a new connection. It returns false if the listener is closed, or if the connection may have arrived
// while the process was paused, in which case its requests may be too old to serve.
func (l *Listener) add(c *limitedConn) bool {
	l.mu.Lock()
	defer l.unlockAndCloseEvicted()
	l.closeAllIfPaused()
	if l.pauses.isDraining() || l.closed {
		return false
	}

	l.conns[c] = struct{}{}
	c.acceptedAt = l.clock()
	l.grantSlot(c)
	if l.EvictsAnonymous && !c.isOverLimit {
		c.anonymous = l.anonymous.PushBack(c)
	}
	return true
}

// grantSlot gives a connection one more slot. If none is free, the connection loses the slots that it has and is marked
// as over the limit. The caller holds mu.
func (l *Listener) grantSlot(c *limitedConn) {
	if (c.hasSocket || l.acquireSocket(c)) && l.acquire(l.slots, c) {
		c.slots++
		l.open.Add(1)
		return
	}

	l.releaseSlots(c)
	c.isOverLimit = true
	l.excess = append(l.excess, c)
	if len(l.excess) > l.maxExcess {
		l.evicted = append(l.evicted, l.excess[0])
		l.excess = l.excess[1:]
	}
}

// addSlot makes an HTTP/2 connection count twice, because of its memory. Call it before the connection's first request.
func (l *Listener) addSlot(c *limitedConn) {
	l.mu.Lock()
	defer l.unlockAndCloseEvicted()
	if c.slots > 0 { // otherwise the connection is over the limit, evicted or closed
		l.grantSlot(c)
	}
}

// beginStream counts a request on an HTTP/2 connection, or returns false. All but one of them take a further slot.
func (l *Listener) beginStream(c *limitedConn) bool {
	l.mu.Lock()
	defer l.unlockAndCloseEvicted()
	if c.streams > 0 && !l.acquire(l.slots, c) {
		return false
	}
	c.streams++
	return true
}

// endStream undoes beginStream.
func (l *Listener) endStream(c *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.streams--
	if c.streams > 0 {
		l.slots.Release(c.from)
	}
}

// acquireSocket counts a new connection against the limit of sockets, or returns false. The caller holds mu.
func (l *Listener) acquireSocket(c *limitedConn) bool {
	c.hasSocket = l.acquire(l.sockets, c)
	return c.hasSocket
}

// acquire takes a slot or a socket for a connection's address, evicting anonymous connections if necessary. If that
// fails, it records the rejection and returns false. The caller holds mu.
func (l *Listener) acquire(limiter *transport.Limiter, c *limitedConn) bool {
	err := limiter.AcquireWeighted(c.from, addressWeight)
	for err != nil && l.evictAnonymous(c) {
		err = limiter.AcquireWeighted(c.from, addressWeight)
	}

	if err == nil {
		return true
	}

	if l.OnRejected != nil {
		l.OnRejected()
	}
	l.limitWarning.Do(func() {
		l.log.Warn("too many connections; new ones are rejected, except for probes",
			"protocol", l.protocol, "err", err)
	})
	return false
}

// remove stops counting a connection. It may be called more than once.
func (l *Listener) remove(c *limitedConn) {
	l.mu.Lock()
	defer l.unlockAndCloseEvicted()
	if _, isOpen := l.conns[c]; !isOpen {
		return
	}

	delete(l.conns, c)
	if c.isOverLimit {
		l.excess = slices.DeleteFunc(l.excess, func(other *limitedConn) bool { return other == c })
	}
	l.releaseSlots(c)
}

// evictAnonymous evicts the oldest connection that has not authenticated, in favour of another, and reports whether it
// did. It grants authenticationGrace only to an address that holds about as few slots as the other's, because three
// addresses could otherwise fill the server by reconnecting. The caller holds mu.
func (s *ConnLimiter) evictAnonymous(other *limitedConn) bool {
	oldest := s.anonymous.Front()
	if oldest == nil {
		return false
	}
	c := oldest.Value.(*limitedConn)
	isModest := s.slots.Held(c.from) <= s.slots.Held(other.from)+s.Limit()/16
	hasGrace := isModest && s.clock()-c.acceptedAt < authenticationGrace
	if c == other || hasGrace {
		return false
	}

	s.releaseSlots(c)
	s.evicted = append(s.evicted, c)
	return true
}

// releaseSlots returns the slots and the socket of a connection, if it has any. The caller holds mu.
func (s *ConnLimiter) releaseSlots(c *limitedConn) {
	s.removeAnonymous(c)
	if c.hasSocket {
		c.hasSocket = false
		s.sockets.Release(c.from)
	}
	for ; c.slots > 0; c.slots-- {
		s.open.Add(-1)
		s.slots.Release(c.from)
	}
	s.recountPins(c)
}

// removeAnonymous exempts a connection from eviction. The caller holds mu.
func (s *ConnLimiter) removeAnonymous(c *limitedConn) {
	if c.anonymous != nil {
		s.anonymous.Remove(c.anonymous)
		c.anonymous = nil
	}
}

// Close implements net.Listener. Open connections remain open, but a later pause still closes them.
func (l *Listener) Close() error {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	return l.Listener.Close()
}
