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
	// lookupTimeout limits a lookup. A lookup outlives its dial, so that a slow DNS server's response is still cached.
	lookupTimeout = 10 * time.Second
	// maxNames limits the remembered names. Beyond the limit, a random name is forgotten.
	maxNames = 4096
)

// resolver dials host names. It is safe for concurrent use.
type resolver struct {
	lookUp func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu    sync.Mutex
	names map[string]*hostEntry
}

// hostEntry is what is known of a host name. resolver.mu guards the fields.
type hostEntry struct {
	addrs     []netip.Addr  // result of the last successful lookup
	err       error         // error of the last lookup
	done      chan struct{} // closed when the running lookup ends; nil if none is running
	startedAt time.Time     // when the running lookup began
}

// isLookingUp reports whether a lookup is running. Concurrent dials share that lookup.
func (e *hostEntry) isLookingUp() bool { return e.done != nil }

// hasAddrs reports whether any lookup has succeeded so far.
func (e *hostEntry) hasAddrs() bool { return e.addrs != nil }

// system is shared by the whole process: all connections to a host use the same cached addresses.
var system = &resolver{lookUp: net.DefaultResolver.LookupNetIP, names: map[string]*hostEntry{}}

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
		if deadline, ok := ctx.Deadline(); ok { // an address that does not respond must leave time for the others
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
	entry := r.entryFor(host)
	if !entry.isLookingUp() {
		r.startLookup(ctx, host, entry)
	}
	done := entry.done
	var fallback <-chan time.Time // never fires if there are no addresses to fall back to
	if entry.hasAddrs() {
		fallback = time.After(fallbackDelay - time.Since(entry.startedAt))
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
	if !entry.hasAddrs() {
		return nil, entry.err
	}
	return entry.addrs, nil
}

// entryFor returns the entry of a host, which it creates if necessary. If there are maxNames entries already, it first
// evicts a random one. The caller holds mu.
func (r *resolver) entryFor(host string) *hostEntry {
	if entry := r.names[host]; entry != nil {
		return entry
	}

	for other := range r.names {
		if len(r.names) < maxNames {
			break
		}
		delete(r.names, other)
	}
	entry := &hostEntry{}
	r.names[host] = entry
	return entry
}

// startLookup looks the host up in the background, and stores the result in entry. The caller holds mu.
func (r *resolver) startLookup(ctx context.Context, host string, entry *hostEntry) {
	entry.done = make(chan struct{})
	entry.startedAt = time.Now()
	go func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
		defer cancel()
		addrs, err := r.lookUp(ctx, "ip", host)

		r.mu.Lock()
		defer r.mu.Unlock()
		entry.err = err
		if err == nil {
			entry.addrs = addrs
		}
		close(entry.done)
		entry.done = nil
	}()
}
