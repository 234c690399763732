package redissource

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/transport/textfile"
)

// allDatabases stands for the database of a URL that names none.
const allDatabases = -1

// Config describes how to reach a Redis server or cluster. Only URL is required.
type Config struct {
	URL string // redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss:// for TLS
	// User and Password apply if the URL has none.
	User, Password string
	CAFile         string // the CAs to trust instead of the system's
	// CertFile and KeyFile contain a client certificate.
	CertFile, KeyFile string
}

// endpoint is a parsed Config.
type endpoint struct {
	addr           string
	user, password string
	database       int         // the database to read, or allDatabases
	tls            *tls.Config // nil without TLS
}

// errBadURL quotes no part of the URL: with an unescaped character, any part can belong to the password.
var errBadURL = errors.New("the URL is not valid: " +
	"want redis://USER:PASSWORD@HOST:PORT/DATABASE or rediss://..., without parameters; " +
	"only HOST is required, and characters such as / ? # % in a password need percent-encoding")

// parse validates the configuration, and loads the certificates that it names.
func (c Config) parse() (endpoint, error) {
	u, err := url.Parse(c.URL)
	if err != nil {
		return endpoint{}, errBadURL
	}
	isRedis := u.Scheme == "redis" || u.Scheme == "rediss"
	if !isRedis || u.Hostname() == "" || strings.ContainsAny(c.URL, "?#") {
		return endpoint{}, errBadURL
	}
	database, err := parseDatabase(u.Path)
	if err != nil {
		return endpoint{}, err
	}

	password, _ := u.User.Password()
	parsed := endpoint{
		addr:     net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6379")),
		user:     cmp.Or(u.User.Username(), c.User),
		password: cmp.Or(password, c.Password),
		database: database,
	}
	if parsed.user != "" && parsed.password == "" {
		return endpoint{}, errors.New("a user is given, but no password; " +
			"for a password without a user, write redis://:PASSWORD@HOST")
	}

	if u.Scheme == "rediss" {
		parsed.tls, err = c.loadTLS()
		return parsed, err
	}
	if c.CAFile != "" || c.CertFile != "" || c.KeyFile != "" {
		return endpoint{}, errors.New("certificates need TLS: begin the URL with rediss://")
	}
	return parsed, nil
}

// parseDatabase returns the database that a URL's path names, or allDatabases.
func parseDatabase(path string) (int, error) {
	digits := strings.TrimPrefix(path, "/")
	if digits == "" {
		return allDatabases, nil
	}
	database, err := strconv.Atoi(digits)
	if err != nil || database < 0 {
		return 0, errBadURL
	}
	return database, nil
}

func (c Config) loadTLS() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		text, err := textfile.Read(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("read the CA: %s has no certificate in PEM format", c.CAFile)
		}
	}

	if c.CertFile != "" || c.KeyFile != "" {
		certificate, err := c.loadKeyPair()
		if err != nil {
			return nil, fmt.Errorf("read the client certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

func (c Config) loadKeyPair() (tls.Certificate, error) {
	certificate, err := textfile.Read(c.CertFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.ReadPrivateKey(c.KeyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certificate, key)
}

func (e *endpoint) usesTLS() bool { return e.tls != nil }

// tlsFor returns the TLS settings for a server, or nil. Most clusters announce IP addresses that their certificates
// lack. The certificate of such a node must instead match the host name of the URL.
func (e *endpoint) tlsFor(addr string) *tls.Config {
	if !e.usesTLS() {
		return nil
	}

	config := e.tls.Clone()
	config.ServerName = hostOf(addr)
	if urlHost := hostOf(e.addr); isIP(config.ServerName) && !isIP(urlHost) {
		config.ServerName = urlHost
	}
	return config
}

func isIP(host string) bool { return net.ParseIP(host) != nil }

// hostOf returns the host of an address that net.JoinHostPort has built.
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}
