package transport

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// ErrExposed means that a process without TLS would talk to other machines.
var ErrExposed = errors.New("other machines can reach it, and nothing is encrypted or authenticated: set --certs-dir, or --insecure to accept that")

// CheckExposure returns an error if a process may not use addresses: without certificates, the addresses
// must be loopback addresses, unless insecure is set. Empty addresses are allowed.
func CheckExposure(certificates *certs.Store, insecure bool, addrs ...string) error {
	if certificates != nil && insecure {
		return errors.New("--insecure does not go together with --certs-dir")
	}
	if certificates != nil || insecure {
		return nil
	}
	for _, addr := range addrs {
		if addr != "" && !IsLoopback(addr) {
			return fmt.Errorf("address %s: %w", addr, ErrExposed)
		}
	}
	return nil
}

// IsLoopback reports whether an address, "host:port", can be reached from this machine only.
func IsLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.Unmap().IsLoopback()
}

// ReachesOtherMachines reports whether the addresses of a network are those of machines. Networks
// in memory have names of their own.
func ReachesOtherMachines(n Network) bool {
	known, ok := n.(network)
	if !ok {
		return false
	}
	_, isTCP := known.streams.(tcp)
	return isTCP
}
