package httpguard

import (
	"context"
	"crypto/tls"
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
	Certificates *certs.Store  // nil: no TLS
	Timeout      time.Duration // of a TLS handshake
	Header       string        // a header field for the answer to a client that does not use TLS
	Logger       *slog.Logger
}

// Secure returns l with TLS. Accept then returns a *tls.Conn whose handshake has finished. It
// supports HTTP/2. A client may have a certificate. Without certificates, Secure returns l.
func Secure(l *Listener, o SecureOptions) net.Listener {
	if o.Certificates == nil {
		return l
	}
	l.isSecure = true
	s := &secureListener{Listener: l, SecureOptions: o, accepted: make(chan acceptResult), plain: onceAMinute()}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.goroutines.Go(s.accept)
	return s
}

// secureListener runs each TLS handshake on a goroutine of its own, so that a slow client does not
// delay the others.
type secureListener struct {
	net.Listener
	SecureOptions
	accepted   chan acceptResult
	plain      rate.Sometimes  // warnings about clients without TLS
	ctx        context.Context // ends with Close
	cancel     context.CancelFunc
	goroutines sync.WaitGroup
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// accept passes on connections, and errors of the listener.
func (s *secureListener) accept() {
	for {
		raw, err := s.Listener.Accept()
		if err == nil {
			s.goroutines.Go(func() { s.serve(raw) })
			continue
		}
		if !s.deliver(acceptResult{err: err}) {
			return
		}
	}
}

// deliver returns false if the listener was closed first.
func (s *secureListener) deliver(r acceptResult) bool {
	select {
	case s.accepted <- r:
		return true
	case <-s.ctx.Done():
		return false
	}
}

// serve runs the handshake of a connection.
func (s *secureListener) serve(raw net.Conn) {
	c := &clientConn{Conn: raw}
	if err := s.handshake(c); err != nil {
		s.Logger.Debug("HTTP connection closed: the TLS handshake failed", "addr", raw.RemoteAddr().String(), "err", err)
		_ = c.Close()
		return
	}
	if !s.deliver(acceptResult{conn: c.secured.Conn}) {
		_ = c.Close()
	}
}

func (s *secureListener) handshake(c *clientConn) error {
	ctx, cancel := context.WithTimeout(s.ctx, s.Timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = c.Conn.Close() })
	defer stop()
	if _, err := io.ReadFull(c.Conn, c.first[:]); err != nil {
		return err
	}
	if c.isUnread = true; c.first[0] != certs.FirstByte {
		return s.refusePlain(c.Conn)
	}
	var err error
	if c.secured, err = s.Certificates.ServerHTTP(ctx, c); err != nil {
		return err
	}
	c.stop = c.secured.Watch(func() { c.outdated.Store(true) }, func(error) { _ = c.Conn.Close() })
	return nil
}

var needsTLS = Refusal{http.StatusBadRequest, "tls-required",
	"this server has certificates and accepts only TLS: use https://, and --certs-dir with holdfast commands. Nothing was applied"}

// refusePlain answers a client that does not use TLS.
func (s *secureListener) refusePlain(raw net.Conn) error {
	s.plain.Do(func() {
		s.Logger.Warn("an HTTP client does not use TLS: it needs https://, and --certs-dir with holdfast commands", slog.String("addr", raw.RemoteAddr().String()))
	})
	_, _ = raw.Write(needsTLS.Response(s.Header))
	transport.ReadRest(raw)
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

// Close implements net.Listener. It ends handshakes in progress.
func (s *secureListener) Close() error {
	s.cancel()
	err := s.Listener.Close()
	s.goroutines.Wait()
	return err
}

// clientConn is a client's connection below TLS.
type clientConn struct {
	net.Conn
	first    [1]byte // was read before the handshake
	isUnread bool
	secured  *certs.Conn
	stop     func()      // ends secured.Watch; nil before the end of the handshake
	outdated atomic.Bool // the client should open another connection, because of a certificate
}

// Read implements net.Conn.
func (c *clientConn) Read(b []byte) (int, error) {
	if c.isUnread && len(b) > 0 {
		c.isUnread = false
		return copy(b, c.first[:]), nil
	}
	return c.Conn.Read(b)
}

// Close implements net.Conn.
func (c *clientConn) Close() error {
	if c.stop != nil {
		c.stop()
	}
	return c.Conn.Close()
}

type (
	connKey    struct{} // of a *clientConn
	limitedKey struct{} // of a *limitedConn
)

// ConnContext adds a connection of Secure to the context of its requests. All functions of this package that
// judge a request by its connection need it. Use it as http.Server.ConnContext.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if secured, ok := c.(*tls.Conn); ok {
		if client, ok := secured.NetConn().(*clientConn); ok {
			ctx, c = context.WithValue(ctx, connKey{}, client), client.Conn
		}
	}
	if limited, ok := c.(*limitedConn); ok {
		return context.WithValue(ctx, limitedKey{}, limited)
	}
	return ctx
}

// connOf returns the connection of a request's context, or nil if no Listener has accepted it.
func connOf(ctx context.Context) *limitedConn {
	c, _ := ctx.Value(limitedKey{}).(*limitedConn)
	return c
}

// Client returns who a request comes from, as the certificate of the connection proves it. It returns
// nil without a certificate of this cluster.
func Client(r *http.Request) *certs.Peer {
	if c, ok := r.Context().Value(connKey{}).(*clientConn); ok && r.TLS != nil {
		return c.secured.Peer()
	}
	return nil
}

// CheckCertificate returns a Refusal if the client's certificate has ended or was revoked since the
// connection began, or if its authority is not trusted any more. The connection is then closed after
// the response. It is also closed if the server has a new certificate.
func CheckCertificate(w http.ResponseWriter, r *http.Request) *Refusal {
	if r.TLS == nil {
		return nil
	}
	c, ok := r.Context().Value(connKey{}).(*clientConn)
	if ok && c.outdated.Load() {
		w.Header().Set("Connection", "close")
	}
	if len(r.TLS.PeerCertificates) == 0 {
		return nil
	}
	err := errors.New("the certificate cannot be checked")
	if ok {
		err = c.secured.Err()
	}
	if err == nil {
		return nil
	}
	w.Header().Set("Connection", "close")
	return &Refusal{http.StatusUnauthorized, "certificate-refused", "your certificate is not valid any more: " + err.Error() + ". Nothing was applied"}
}
