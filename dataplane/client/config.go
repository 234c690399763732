package client

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// DefaultTimeout is the default of Config.Timeout.
const DefaultTimeout = 10 * time.Second

const (
	defaultMaxIdleConns = 64
	defaultMaxWatches   = 1000
	defaultUserAgent    = "holdfast-client"
	dialTimeout         = 2 * time.Second
	tlsHandshakeTimeout = 5 * time.Second
	idleConnTimeout     = 30 * time.Second
)

// Config configures a Client. Only Servers is required.
type Config struct {
	// Servers are the addresses of nodes: HOST:PORT, http://HOST:PORT or https://HOST:PORT.
	// HOST:PORT means https if Certificates is set, and http otherwise. The client starts with
	// the first server and tries the others if it fails. A server that has not responded is tried last
	// for the next 5 s.
	Servers []string
	// Certificates verify the servers and identify this application to them; see certs.Open. The client
	// picks up renewed certificates automatically. Close them after the client. If Certificates is nil,
	// the TLS field applies.
	Certificates *certs.Store
	// Token authenticates the client, in place of the client certificate. It is sent only over https, or to
	// this machine. Nil means that there is none.
	Token *Token
	// Routing selects whether the client or the cluster finds the node that holds a key. The
	// default is ServerSide.
	Routing Routing
	// RoundRobin starts each operation at the next server instead of the first one.
	RoundRobin bool
	// FailFast ends an operation as soon as all servers have refused the connection. A read
	// also ends if all responses came from servers that are not Holdfast. Set it for interactive
	// commands. By default, the client retries until the deadline.
	FailFast bool
	// Timeout limits an operation whose context has no deadline. The default is
	// DefaultTimeout.
	Timeout time.Duration
	// Header is sent with every request, for example with User-Agent. Fields
	// that belong to one operation are options, such as IfMatch.
	Header http.Header

	// TLS is the configuration for https without Certificates. Nil means the default of
	// crypto/tls.
	TLS *tls.Config
	// MaxIdleConnsPerServer limits the idle connections to each server. The default is 64.
	MaxIdleConnsPerServer int
	// MaxWatches limits concurrent Watches, Mirrors and Waits, each of which uses its own connection.
	// The default is 1,000.
	MaxWatches int
	// Transport sends the requests, and replaces Certificates, TLS and MaxIdleConnsPerServer. The default is
	// the client's own transport. A custom transport must not retry a request that may have been sent.
	// Unless the transport is an *http.Transport, the client cannot tell whether a request was sent: if a
	// connection fails, the outcome of a write is unknown.
	Transport http.RoundTripper
}

// optionHeaders are the fields that belong to one operation and must not be sent with all. For example, equal
// Idempotency-Keys would make different writes look the same.
var optionHeaders = []string{"Content-Encoding", "Content-Type", idempotencyHeader, "If-Match", "If-None-Match"}

// normalize validates the configuration, and returns it with its defaults and with the servers as base URLs. The error
// lists everything that is wrong.
func (c Config) normalize() (Config, error) {
	errs := c.checkFields()

	servers, serverErrs := c.baseURLs()
	errs = append(errs, serverErrs...)
	if c.Token != nil {
		errs = append(errs, c.Token.Validate())
	}
	header, headerErrs := c.commonHeader()
	errs = append(errs, headerErrs...)

	c.Servers = servers
	c.Header = header
	return c.withDefaults(), errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	c.MaxWatches = cmp.Or(c.MaxWatches, defaultMaxWatches)
	c.MaxIdleConnsPerServer = cmp.Or(c.MaxIdleConnsPerServer, defaultMaxIdleConns)
	return c
}

// checkFields returns an error for each field that is missing, out of range or in conflict with another.
func (c Config) checkFields() []error {
	var errs []error
	if len(c.Servers) == 0 {
		errs = append(errs, errors.New("no servers: name at least one node as HOST:PORT"))
	}
	if c.Timeout < 0 {
		errs = append(errs, fmt.Errorf("timeout %v: it must not be negative", c.Timeout))
	}
	if c.MaxWatches < 0 {
		errs = append(errs, fmt.Errorf("%d watches: the limit must not be negative", c.MaxWatches))
	}

	hasTransportOptions := c.Certificates != nil || c.TLS != nil || c.MaxIdleConnsPerServer != 0
	if c.Transport != nil && hasTransportOptions {
		errs = append(errs, errors.New(
			"transport: it replaces Certificates, TLS and MaxIdleConnsPerServer; set them in the transport"))
	}
	return errs
}

// baseURLs returns the base URL of each valid server, and an error for each of the others.
func (c Config) baseURLs() (servers []string, errs []error) {
	scheme := "http"
	if c.Certificates != nil {
		scheme = "https"
	}

	for _, text := range c.Servers {
		server, err := c.parseServer(text, scheme)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		servers = append(servers, server)
	}
	return servers, errs
}

// commonHeader returns the header that is sent with every request, and an error for each invalid field.
func (c Config) commonHeader() (header http.Header, errs []error) {
	header = http.Header{"User-Agent": {defaultUserAgent}}
	for name, values := range c.Header {
		name = http.CanonicalHeaderKey(name)
		if slices.Contains(optionHeaders, name) {
			errs = append(errs, fmt.Errorf("header %s: it belongs to one operation; use an option", name))
		}
		if reason := invalidHeaderReason(name, values); reason != "" {
			errs = append(errs, errors.New(reason))
		}
		header[name] = slices.Clone(values)
	}
	return header, errs
}

// parseServer is like ParseServer, but also checks that the token may be sent to the server.
func (c Config) parseServer(text, scheme string) (string, error) {
	server, err := ParseServer(text, scheme)
	if err != nil {
		return "", err
	}
	if c.Token == nil {
		return server, nil
	}

	u, err := url.Parse(server)
	if err != nil {
		return "", err
	}
	return server, checkTokenURL(u)
}

// invalidHeaderReason describes what is wrong with a header field, or returns "".
func invalidHeaderReason(name string, values []string) string {
	for _, value := range values {
		if strings.ContainsFunc(value, func(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f }) {
			return fmt.Sprintf("%s %.64q contains a control character", name, value)
		}
	}
	return ""
}

// ParseServer returns the base URL for an address in one of the formats of Config.Servers. scheme is
// used if the address does not specify one.
//
// Experimental: this may change in any release.
func ParseServer(text, scheme string) (string, error) {
	full := text
	if !strings.Contains(full, "://") {
		// An IPv6 zone, as in [fe80::1%eth0]:7070, must be escaped in a URL.
		full = scheme + "://" + strings.Replace(full, "%", "%25", 1)
	}

	u, err := url.Parse(full)
	if err != nil {
		return "", malformedServerError(text)
	}
	if u.User != nil {
		return "", fmt.Errorf("server %q: want an address without a user and a password; "+
			"authenticate with a token or a certificate", u.Host)
	}
	if !isBaseURL(u) {
		return "", malformedServerError(text)
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host}).String(), nil
}

func malformedServerError(text string) error {
	return fmt.Errorf("server %q: want HOST:PORT, http://HOST:PORT or https://HOST:PORT", text)
}

// isBaseURL reports whether u consists of nothing but an HTTP or HTTPS scheme and a host.
func isBaseURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasSuffix := strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != ""
	return isHTTP && u.Host != "" && !hasSuffix
}
