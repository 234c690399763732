// Package admin is the Go client for administering a Holdfast cluster: it drains and removes nodes, changes settings,
// manages roles and tokens, and reports the cluster's status. The holdfast command is built on it. To read and write
// keys, use package client instead.
//
// Pass the addresses of any nodes or coordinators to [New]. With TLS, the client must be able to reach a coordinator,
// whereas without TLS a node can relay its commands. The examples drain a node and create a token.
//
// Every command carries an operation ID, so it is applied at most once no matter how often the client retries it. When
// a command fails, the error tells you what to do:
//
//   - [ErrUnavailable]: nothing changed. Retry.
//   - [ErrRejected]: the cluster's state does not allow the command. Fix the cause, and send a new command.
//   - [ErrInvalid] or [ErrPermissionDenied]: fix the call, or use other credentials.
//   - [OutcomeUnknownError]: the command may have been applied. Repeat it under the same operation ID.
//
// For example:
//
//	_, err := cluster.Drain(ctx, "n2")
//	if unknown, ok := errors.AsType[*admin.OutcomeUnknownError](err); ok {
//		_, err = cluster.WithOperationID(unknown.OperationID).Drain(ctx, "n2")
//	}
//
// Only a result or ErrRejected settles an unknown outcome. After any other error, the first attempt may still have
// been applied.
//
// This package is not a supported API: it may change in any release.
package admin

import (
	"cmp"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

// DefaultTimeout is the default of [Config.Timeout].
const DefaultTimeout = 10 * time.Second

// maxIdleConnsPerServer is large enough for the concurrent requests of a backup.
const maxIdleConnsPerServer = 64

// Config configures a [Client]. Only Servers is required.
type Config struct {
	// Servers lists the HTTP addresses of any nodes or coordinators, from which the client learns where the
	// coordinators are. An address without a scheme uses https if Certificates is set, and http otherwise.
	Servers []string

	// SkipDiscovery sends commands only to Servers, all of which must then be coordinators.
	SkipDiscovery bool

	// Certificates verifies the servers and supplies the client certificate, if there is one. The caller closes it
	// after closing the client.
	Certificates *certs.Store

	// Token authenticates the caller in place of a client certificate. It is sent only over https or to this machine.
	Token *client.Token

	// Timeout limits each command or query, including its retries. An earlier deadline of the context also applies.
	Timeout time.Duration

	// Transport replaces the client's own connections, and cannot be combined with Certificates.
	Transport http.RoundTripper
}

// Client sends admin commands and queries to a cluster. It is safe for concurrent use.
type Client struct {
	config      Config
	servers     []string // Config.Servers as base URLs
	operationID string   // empty if every command gets a random ID

	// maps fetches the partition map, which every server can provide.
	maps *client.Client

	// fallback holds the coordinators once the client has begun to remove a node. They provide the map if no configured
	// server does, because that node may be the only one.
	fallback *atomic.Pointer[[]*Server]

	// unpooled opens a new connection for each request. That lets a command verify that it is talking to a
	// coordinator, and tell a server that is down from one that failed after receiving the request.
	unpooled *http.Client

	// pooled keeps connections open for the many requests of a backup.
	pooled *http.Client
}

// New validates the configuration and returns a client. It does not connect to any server yet.
func New(config Config) (*Client, error) {
	config.Timeout = cmp.Or(config.Timeout, DefaultTimeout)
	c := &Client{
		config:   config,
		fallback: new(atomic.Pointer[[]*Server]),
		unpooled: config.newHTTPClient(&http.Transport{DisableKeepAlives: true}),
		pooled:   config.newHTTPClient(&http.Transport{MaxIdleConnsPerHost: maxIdleConnsPerServer}),
	}

	scheme := "http"
	if config.Certificates != nil {
		scheme = "https"
	}
	for _, address := range config.Servers {
		baseURL, err := client.ParseServer(address, scheme)
		if err != nil {
			return nil, err
		}
		c.servers = append(c.servers, baseURL)
	}

	maps, err := client.New(c.DataConfig())
	if err != nil {
		return nil, err
	}
	c.maps = maps
	return c, nil
}

// newHTTPClient returns an HTTP client that presents the credentials. It uses base unless Config.Transport is set.
func (c Config) newHTTPClient(base *http.Transport) *http.Client {
	base.DialContext = resolver.Dial
	if c.Certificates != nil {
		base.DialTLSContext = c.Certificates.DialHTTP
	}

	transport := c.Transport
	if transport == nil {
		transport = base
	}
	if c.Token != nil {
		transport = c.Token.Transport(transport)
	}

	return &http.Client{
		Transport: transport,
		// Following a redirect would reveal the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// Close closes idle connections, except those of a Config.Transport. The client must not be used afterwards.
func (c *Client) Close() {
	c.maps.Close()
	if c.config.Transport == nil {
		c.pooled.CloseIdleConnections()
	}
}

// WithOperationID returns a client that sends its commands under the given ID, or under random IDs if id is empty.
// Repeating a command under the same ID returns its first result, whereas a different command fails with [ErrInvalid].
// The returned client shares its connections with c and need not be closed.
func (c *Client) WithOperationID(id string) *Client {
	derived := *c
	derived.operationID = id
	return &derived
}

// DataConfig returns the configuration of a key-value client with the same servers, credentials and timeout.
// Like the admin client, that client fails at once if no server accepts a connection.
func (c *Client) DataConfig() client.Config {
	return client.Config{
		Servers:      slices.Clone(c.servers),
		Certificates: c.config.Certificates,
		Token:        c.config.Token,
		Timeout:      c.config.Timeout,
		Transport:    c.config.Transport,
		FailFast:     true,
	}
}
