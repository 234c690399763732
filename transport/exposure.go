package transport

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// ErrExposed means that a process without TLS would talk to other machines.
var ErrExposed = errors.New("other machines can reach it, and nothing is encrypted or authenticated: " +
	"set --certs-dir, or --insecure to accept that")

// CheckExposure returns an error if using addrs would expose an unprotected process. Without certificates, only
// loopback addresses are allowed, unless insecure is set. Empty addresses are ignored.
func CheckExposure(certificates *certs.Store, insecure bool, addrs ...string) error {
	if certificates != nil && insecure {
		return errors.New("--insecure and --certs-dir are mutually exclusive")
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
	host, _, _ := net.SplitHostPort(addr) // a malformed address has no host, and so is not a loopback address
	return IsLoopbackHost(host)
}

// IsLoopbackHost reports whether a host name or an IP address, without a port, always means this machine.
func IsLoopbackHost(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.Unmap().IsLoopback())
}

// ReachesOtherMachines reports whether n is the real TCP network. The addresses of an in-memory network are
// just names, and expose nothing.
func ReachesOtherMachines(n Network) bool {
	known, ok := n.(network)
	if !ok {
		return false
	}
	_, isTCP := known.streams.(tcp)
	return isTCP
}
