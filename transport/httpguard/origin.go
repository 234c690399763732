package httpguard

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

var badOrigin = ErrorResponse{http.StatusForbidden, "cross-origin",
	"a web page of another origin may use only keys, " +
		"and only at a node that has the page's origin in --allowed-origins. Nothing was applied"}

var crossOrigin = http.NewCrossOriginProtection()

// IsCrossOrigin reports whether a browser has sent a request for a web page of another origin. A page can neither
// set nor remove the headers that reveal this.
func IsCrossOrigin(r *http.Request) bool {
	if r.Header["Origin"] == nil && r.Header["Sec-Fetch-Site"] == nil {
		return false
	}

	asWrite := *r
	asWrite.Method = http.MethodPost // Check would accept any GET
	return crossOrigin.Check(&asWrite) != nil
}

// CheckOrigin returns an ErrorResponse if a request comes from a web page of another origin. Such a page may only
// link to the server, for example to its console.
func CheckOrigin(r *http.Request) *ErrorResponse {
	if !IsCrossOrigin(r) {
		return nil
	}
	if r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Mode") == "navigate" {
		return nil
	}
	return &badOrigin
}

// ValidateOrigins returns an error for each origin that no browser would send. Origins are compared as strings, so
// such an origin would match nothing.
func ValidateOrigins(origins []string) error {
	var errs []error
	for _, origin := range origins {
		canonical, err := canonicalOrigin(origin)
		if err != nil {
			errs = append(errs, fmt.Errorf("allowed-origins %q: %w", origin, err))
		} else if canonical != origin {
			errs = append(errs, fmt.Errorf("allowed-origins %q: want %s, as a browser sends it", origin, canonical))
		}
	}
	return errors.Join(errs...)
}

var (
	defaultPorts = map[string]uint64{"http": 80, "https": 443}
	dnsName      = regexp.MustCompile(`^[a-z0-9_.-]+$`)
)

// canonicalOrigin returns the Origin header of the page at a URL (RFC 6454, section 6.2).
func canonicalOrigin(page string) (string, error) {
	if strings.Contains(page, "*") {
		return "", errors.New("wildcards are not supported; list each origin, such as https://app.example.com")
	}
	if page == "null" || strings.HasPrefix(page, "file:") {
		return "", errors.New("files have the origin null, which any site can send too; " +
			"serve the page over HTTP, such as at http://localhost:5173")
	}

	u, err := url.Parse(page)
	if err != nil || defaultPorts[u.Scheme] == 0 || u.Hostname() == "" {
		return "", errors.New("want http:// or https://, a host and an optional port, such as http://localhost:5173")
	}

	host := strings.ToLower(u.Hostname())
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.WithZone("").String()
	} else if !dnsName.MatchString(host) {
		return "", errors.New("want an IP address or a DNS name in ASCII; write an international name in Punycode")
	}

	port := defaultPorts[u.Scheme]
	if u.Port() != "" {
		if port, err = strconv.ParseUint(u.Port(), 10, 16); err != nil || port == 0 {
			return "", errors.New("want a port from 1 to 65535")
		}
	}

	// Browsers omit the default port.
	address := net.JoinHostPort(host, strconv.FormatUint(port, 10))
	return u.Scheme + "://" + strings.TrimSuffix(address, fmt.Sprintf(":%d", defaultPorts[u.Scheme])), nil
}
