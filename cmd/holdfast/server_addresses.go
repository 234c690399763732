package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// addressFlags describe how other processes reach a server. AllowedHosts prevents DNS rebinding, in which a web page
// reaches the server through a DNS name that the attacker controls.
type addressFlags struct {
	AdvertiseHTTPAddr string   `name:"advertise-http-addr" placeholder:"HOST:PORT" computed:"the address of --http-addr" help:"HTTP address that other processes use for this server. Required if --http-addr listens on all interfaces."`
	AdvertisePeerAddr string   `placeholder:"HOST:PORT" computed:"the address of --peer-addr" help:"Peer address that other processes use for this server. Required if --peer-addr listens on all interfaces."`
	Machine           string   `placeholder:"NAME" computed:"the host of the advertised peer address; none for a loopback address" limit:"at most 255 bytes, no invisible characters" help:"Computer that this server runs on. Set it in containers and virtual machines. Replicas of a partition are kept on different machines, and holdfast status warns if one machine has too many replicas or coordinators."`
	AllowedHosts      []string `placeholder:"HOST" help:"Host names that HTTP clients may use for this server, such as the name of a load balancer. IP addresses, localhost and the advertised name are always allowed. * alone allows every name; other patterns are not supported."`

	HTTPIdleTimeout time.Duration `name:"http-idle-timeout" placeholder:"DURATION" default:"2m" limit:"above 0" help:"Time after which this server closes an idle HTTP connection. It must be longer than the idle timeout of a load balancer."`
}

// machine returns the value of --machine or its default. There is no default for loopback addresses, because such
// servers share a machine deliberately.
func (f addressFlags) machine(peer string) string {
	peer = cmp.Or(f.AdvertisePeerAddr, peer)
	if f.Machine != "" || transport.IsLoopback(peer) {
		return f.Machine
	}
	host, _, _ := net.SplitHostPort(peer) // validateAddresses has checked the address
	return strings.ToLower(host)
}

// validateAddresses reports all errors in the flags, given the addresses that the server listens on.
func (f addressFlags) validateAddresses(httpAddr, peerAddr string) error {
	return errors.Join(
		validateAddressPair("http-addr", httpAddr, "advertise-http-addr", f.AdvertiseHTTPAddr),
		validateAddressPair("peer-addr", peerAddr, "advertise-peer-addr", f.AdvertisePeerAddr),
		httpguard.ValidateHosts(f.AllowedHosts),
		checkAboveZero("http-idle-timeout", f.HTTPIdleTimeout))
}

// validateAddressPair checks a listen address together with its advertised address, which may be empty. Whichever of
// the two other processes will use must name a specific host.
func validateAddressPair(listenFlag, listen, advertiseFlag, advertise string) error {
	host, err := parseHost(listen)
	if err != nil {
		return fmt.Errorf("--%s: %w", listenFlag, err)
	}

	if advertise == "" {
		if isUnspecified(host) {
			return fmt.Errorf("--%s %s listens on all interfaces, so other processes cannot connect to that address: "+
				"set --%s to one that they can use", listenFlag, listen, advertiseFlag)
		}
		return nil
	}

	if host, err = parseHost(advertise); err != nil {
		return fmt.Errorf("--%s: %w", advertiseFlag, err)
	}
	if isUnspecified(host) {
		return fmt.Errorf("--%s %s: other processes cannot connect to that address; name a host",
			advertiseFlag, advertise)
	}
	return nil
}

// parseHost returns the host of HOST:PORT.
func parseHost(address string) (host string, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("%q: want HOST:PORT", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > math.MaxUint16 {
		return "", fmt.Errorf("%q: want a port from 0 to 65535", address)
	}
	return host, nil
}

// isUnspecified reports whether a host means all interfaces: "", 0.0.0.0 or ::.
func isUnspecified(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.WithZone("").Unmap().IsUnspecified())
}
