package httpguard

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// SecureOptions configure Secure.
type SecureOptions struct {
	Certificates *certs.Store  // nil disables TLS
	Timeout      time.Duration // limits the wait for a TLS handshake to begin, and then the handshake
	Header       string        // an extra header field in the response to a client that does not use TLS
	// PlainReply is sent to a client that does not use TLS. Set it if and only if the port's protocol is not HTTP.
	PlainReply []byte
	Logger     *slog.Logger
}

// isHTTP reports whether the port's protocol is HTTP.
func (o *SecureOptions) isHTTP() bool { return o.PlainReply == nil }

// Secure wraps l in TLS, or returns it unchanged if there are no certificates. Accept returns only connections whose
// handshake has finished. Client certificates are optional, and an HTTP port also offers HTTP/2.
// Secure marks l as a TLS port, and takes it over: the caller must accept only from the result.
func Secure(l *Listener, o SecureOptions) net.Listener {
	if o.Certificates == nil {
		return l
	}

	l.isSecure = true
	s := &secureListener{Listener: l, options: o, accepted: make(chan acceptResult), plainWarning: onceAMinute()}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.goroutines.Go(s.acceptLoop)
	return s
}

// secureListener runs each TLS handshake on a goroutine of its own, so that a slow client does not
// delay the others.
type secureListener struct {
	*Listener
	options      SecureOptions
	accepted     chan acceptResult
	plainWarning rate.Sometimes  // limits the warnings about clients without TLS
	ctx          context.Context // cancelled by Close
	cancel       context.CancelFunc
	goroutines   sync.WaitGroup
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// acceptLoop starts a handshake for each new connection, and passes the listener's errors on to Accept.
func (s *secureListener) acceptLoop() {
	for {
		raw, err := s.Listener.Accept()
		if err == nil {
			s.goroutines.Go(func() { s.secureAndDeliver(raw) })
			continue
		}
		if !s.deliver(acceptResult{err: err}) {
			return
		}
	}
}

// deliver hands a result to Accept. It returns false if the listener was closed first.
func (s *secureListener) deliver(r acceptResult) bool {
	select {
	case s.accepted <- r:
		return true
	case <-s.ctx.Done():
		return false
	}
}

// secureAndDeliver runs the handshake of a connection, and then hands the connection to Accept.
func (s *secureListener) secureAndDeliver(raw net.Conn) {
	c := &clientConn{Conn: raw, raw: raw}
	if err := s.handshake(c); err != nil {
		s.options.Logger.Debug("connection closed: the TLS handshake failed",
			"protocol", s.protocol, "addr", raw.RemoteAddr().String(), "err", err)
		_ = c.Close()
		return
	}

	secured := securedConn{Conn: c.secured, client: c}
	if c.secured.Peer() != nil { // the client has presented a certificate of this cluster
		ConnOf(secured).MarkAuthenticated()
	}
	if !s.deliver(acceptResult{conn: secured}) {
		_ = c.Close()
	}
}

// handshake runs the TLS handshake within the timeout, sets c.secured, and starts to watch the certificates.
func (s *secureListener) handshake(c *clientConn) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	timeout := time.AfterFunc(s.options.Timeout, cancel)
	defer timeout.Stop()
	stop := context.AfterFunc(ctx, func() { _ = c.raw.Close() })
	defer stop()

	// Peek at the first byte, so that a client without TLS gets an explanation that it can read.
	var first [1]byte
	if _, err := io.ReadFull(c.raw, first[:]); err != nil {
		return err
	}
	if first[0] != certs.FirstByte {
		return s.rejectPlain(c.raw)
	}
	c.Conn = transport.Unread(c.raw, first[0])

	// A congested server may have made the connection wait for its first turn, which is not the client's fault.
	if isInTime := timeout.Reset(s.options.Timeout); !isInTime {
		return context.DeadlineExceeded
	}

	var err error
	if s.options.isHTTP() {
		c.secured, err = s.options.Certificates.ServerHTTP(ctx, c)
	} else {
		c.secured, err = s.options.Certificates.ServerForClient(ctx, c)
	}
	if err != nil {
		return err
	}

	c.stopWatch = c.secured.Watch(c.markOutdated, func(error) { _ = c.Conn.Close() })
	return nil
}

var needsTLS = ErrorResponse{http.StatusBadRequest, "tls-required",
	"this server has certificates and accepts only TLS: use https://, and --certs-dir with holdfast commands. " +
		"Nothing was applied"}

// rejectPlain responds to a client that does not use TLS.
func (s *secureListener) rejectPlain(raw net.Conn) error {
	s.plainWarning.Do(func() {
		s.options.Logger.Warn(
			"a client does not use TLS: it needs https:// or rediss://, and --certs-dir with holdfast commands",
			slog.String("protocol", s.protocol), slog.String("addr", raw.RemoteAddr().String()))
	})

	reply := s.options.PlainReply
	if s.options.isHTTP() {
		reply = needsTLS.Response(s.options.Header)
	}
	_, _ = raw.Write(reply) // the connection is closed whether or not the reply arrives
	transport.DrainConn(raw)
	return errors.New("the client does not use TLS")
}

// Accept implements net.Listener.
func (s *secureListener) Accept() (net.Conn, error) {
	select {
	case r := <-s.accepted:
		return r.conn, r.err
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It aborts the handshakes in progress.
func (s *secureListener) Close() error {
	s.cancel()
	err := s.Listener.Close()
	s.goroutines.Wait()
	return err
}

// securedConn is a client's connection above TLS: it reads and writes plaintext.
type securedConn struct {
	*certs.Conn
	client *clientConn
}

// clientConn is a client's connection below TLS: it carries the encrypted bytes.
type clientConn struct {
	net.Conn
	raw       net.Conn    // the connection that the Listener accepted
	secured   *certs.Conn // the TLS connection on top of this one
	stopWatch func()      // stops secured.Watch; nil before the end of the handshake
	outdated  atomic.Bool // the client should reconnect, because a certificate was replaced or expires soon

	onOutdated atomic.Pointer[func()] // see Conn.OnOutdated
}

func (c *clientConn) markOutdated() {
	c.outdated.Store(true)
	if f := c.onOutdated.Load(); f != nil {
		(*f)()
	}
}

// Close implements net.Conn.
func (c *clientConn) Close() error {
	if c.stopWatch != nil {
		c.stopWatch()
	}
	return c.Conn.Close()
}

// Client returns the sender of a request, as identified by the connection's certificate. It returns nil
// unless the client presented a certificate of this cluster.
func Client(r *http.Request) *certs.Peer {
	return RequestConn(r.Context()).Certificate()
}
