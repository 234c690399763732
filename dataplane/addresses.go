package dataplane

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
)

// ErrAdvertise means that other processes cannot connect to an address, because it names no host.
var ErrAdvertise = errors.New("cannot be advertised")

// checkAddress checks that addr is a host and a port.
func checkAddress(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("address %q: want host:port", addr)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("address %q: port %q is not a number up to 65535", addr, port)
	}
	return nil
}

// checkAdvertised checks a listen address and its advertised address. An error names the flag of the
// wrong address.
func checkAdvertised(listenFlag, listen, advertiseFlag, advertise string) error {
	if err := checkAddress(listen); err != nil {
		return fmt.Errorf("%s: %w", listenFlag, err)
	}
	if advertise == "" {
		if isUnspecified(listen) {
			return fmt.Errorf("%s: %s listens on every address, which %w; set --%s to an address that others can reach",
				listenFlag, listen, ErrAdvertise, advertiseFlag)
		}
		return nil
	}

	if err := checkAddress(advertise); err != nil {
		return fmt.Errorf("%s: %w", advertiseFlag, err)
	}
	if isUnspecified(advertise) {
		return fmt.Errorf("%s: %s %w; want an address that others can reach", advertiseFlag, advertise, ErrAdvertise)
	}
	return nil
}

// isUnspecified reports whether an address names no host: "", 0.0.0.0 or ::.
func isUnspecified(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsUnspecified()
}

// advertisedAddr returns the address that others connect to: advertise, or listen if it is empty.
// Port 0 is replaced by the port of bound, the listener's actual address.
func advertisedAddr(listen, advertise, bound string) (string, error) {
	if advertise == "" {
		advertise = listen
	}
	host, port, err := net.SplitHostPort(advertise)
	if err != nil {
		return "", fmt.Errorf("advertised address %q: %w", advertise, err)
	}

	if port == "0" {
		if _, port, err = net.SplitHostPort(bound); err != nil {
			return "", fmt.Errorf("bound address %q: %w", bound, err)
		}
	}
	return net.JoinHostPort(host, port), nil
}
