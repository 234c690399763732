package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/internal/rawsocket"
)

// dialFunc opens a connection, without TLS and handshake.
type dialFunc func(ctx context.Context, addr string) (net.Conn, error)

// link implements Link. One goroutine opens a connection, waits until the connection closes, and
// opens the next. With certificates, the goroutine may open the next connection before the last one closes.
type link struct {
	options  Options
	addr     string
	dial     dialFunc
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	retryNow chan struct{}         // a signal ends the current backoff
	current  atomic.Pointer[conn]  // nil while there is no connection
	err      atomic.Pointer[error] // why there is no connection
}

func newLink(addr string, o Options, dial dialFunc) *link {
	l := &link{options: o.withDefaults(), addr: addr, dial: dial, retryNow: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	l.wg.Go(func() { l.run(ctx) })
	return l
}

// run reconnects until ctx is done. The backoff is reset only after a connection that outlasted its longest
// interval, so that a peer that accepts connections and then fails is not flooded.
func (l *link) run(ctx context.Context) {
	wait := newBackoff()
	for ctx.Err() == nil {
		connectedFor := l.connectAndServe(ctx)
		if connectedFor > wait.MaxInterval {
			wait.Reset()
		}

		if !waitBackoff(ctx, wait, l.retryNow) {
			return
		}
	}
}

// connectAndServe opens a connection, and serves it and its replacements until one closes. It returns for how long the
// link was connected, which is zero after a failed attempt.
func (l *link) connectAndServe(ctx context.Context) time.Duration {
	first, err := l.connect(ctx)
	if err != nil {
		if ctx.Err() == nil { // an attempt that Close has interrupted is not a failure
			l.reportDialError(fmt.Errorf("connect to %s: %w", l.addr, err))
		}
		return 0
	}

	for c := first; c != nil; {
		c = l.serveUntilReplaced(ctx, c)
	}
	return time.Since(first.startedAt)
}

// reportDialError makes the error of a failed attempt available to Err and to Options.OnDialError.
func (l *link) reportDialError(err error) {
	l.err.Store(&err)
	if l.options.OnDialError != nil {
		l.options.OnDialError(err)
	}
}

// serveUntilReplaced serves a connection on another goroutine, and returns nil when it closes. If a certificate
// requires the connection to be replaced first, it returns the replacement instead. The old connection then
// closes by itself once its requests are answered.
func (l *link) serveUntilReplaced(ctx context.Context, c *conn) *conn {
	c.onClose = func(err error) {
		l.err.Store(&err)
		l.current.CompareAndSwap(c, nil) // another connection may have replaced this one
	}
	renew := make(chan struct{}, 1)
	closed := make(chan struct{})
	if c.secured != nil {
		c.onRenew = func() { signal(renew) }
	}

	previous := l.current.Swap(c)
	l.wg.Go(func() {
		defer close(closed)
		c.serve(ctx)
	})
	if previous != nil {
		previous.retire()
	}
	return l.awaitRenewal(ctx, renew, closed)
}

// awaitRenewal returns a new connection once renew asks for one, or nil if the current one closes first. A failed
// renewal needs no timer, because the request for it is repeated every few seconds.
func (l *link) awaitRenewal(ctx context.Context, renew, closed <-chan struct{}) *conn {
	for {
		select {
		case <-closed:
			return nil
		case <-renew:
		}

		next, err := l.connect(ctx)
		if err == nil {
			return next
		}
		l.options.Logger.Warn("connection not renewed yet; the old one stays in use", "addr", l.addr, "err", err)
	}
}

// RetryNow implements Link.
func (l *link) RetryNow() {
	if !l.Connected() {
		signal(l.retryNow)
	}
}

// signal wakes the receiver of a channel with one slot, unless a signal waits there already.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// connect opens one connection, including TLS and the handshake.
func (l *link) connect(ctx context.Context) (*conn, error) {
	ctx, cancel := context.WithTimeout(ctx, l.options.DialTimeout)
	defer cancel()

	raw, err := l.dial(ctx, l.addr)
	if err != nil {
		return nil, err
	}

	// Closing the connection ends the handshake if ctx is done first.
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c, err := l.handshake(ctx, rawsocket.Wrap(raw))
	wasInterrupted := !stop()
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	if wasInterrupted {
		_ = raw.Close()
		return nil, ctx.Err()
	}
	return c, nil
}

// handshake runs the handshakes of TLS and of the transport protocol on a dialed connection.
func (l *link) handshake(ctx context.Context, raw net.Conn) (*conn, error) {
	nc, secured, err := secureClient(ctx, raw, l.options.Certificates)
	if err != nil {
		return nil, err
	}

	in := newFrameReader(nc)
	identity, err := clientHandshake(nc, in, &l.options, peerOf(secured))
	if err != nil {
		// If ctx has closed the connection, the error of the read or write hides the cause.
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			err = fmt.Errorf("no reply to the handshake: the process hangs, or the address is not a peer port: %w",
				ctx.Err())
		case ctx.Err() != nil:
			err = fmt.Errorf("handshake: %w", context.Cause(ctx))
		}
		return nil, certs.Explain(err)
	}
	return newVerifiedConn(&l.options, nc, raw, secured, in, identity)
}

// Send implements Conn.
func (l *link) Send(body []byte) error { return l.SendPriority(PriorityNormal, body) }

// SendPriority implements Conn.
func (l *link) SendPriority(priority Priority, body []byte, shared ...Shared) error {
	if c := l.current.Load(); c != nil {
		return c.SendPriority(priority, body, shared...)
	}
	return ErrDown
}

// Call implements Conn.
func (l *link) Call(body []byte, timeout time.Duration, done func(reply []byte, err error)) {
	l.CallShared(body, nil, timeout, done)
}

// CallShared implements Conn.
func (l *link) CallShared(body []byte, shared []Shared, timeout time.Duration, done func(reply []byte, err error)) {
	if c := l.current.Load(); c != nil {
		c.CallShared(body, shared, timeout, done)
		return
	}
	done(nil, ErrDown)
}

// Identity implements Conn.
func (l *link) Identity() any {
	if c := l.current.Load(); c != nil {
		return c.Identity()
	}
	return nil
}

// RemoteAddr implements Conn.
func (l *link) RemoteAddr() string { return l.addr }

// Connected implements Link.
func (l *link) Connected() bool { return l.current.Load() != nil }

// Err implements Link.
func (l *link) Err() error {
	if err := l.err.Load(); err != nil && !l.Connected() {
		return *err
	}
	return nil
}

// Close implements Conn.
func (l *link) Close() error {
	l.cancel()
	l.wg.Wait()
	return nil
}
