package memnet

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const loopback = "127.0.0.1"

var (
	lastPort  atomic.Int64
	httpHosts sync.Map // *Host by address; each has its own network, because synctest bubbles must not share one
)

// FreeHTTPAddr returns an address on which nothing listens.
func FreeHTTPAddr() string { return fmt.Sprintf("%s:%d", loopback, 10000+lastPort.Add(1)) }

// ListenHTTP accepts connections on an address. "" and port 0 select a free one. It returns EADDRINUSE if the
// address is already in use.
//
// Addresses look like those of the loopback interface, but only DialHTTP reaches them. No port is given out
// twice in a process, so parallel tests never collide. A port belongs to the synctest bubble that has opened it.
func ListenHTTP(addr string) (net.Listener, error) {
	if addr == "" || strings.HasSuffix(addr, ":0") {
		addr = FreeHTTPAddr()
	}
	h, _ := httpHosts.LoadOrStore(addr, New().Host(loopback))
	return h.(*Host).Listen(addr) //nolint:forcetypeassert // httpHosts contains only this type
}

// DialHTTP connects to a listener, like net.Dialer.DialContext. Its errors are *net.OpError.
func DialHTTP(ctx context.Context, network, addr string) (net.Conn, error) {
	dialError := func(cause error) error {
		return &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s: %w", addr, cause)}
	}

	h, ok := httpHosts.Load(addr)
	if !ok {
		return nil, dialError(syscall.ECONNREFUSED)
	}
	c, err := h.(*Host).Dial(ctx, addr) //nolint:forcetypeassert // httpHosts contains only this type
	if err != nil {
		return nil, dialError(err)
	}
	return c, nil
}

// NewHTTPServer starts a server at a free address. The caller closes the server.
func NewHTTPServer(handler http.Handler) *httptest.Server { return NewHTTPServerAt("", handler) }

// NewHTTPServerAt is NewHTTPServer with an address, as for ListenHTTP. Like httptest, NewHTTPServerAt panics if it
// cannot listen.
func NewHTTPServerAt(addr string, handler http.Handler) *httptest.Server {
	l, err := ListenHTTP(addr)
	if err != nil {
		panic(fmt.Sprintf("listen on %s: %v", addr, err))
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}} //nolint:gosec // only the test connects
	s.Start()
	return s
}

// NewHTTPTransport returns a transport that keeps connections open. The caller closes the idle ones.
func NewHTTPTransport() *http.Transport {
	return &http.Transport{DialContext: DialHTTP, MaxIdleConnsPerHost: 256}
}

// NewHTTPClient returns a client that keeps no connection open, so nothing is left to close. It follows no
// redirect, and times out after a minute.
func NewHTTPClient() *http.Client {
	return &http.Client{
		Transport:     &http.Transport{DialContext: DialHTTP, DisableKeepAlives: true},
		Timeout:       time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// Hang is a handler that never responds. Merely waiting for the request's context is not enough, because the
// server would then send 200, which a client that is just giving up might still read.
func Hang(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // net/http watches the connection only after the body
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}
