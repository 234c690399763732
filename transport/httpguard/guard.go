// Package httpguard protects an HTTP port: from web pages of other origins, from clients that open too
// many connections, from requests that waited while the process was paused, and from handlers that panic.
// With certificates it adds TLS, and says who sent a request.
// Data nodes and coordinators use it. The package serves no routes.
package httpguard

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// MaxConcurrentScrapes is the number of metrics requests that a process answers
// concurrently.
const MaxConcurrentScrapes = 4

var (
	badHost = Refusal{http.StatusMisdirectedRequest, "host-not-allowed",
		"the Host header must be an IP address, localhost or the server's advertised host; " +
			"allow other names with --allowed-hosts. Nothing was applied"}
	badOrigin = Refusal{http.StatusForbidden, "cross-origin",
		"a web page of another origin must not change data; nothing was applied"}
	badExpectation = Refusal{http.StatusExpectationFailed, "expectation-failed",
		"the Expect header is not supported; use 100-continue or leave it out. Nothing was applied"}
)

// Guard checks requests. It is safe for concurrent use.
type Guard struct {
	hosts    map[string]bool
	allowAll bool
	origin   *http.CrossOriginProtection
}

// New returns a Guard that accepts requests for IP addresses, localhost and the given host
// names. A port in a name is ignored. "*" accepts every name.
func New(hosts ...string) *Guard {
	g := &Guard{hosts: map[string]bool{"localhost": true}, origin: http.NewCrossOriginProtection()}
	for _, host := range hosts {
		g.hosts[hostName(host)] = true
	}
	delete(g.hosts, "") // an address that is unset or has no host
	g.allowAll = g.hosts["*"]
	return g
}

// hostName returns the host of HOST or HOST:PORT in a comparable form.
func hostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// CheckHost returns a Refusal if the Host header names another server, else nil. This
// prevents DNS rebinding: a web page whose name resolves to this server's address sends its
// own name.
func (g *Guard) CheckHost(host string) *Refusal {
	if host == "" || g.allowAll { // browsers always send the header
		return nil
	}
	name := hostName(host)
	if g.hosts[name] {
		return nil
	}
	if _, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil {
		return nil
	}
	return &badHost
}

// CheckOrigin returns a Refusal if the request changes data and comes from a web page of
// another origin, else nil.
func (g *Guard) CheckOrigin(r *http.Request) *Refusal {
	// Only browsers send these headers. Without them there is nothing to check.
	if r.Header["Origin"] == nil && r.Header["Sec-Fetch-Site"] == nil || g.origin.Check(r) == nil {
		return nil
	}
	return &badOrigin
}

// IsBrowser reports whether a request may come from a web page. All browsers begin their User-Agent like this, and a
// page cannot change it in the requests that need no permission of the server.
func IsBrowser(r *http.Request) bool {
	agent := r.Header["User-Agent"]
	return len(agent) > 0 && strings.HasPrefix(agent[0], "Mozilla/")
}

// CheckExpectation returns a Refusal if a request over HTTP/2 expects something else than 100-continue, else
// nil. Over HTTP/1.1, net/http refuses such requests itself.
func CheckExpectation(r *http.Request) *Refusal {
	if r.ProtoMajor < 2 || r.Header.Get("Expect") == "" { // net/http has removed 100-continue
		return nil
	}
	return &badExpectation
}
