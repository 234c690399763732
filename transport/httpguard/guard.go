// Package httpguard protects an HTTP port: from web pages of other origins, from clients that open too
// many connections, from requests that waited while the process was paused, and from handlers that panic.
// Input and DecodeJSON reject the parts of a request that a handler would ignore.
// Given certificates, the package adds TLS and identifies the sender of each request.
// A port with another protocol may share the guard: see ConnLimiter.Share and ConnOf.
// Data nodes and coordinators use the package, which defines their error format and serves no routes.
//
// This package is not a supported API: it may change in any release.
package httpguard

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"runtime/debug"
	"strings"

	"github.com/holdfast-io/holdfast/transport/problemcode"
)

var (
	badHost = ErrorResponse{http.StatusMisdirectedRequest, "host-not-allowed",
		"the Host header must be an IP address, localhost or the server's advertised host; " +
			"allow other names with --allowed-hosts. A proxy must pass on the client's header; " +
			"in nginx: proxy_set_header Host $http_host. Nothing was applied"}
	badExpectation = ErrorResponse{http.StatusExpectationFailed, "expectation-failed",
		"the Expect header is not supported; use 100-continue or leave it out. Nothing was applied"}
)

// Guard checks the host that a request names. It is safe for concurrent use.
type Guard struct {
	hosts    map[string]bool
	allowAll bool
}

// New returns a Guard that accepts requests for IP addresses, localhost and the given host
// names. A port in a name is ignored. "*" accepts every name.
func New(hosts ...string) *Guard {
	g := &Guard{hosts: map[string]bool{"localhost": true}}
	for _, host := range hosts {
		g.hosts[hostName(host)] = true
	}
	delete(g.hosts, "") // an address may be unset, or have no host
	g.allowAll = g.hosts["*"]
	return g
}

// hostPattern matches what hostName returns for a host name, for "*", and for an empty entry.
var hostPattern = regexp.MustCompile(`^([\w-]+(\.[\w-]+)*|\*|)$`)

// ValidateHosts returns an error for a host that no request can name, such as a URL or a pattern.
func ValidateHosts(hosts []string) error {
	for _, host := range hosts {
		name := hostName(host) // like New, this ignores any port, even "*"
		_, err := netip.ParseAddr(strings.Trim(name, "[]"))
		isURL := strings.Contains(host, "/") // its scheme would pass for the name
		if !isURL && (err == nil || hostPattern.MatchString(name)) {
			continue
		}
		return fmt.Errorf("allowed-hosts: %q can never match: want a host name such as kv.example.com, "+
			"without a scheme, a path or a pattern; * alone allows every name", host)
	}
	return nil
}

// hostName returns the host of HOST or HOST:PORT in a comparable form.
func hostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// CheckHost returns an ErrorResponse if the Host header names another server. This
// prevents DNS rebinding: a web page whose name resolves to this server's address sends its
// own name.
func (g *Guard) CheckHost(host string) *ErrorResponse {
	if host == "" || g.allowAll { // a request without the header cannot come from a browser
		return nil
	}

	name := hostName(host)
	if g.hosts[name] {
		return nil
	}
	if _, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil { // DNS rebinding requires a name
		return nil
	}
	return &badHost
}

// IsBrowser reports whether a request may come from a web page. Every browser's User-Agent starts with "Mozilla/",
// and a page cannot change that header without the server's permission.
func IsBrowser(r *http.Request) bool {
	agent := r.Header["User-Agent"]
	return len(agent) > 0 && strings.HasPrefix(agent[0], "Mozilla/")
}

// CheckExpectation returns an ErrorResponse if an HTTP/2 request expects anything other than 100-continue.
// Over HTTP/1.1, net/http rejects such requests itself.
func CheckExpectation(r *http.Request) *ErrorResponse {
	if r.ProtoMajor < 2 || r.Header.Get("Expect") == "" { // net/http has removed 100-continue
		return nil
	}
	return &badExpectation
}

// CheckCertificate returns an ErrorResponse if the client's certificate has expired or was revoked since the
// connection began, or if its CA is not trusted any more. The connection is then closed after
// the response. The connection is also closed if the server has a new certificate.
func CheckCertificate(w http.ResponseWriter, r *http.Request) *ErrorResponse {
	if r.TLS == nil {
		return nil
	}

	c := RequestConn(r.Context()).client
	if c != nil && c.outdated.Load() {
		w.Header().Set("Connection", "close")
	}
	if len(r.TLS.PeerCertificates) == 0 { // client certificates are optional
		return nil
	}

	if c == nil { // Serve has not accepted the connection
		return rejectCertificate(w, errors.New("the certificate cannot be checked"))
	}
	if err := c.secured.Err(); err != nil {
		return rejectCertificate(w, err)
	}
	return nil
}

// rejectCertificate returns the response to an invalid certificate, and makes it the connection's last one.
func rejectCertificate(w http.ResponseWriter, err error) *ErrorResponse {
	w.Header().Set("Connection", "close")
	return &ErrorResponse{
		Status: http.StatusUnauthorized,
		Code:   problemcode.CertificateRejected,
		Detail: "your certificate is not valid any more: " + err.Error() + ". Nothing was applied",
	}
}

// IsLocal reports whether a request comes from the server's own machine: its source is a loopback address,
// or the same as its destination. Requests that a proxy forwards are not local.
func IsLocal(r *http.Request) bool {
	if r.Header["Forwarded"] != nil || r.Header["X-Forwarded-For"] != nil || r.Header["Via"] != nil {
		return false
	}

	remote, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return false
	}
	caller := remote.Addr().Unmap()
	if caller.IsLoopback() {
		return true
	}

	local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return false
	}
	localAddr, err := netip.ParseAddrPort(local.String())
	return err == nil && localAddr.Addr().Unmap().WithZone("") == caller.WithZone("")
}

// LogPanic recovers a panic of the handler that defers the call, logs the panic and closes the
// connection. The client then knows that the outcome is unknown.
func LogPanic(log *slog.Logger, r *http.Request) {
	reason := recover()
	if reason == nil {
		return
	}

	if reason != http.ErrAbortHandler { //nolint:errorlint // the value of a panic is never a wrapped error
		log.Error("HTTP handler panicked; connection closed", slog.String("method", r.Method),
			slog.String("panic", fmt.Sprint(reason)), slog.String("stack", string(debug.Stack())))
	}
	panic(http.ErrAbortHandler)
}
