// Package memhttp has HTTP servers and clients in memory, for tests. Both work in a testing/synctest
// bubble, where a socket would stop the virtual time.
//
// Addresses look like those of the loopback interface, but only Dial reaches these addresses. No port is given out
// twice in a process, so parallel tests never meet. A port belongs to the bubble that has opened it.
package memhttp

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

	"github.com/holdfast-io/holdfast/transport/memnet"
)

const host = "127.0.0.1"

var (
	lastPort atomic.Int64
	hosts    sync.Map // hosts has a *memnet.Host for each address. Each host has its own network, because bubbles must not share one
)

// FreeAddr returns an address on which nothing listens.
func FreeAddr() string { return fmt.Sprintf("%s:%d", host, 10000+lastPort.Add(1)) }

// Listen accepts connections on an address. "" and port 0 select a free one. It returns EADDRINUSE if the
// address has a listener.
func Listen(addr string) (net.Listener, error) {
	if addr == "" || strings.HasSuffix(addr, ":0") {
		addr = FreeAddr()
	}
	h, _ := hosts.LoadOrStore(addr, memnet.New().Host(host))
	return h.(*memnet.Host).Listen(addr) //nolint:forcetypeassert // hosts has only this type
}

// Dial connects to a listener, like net.Dialer.DialContext. Its errors are *net.OpError.
func Dial(ctx context.Context, network, addr string) (c net.Conn, err error) {
	err = syscall.ECONNREFUSED
	if h, ok := hosts.Load(addr); ok {
		c, err = h.(*memnet.Host).Dial(ctx, addr) //nolint:forcetypeassert // hosts has only this type
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s: %w", addr, err)}
	}
	return c, nil
}

// NewServer starts a server at a free address. The caller closes the server.
func NewServer(handler http.Handler) *httptest.Server { return NewServerAt("", handler) }

// NewServerAt is NewServer with an address, as for Listen. Like httptest, NewServerAt panics if it cannot listen.
func NewServerAt(addr string, handler http.Handler) *httptest.Server {
	l, err := Listen(addr)
	if err != nil {
		panic(fmt.Sprintf("listen on %s: %v", addr, err))
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}} //nolint:gosec // only the test connects
	s.Start()
	return s
}

// NewTransport returns a transport that keeps connections open. The caller closes the idle ones.
func NewTransport() *http.Transport {
	return &http.Transport{DialContext: Dial, MaxIdleConnsPerHost: 256}
}

// NewClient returns a client that keeps no connection open, so nothing is left to close. It follows no
// redirect, and gives up a request after a minute.
func NewClient() *http.Client {
	return &http.Client{
		Transport: &http.Transport{DialContext: Dial, DisableKeepAlives: true}, Timeout: time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// Hang is the handler of a server that never responds. A handler that only waits for its request's context
// responds with 200 afterwards, and a client that is just giving up may still read that.
func Hang(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // net/http watches the connection only after the body
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}
