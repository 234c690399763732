package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/internal/rawsocket"
)

// listener implements Listener. One goroutine accepts connections, and each connection has
// its own. Close waits for all these goroutines, except for connections that a function of
// Options.Streams has taken over.
type listener struct {
	options Options
	nl      net.Listener
	ctx     context.Context // Close cancels the context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	// byAddress limits the connections from each source address, and byPeer those of each certificate identity.
	byAddress, byPeer *Limiter

	limitWarnings rate.Sometimes // limits the warnings about too many connections
	tlsWarnings   rate.Sometimes // limits the warnings about peers that disagree on using TLS

	mu         sync.Mutex // guards unverified
	unverified []net.Conn // the connections that are still in their handshake, oldest first
}

func newListener(nl net.Listener, o Options) *listener {
	l := &listener{options: o.withDefaults(), nl: nl, tlsWarnings: rate.Sometimes{First: 10, Interval: time.Minute}}
	l.limitWarnings.Interval = time.Minute

	total := min(l.options.MaxConns, OpenFileLimit()/4) // leave the other descriptors for clients and data
	l.byAddress = NewLimiter(total, total)
	// A Limiter gives one source at most half of its slots. With twice the total, only MaxConnsPerPeer applies.
	l.byPeer = NewLimiter(2*total, l.options.MaxConnsPerPeer)

	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.wg.Go(l.acceptLoop)
	return l
}

// Addr implements Listener.
func (l *listener) Addr() string { return l.nl.Addr().String() }

// Close implements Listener.
func (l *listener) Close() error {
	l.cancel()
	err := l.nl.Close()

	l.mu.Lock()
	for _, nc := range l.unverified {
		_ = nc.Close() // this stops the connection's goroutine
	}
	l.mu.Unlock()

	l.wg.Wait()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("close listener %s: %w", l.Addr(), err)
	}
	return nil
}

// acceptLoop accepts connections until the listener is closed.
func (l *listener) acceptLoop() {
	wait := newBackoff()
	for {
		raw, err := l.nl.Accept()
		if err == nil {
			wait.Reset()
			l.admit(rawsocket.Wrap(raw))
			continue
		}

		if l.ctx.Err() != nil {
			return
		}
		// Most likely the process is out of file descriptors. Waiting helps.
		l.options.Logger.Error("accepting a connection failed; retrying", "addr", l.Addr(), "err", err)
		if !waitBackoff(l.ctx, wait, nil /* skip */) {
			return
		}
	}
}

// admit starts serving a new connection, or closes it if its address has reached the limit.
func (l *listener) admit(raw net.Conn) {
	held := &slots{}
	source := SourceNetwork(raw.RemoteAddr().String())
	if err := l.acquire(held, l.byAddress, source); err != nil { // acquire logs the error
		_ = raw.Close()
		return
	}

	// addUnverified fails only if the listener is closed, and then the slot need not be released.
	if l.addUnverified(raw) {
		l.wg.Go(func() { l.serve(raw, held) })
	}
}

// acquire takes a slot of a limiter for a connection, and adds it to held.
func (l *listener) acquire(held *slots, limiter *Limiter, source string) error {
	if err := limiter.Acquire(source); err != nil {
		l.limitWarnings.Do(func() { l.options.Logger.Warn("too many peer connections; closing new ones", "err", err) })
		return err
	}
	held.releases = append(held.releases, func() { limiter.Release(source) })
	return nil
}

// addUnverified adds a connection whose handshake has not finished. At the limit, the listener closes the
// oldest such connection: an honest peer needs only milliseconds, so this keeps an attacker from blocking
// new peers. If the listener is closed, addUnverified closes the new connection and returns false.
func (l *listener) addUnverified(raw net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		_ = raw.Close()
		return false
	}

	if len(l.unverified) >= l.options.MaxUnverified {
		_ = l.unverified[0].Close() // this stops the connection's goroutine
		l.unverified = l.unverified[1:]
	}
	l.unverified = append(l.unverified, raw)
	return true
}

func (l *listener) removeUnverified(raw net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unverified = slices.DeleteFunc(l.unverified, func(nc net.Conn) bool { return nc == raw })
}

// serve serves a connection, which holds its slots until it closes.
func (l *listener) serve(raw net.Conn, held *slots) {
	c, stream, err := l.negotiate(raw, held)
	l.removeUnverified(raw)
	if err != nil {
		_ = raw.Close()
		l.options.Logger.Debug("connection closed: the handshake failed", "addr", raw.RemoteAddr().String(), "err", err)
		held.release()
		return
	}
	if stream != nil {
		go stream() // Close does not wait for a stream, whose countedConn releases the slots
		return
	}

	defer held.release()
	c.serve(l.ctx)
}

// negotiate determines which protocol a new connection uses. It returns a conn for the transport protocol. For a
// protocol in Options.Streams, it returns a function that serves the connection instead.
func (l *listener) negotiate(raw net.Conn, held *slots) (c *conn, stream func(), err error) {
	if err := raw.SetDeadline(time.Now().Add(l.options.DialTimeout)); err != nil {
		return nil, nil, err
	}
	nc, secured, first, err := l.secureServer(raw)
	if err != nil {
		return nil, nil, err
	}

	peer := peerOf(secured)
	if peer != nil {
		if err := l.acquire(held, l.byPeer, peer.Identity.String()); err != nil {
			return nil, nil, err
		}
	}

	if first != firstByte { // the peer speaks another protocol than that of this package
		stream, err = l.prepareStream(nc, raw, secured, first, held)
		return nil, stream, err
	}

	in := newFrameReader(Unread(nc, first))
	identity, err := serverHandshake(nc, in, &l.options, peer)
	if err != nil {
		return nil, nil, err
	}
	c, err = newVerifiedConn(&l.options, nc, raw, secured, in, identity)
	return c, nil, err
}

// prepareStream returns a function that serves a connection with the protocol that its first byte selects in
// Options.Streams. raw is the connection below TLS, and secured is nil without TLS.
func (l *listener) prepareStream(nc, raw net.Conn, secured *certs.Conn, first byte, held *slots) (func(), error) {
	serveStream := l.options.Streams[first]
	if serveStream == nil {
		if isHTTP(first) {
			return nil, l.rejectHTTP(nc)
		}
		return nil, fmt.Errorf("%w: no protocol starts with byte %#02x", ErrProtocol, first)
	}

	// The deadline applies only to the negotiation.
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	if secured != nil {
		watchStream(secured) // the watch ends when the stream is closed
	}

	peer := peerOf(secured)
	return func() { serveStream(&countedConn{Conn: nc, held: held}, peer) }, nil
}

// slots are the limiter slots that one connection holds.
type slots struct {
	once     sync.Once
	releases []func()
}

// release returns all slots. It may be called more than once.
func (s *slots) release() {
	s.once.Do(func() {
		for _, release := range s.releases {
			release()
		}
	})
}

// countedConn is a connection of another protocol. It holds its slots until it is closed.
type countedConn struct {
	net.Conn
	held *slots
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	c.held.release()
	return c.Conn.Close()
}
