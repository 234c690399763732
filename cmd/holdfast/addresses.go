package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"time"
)

// addressFlags are what other processes use to reach a server. AllowedHosts keeps out web pages that
// reach the server through a DNS name of their own (DNS rebinding).
type addressFlags struct {
	AdvertiseHTTPAddr string   `name:"advertise-http-addr" placeholder:"HOST:PORT" computed:"the address of --http-addr" help:"HTTP address that other processes use for this server. Required if --http-addr listens on all interfaces."`
	AdvertisePeerAddr string   `placeholder:"HOST:PORT" computed:"the address of --peer-addr" help:"Peer address that other processes use for this server. Required if --peer-addr listens on all interfaces."`
	AllowedHosts      []string `placeholder:"HOST" help:"Host names that HTTP clients may use for this server, such as the name of a load balancer. IP addresses, localhost and the advertised name are always allowed. * allows every name."`

	HTTPIdleTimeout time.Duration `name:"http-idle-timeout" placeholder:"DURATION" default:"2m" limit:"above 0" help:"Time after which this server closes an idle HTTP connection. It must be longer than the idle timeout of a load balancer."`
}

// validate reports all faults of the flags.
func (f addressFlags) validate(http, peer string) error {
	return errors.Join(
		validateAddressPair("http-addr", http, "advertise-http-addr", f.AdvertiseHTTPAddr),
		validateAddressPair("peer-addr", peer, "advertise-peer-addr", f.AdvertisePeerAddr),
		checkAboveZero("http-idle-timeout", f.HTTPIdleTimeout))
}

func validateAddressPair(listenFlag, listen, advertiseFlag, advertise string) error {
	host, err := splitAddress(listen)
	if err != nil {
		return fmt.Errorf("--%s: %w", listenFlag, err)
	}
	if advertise == "" {
		if isUnspecified(host) {
			return fmt.Errorf("--%s %s listens on all interfaces, so other processes cannot connect to that address: set --%s to one that they can use", listenFlag, listen, advertiseFlag)
		}
		return nil
	}
	if host, err = splitAddress(advertise); err != nil {
		return fmt.Errorf("--%s: %w", advertiseFlag, err)
	}
	if isUnspecified(host) {
		return fmt.Errorf("--%s %s: other processes cannot connect to that address; name a host", advertiseFlag, advertise)
	}
	return nil
}

// splitAddress returns the host of HOST:PORT.
func splitAddress(address string) (host string, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("%q: want HOST:PORT", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return "", fmt.Errorf("%q: want a port from 0 to 65535", address)
	}
	return host, nil
}

// isUnspecified reports whether a host means all interfaces: "", 0.0.0.0 or ::.
func isUnspecified(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.WithZone("").Unmap().IsUnspecified()
}

// checkAboveZero returns an error if a flag's value is zero or negative. The configuration
// structs treat zero as "use the default", but an operator who sets zero means zero.
func checkAboveZero[T int | time.Duration](flag string, value T) error {
	if value <= 0 {
		return fmt.Errorf("--%s %v: want a value above 0", flag, value)
	}
	return nil
}
