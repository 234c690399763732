// Package memnet is an in-memory network of named hosts, into which tests inject faults. A fault applies to one
// direction between two hosts. As with TCP, data that is sent while a route is cut arrives once the route is healed,
// unless one side has closed the connection. All timers come from package time, so the network works in a
// testing/synctest bubble.
//
// The package also provides in-memory HTTP servers and clients, which need no Network; see ListenHTTP.
//
// This package is not a supported API: it may change in any release.
package memnet

import (
	"context"
	"net"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// Network is a network of named hosts. Its methods are safe for concurrent use.
type Network struct {
	mu        sync.Mutex
	changed   sync.Cond            // a fault or listener changed, or the context of a Dial is done
	lastPort  int                  // the port that was last assigned automatically
	listeners map[string]*listener // by address
	faults    map[route]fault
	paused    map[string]struct{} // the paused hosts
	flows     map[*flow]struct{}  // the flows of all open connections
}

// route is one direction between two hosts.
type route struct{ from, to string }

// fault describes the faults that are injected on a route.
type fault struct {
	cut   bool
	delay time.Duration
	rate  int // bytes per second; 0 means no limit
}

// New returns an empty network without faults.
func New() *Network {
	n := &Network{
		listeners: map[string]*listener{},
		faults:    map[route]fault{},
		paused:    map[string]struct{}{},
		flows:     map[*flow]struct{}{},
	}
	n.changed.L = &n.mu
	return n
}

// Host is the network as seen by one host. It implements transport.Streams.
type Host struct {
	network *Network
	name    string
}

// Host returns the network as the named host sees it. Faults that name the host apply to
// its connections.
func (n *Network) Host(name string) *Host { return &Host{network: n, name: name} }

// Listen accepts connections on addr, "name:port". The name defaults to the host's, and
// port 0 selects a free port. Listen returns EADDRINUSE if the address has a listener.
func (h *Host) Listen(addr string) (net.Listener, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()

	name, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if name == "" {
		name = h.name
	}
	if port == "0" {
		n.lastPort++
		port = strconv.Itoa(n.lastPort)
	}

	addr = net.JoinHostPort(name, port)
	if n.listeners[addr] != nil {
		return nil, syscall.EADDRINUSE
	}

	l := &listener{network: n, host: h.name, addr: hostAddr(addr)}
	l.ready.L = &n.mu
	n.listeners[addr] = l
	n.changed.Broadcast()
	return l, nil
}

// Dial connects to addr. It waits while the route is cut, until ctx is done. It returns
// ECONNREFUSED if the address has no listener.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n := h.network

	// A sync.Cond cannot wait for a context, so wake the loop below when ctx is done.
	stop := context.AfterFunc(ctx, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.changed.Broadcast()
	})
	defer stop()

	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		if err := context.Cause(ctx); err != nil {
			return nil, err
		}
		l := n.listeners[addr]
		if l == nil {
			return nil, syscall.ECONNREFUSED
		}
		if n.isBlocked(route{h.name, l.host}) || n.isBlocked(route{l.host, h.name}) {
			n.changed.Wait()
			continue
		}

		client, server := n.connect(h.name, l.host, l.addr)
		l.queue = append(l.queue, server)
		l.ready.Signal()
		return client, nil
	}
}

// listener is a net.Listener; network.mu guards it.
type listener struct {
	network *Network
	host    string
	addr    hostAddr
	ready   sync.Cond  // a connection was queued, or the listener was closed
	queue   []net.Conn // the connections that Accept has not returned yet
	closed  bool
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()

	for len(l.queue) == 0 && !l.closed {
		l.ready.Wait()
	}
	if l.closed {
		return nil, net.ErrClosed
	}

	c := l.queue[0]
	l.queue = l.queue[1:]
	return c, nil
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.network.mu.Lock()
	if l.closed {
		l.network.mu.Unlock()
		return net.ErrClosed
	}

	l.closed = true
	delete(l.network.listeners, string(l.addr))
	l.ready.Broadcast()
	l.network.changed.Broadcast()
	queue := l.queue
	l.queue = nil
	l.network.mu.Unlock()

	// Closing a connection takes network.mu, so it must happen after the unlock.
	for _, c := range queue {
		_ = c.Close() // Close fails only if the connection is closed already
	}
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }

// hostAddr is an address of a Network.
type hostAddr string

// Network implements net.Addr.
func (hostAddr) Network() string { return "memory" }

// String implements net.Addr.
func (a hostAddr) String() string { return string(a) }
