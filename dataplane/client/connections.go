package client

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

// connections holds the client's connections to all servers. It starts a new pool whenever the client's
// certificates change, because servers reject connections with an old certificate.
type connections struct {
	transport    http.RoundTripper // the caller's transport, or nil if the client has its own
	certificates *certs.Store      // may be nil
	token        *Token            // may be nil
	tls          *tls.Config
	maxIdle      int // the limit applies to each server

	mu     sync.Mutex           // held while the pool is replaced
	latest atomic.Pointer[pool] // nil until the first request
}

// A pool holds the connections that were made with the same certificates.
type pool struct {
	http.Client
	generation any // identifies the pool's certificates
}

// do sends a request on the current pool.
func (c *connections) do(req *http.Request) (*http.Response, error) {
	used := c.current()
	resp, err := used.Do(req)

	// A request makes net/http keep idle connections again, even if their pool was closed in the meantime.
	wasReplaced := used != &c.latest.Load().Client
	if wasReplaced {
		used.CloseIdleConnections()
	}
	return resp, err
}

// current returns the HTTP client for the next request. It first replaces the pool if the certificates have changed.
func (c *connections) current() *http.Client {
	if p := c.latest.Load(); p != nil && p.generation == c.generation() {
		return &p.Client
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.latest.Load()
	generation := c.generation()
	if old != nil && old.generation == generation {
		return &old.Client // another request has replaced the pool already
	}

	fresh := &pool{generation: generation, Client: http.Client{
		Transport: c.roundTripper(),
		// Following a redirect would reveal the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	c.latest.Store(fresh)
	if old != nil {
		old.CloseIdleConnections() // the call also closes busy connections once they are idle
	}
	return &fresh.Client
}

// generation returns an opaque value that changes whenever the certificates do.
func (c *connections) generation() any {
	if c.certificates == nil {
		return nil
	}
	return c.certificates.Generation()
}

// isTraced reports whether the transport calls the hooks of httptrace, as http.Transport does.
func (c *connections) isTraced() bool {
	_, isStandard := c.transport.(*http.Transport)
	return isStandard || c.ownsTransport()
}

// ownsTransport reports whether the client creates its transports, because the caller has not supplied one.
func (c *connections) ownsTransport() bool { return c.transport == nil }

// roundTripper returns the transport for a new pool. The transport sends the token, if there is one.
func (c *connections) roundTripper() http.RoundTripper {
	next := c.transport
	if c.ownsTransport() {
		next = c.newTransport()
	}
	if c.token != nil {
		return c.token.Transport(next)
	}
	return next
}

func (c *connections) newTransport() *http.Transport {
	t := &http.Transport{
		DialContext:         dial,
		TLSClientConfig:     c.tls,
		MaxIdleConnsPerHost: c.maxIdle,
		IdleConnTimeout:     idleConnTimeout,
		DisableCompression:  true,
		TLSHandshakeTimeout: tlsHandshakeTimeout,
	}

	if c.certificates != nil {
		t.DialTLSContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, dialTimeout+tlsHandshakeTimeout)
			defer cancel()
			raw, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return c.certificates.ClientHTTP(ctx, raw, addr)
		}
	}
	return t
}

// close closes the idle connections, unless they belong to the caller's transport.
func (c *connections) close() {
	if p := c.latest.Load(); p != nil && c.ownsTransport() {
		p.CloseIdleConnections()
	}
}

// dialTCP opens connections. The tests of this package replace it.
var dialTCP = resolver.Dial

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := dialTCP(ctx, network, address)
	if err != nil {
		return nil, err
	}
	limitSendBuffer(conn)
	return conn, nil
}
