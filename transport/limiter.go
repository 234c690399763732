package transport

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
)

// Limiter shares a number of slots, such as connections, among sources. A source may hold only as many slots as are
// still free. One source thus gets at most half of them, the next one half of the rest, and so on, which keeps a few
// sources from locking out the others. A Limiter is safe for concurrent use.
type Limiter struct {
	total, perSource int

	mu       sync.Mutex
	used     int
	bySource map[string]int // slots in use, by source
}

// NewLimiter returns a Limiter with total slots. No source gets more than perSource.
func NewLimiter(total, perSource int) *Limiter {
	return &Limiter{total: total, perSource: perSource, bySource: map[string]int{}}
}

// Acquire takes a slot for a source, or returns an error that describes the exhausted limit.
func (l *Limiter) Acquire(source string) error { return l.AcquireWeighted(source, 1) }

// AcquireWeighted is like Acquire, for a source that may hold weight times as many slots as are still free.
func (l *Limiter) AcquireWeighted(source string, weight int) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	held := l.bySource[source]
	free := l.total - l.used
	if held >= min(weight*free, l.perSource) {
		return fmt.Errorf("%s has %d, and %d of %d are free", source, held, free, l.total)
	}

	l.used++
	l.bySource[source]++
	return nil
}

// Held returns how many slots a source holds.
func (l *Limiter) Held(source string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bySource[source]
}

// Release returns a slot that Acquire took.
func (l *Limiter) Release(source string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.used--
	l.bySource[source]--
	if l.bySource[source] == 0 {
		delete(l.bySource, source)
	}
}

// SourceNetwork returns the source to which a connection from addr, "host:port", is attributed. All
// addresses of an IPv6 /64 network are one source, because one customer usually owns the
// whole network. An address that is not an IP address counts by its host name.
func SourceNetwork(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return host
	}

	ip = ip.Unmap().WithZone("")
	if network, err := ip.Prefix(64); ip.Is6() && err == nil {
		return network.String()
	}
	return ip.String()
}
