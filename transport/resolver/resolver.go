// Package resolver dials host names and remembers their last known addresses, so that processes that have reached
// each other once can do so again while the DNS server is down. Coordinators, data nodes and the Go client
// dial with this package. Addresses are remembered in memory only.
//
// This package is not a supported API: it may change in any release.
package resolver

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// fallbackDelay is how long a dial waits for the DNS server if the name has known addresses. It is
	// shorter than the election timeout.
	fallbackDelay = 100 * time.Millisecond
	// lookupTimeout limits a lookup. It continues after the dial, so that a slow DNS server's response is still cached.
	lookupTimeout = 10 * time.Second
	// maxNames limits the remembered names. Beyond the limit, a random name is forgotten.
	maxNames = 4096
)

// resolver dials host names. It is safe for concurrent use.
type resolver struct {
	lookUp func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu    sync.Mutex
	names map[string]*name
}

// name is what is known of a host name. resolver.mu guards the fields.
type name struct {
	addrs     []netip.Addr  // result of the last successful lookup
	err       error         // error of the last lookup
	done      chan struct{} // closed when the running lookup ends; nil if none is running
	startedAt time.Time     // when the running lookup began
}

// system is shared by the whole process: all connections to a host use the same cached addresses.
var system = &resolver{lookUp: net.DefaultResolver.LookupNetIP, names: map[string]*name{}}

// Dial connects to "host:port" like net.Dialer.DialContext. If the host's name does not resolve within
// 100 ms, Dial falls back to its last known addresses. Errors are of type *net.OpError.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return system.dial(ctx, network, address)
}

func (r *resolver) dial(ctx context.Context, network, address string) (net.Conn, error) {
	var d net.Dialer
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || isIP(host) { // there is no name to resolve; the dialer reports a malformed address
		return d.DialContext(ctx, network, address)
	}

	addrs, err := r.resolve(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}

	var firstErr error
	for i, addr := range addrs {
		if deadline, ok := ctx.Deadline(); ok { // a silent address must leave time for the others
			d.Timeout = time.Until(deadline) / time.Duration(len(addrs)-i)
		}
		conn, err := d.DialContext(ctx, network, net.JoinHostPort(addr.Unmap().String(), port))
		if err == nil {
			return conn, nil
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	return nil, firstErr
}

func isIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// resolve returns the host's current addresses, or its last known ones if the lookup is slow or fails.
func (r *resolver) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	r.mu.Lock()
	n := r.entryFor(host)
	if n.done == nil {
		r.startLookup(ctx, host, n)
	}
	done := n.done
	var fallback <-chan time.Time
	if n.addrs != nil {
		fallback = time.After(fallbackDelay - time.Since(n.startedAt))
	}
	r.mu.Unlock()

	select {
	case <-done:
	case <-fallback:
	case <-ctx.Done():
		return nil, &net.DNSError{
			Name:      host,
			Err:       "the DNS server has not responded: " + ctx.Err().Error(),
			UnwrapErr: ctx.Err(),
			IsTimeout: true,
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if n.addrs == nil {
		return nil, n.err
	}
	return n.addrs, nil
}

// entryFor returns what is known of a host. A new entry evicts a random one at the limit. The caller holds mu.
func (r *resolver) entryFor(host string) *name {
	if n := r.names[host]; n != nil {
		return n
	}

	for other := range r.names {
		if len(r.names) < maxNames {
			break
		}
		delete(r.names, other)
	}
	n := &name{}
	r.names[host] = n
	return n
}

// startLookup looks the host up in the background, and stores the result in n. The caller holds mu.
func (r *resolver) startLookup(ctx context.Context, host string, n *name) {
	n.done = make(chan struct{})
	n.startedAt = time.Now()
	go func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
		defer cancel()
		addrs, err := r.lookUp(ctx, "ip", host)

		r.mu.Lock()
		defer r.mu.Unlock()
		n.err = err
		if err == nil {
			n.addrs = addrs
		}
		close(n.done)
		n.done = nil
	}()
}
