// Package httprelay lets a server call the HTTP port of another server of its cluster. A Client uses the server's own
// identity. A Relay forwards the request of a caller, with the caller's token.
//
// Nodes and coordinators use the package for the console. Requests for keys between nodes never pass through it.
//
// This package is not a supported API: it may change in any release.
package httprelay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

const (
	// connectTimeout limits a dial together with its TLS handshake.
	connectTimeout = 3 * time.Second
	// idleTimeout is how long a connection stays open without a request.
	idleTimeout = 30 * time.Second
	// silenceTimeout is the longest wait for a response to begin. A GET may wait 50 s for a change, plus 60 s for
	// a primary.
	silenceTimeout = 2 * time.Minute
	// maxJSONBytes limits the response that GetJSON reads.
	maxJSONBytes = 64 << 20
)

var errOtherServer = errors.New("another process responds at this address")

// Server is a server of the cluster.
type Server struct {
	Role certs.Role // certs.Node or certs.Coordinator
	ID   string     // "" if the caller does not know it
	Addr string     // the advertised HTTP address, HOST:PORT
}

// String returns a text such as "node n1 at 10.0.0.1:7070".
func (s Server) String() string { return fmt.Sprintf("%s %s at %s", s.Role, s.ID, s.Addr) }

// idHeader returns the header field in which the server names itself.
func (s Server) idHeader() string {
	if s.Role == certs.Coordinator {
		return "Holdfast-Coordinator"
	}
	return "Holdfast-Node"
}

// DialFunc opens a connection, like net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Client calls other servers. It never uses a proxy, follows no redirect, and is safe for concurrent use.
type Client struct {
	certificates *certs.Store // nil in a cluster without TLS
	dial         DialFunc
	transport    *http.Transport
}

// NewClient returns a client with the certificates of its server, which are nil in a cluster without TLS. If
// dial is nil, the client uses TCP and package resolver. Call Close at the end.
func NewClient(certificates *certs.Store, dial DialFunc) *Client {
	if dial == nil {
		dial = resolver.Dial
	}

	c := &Client{certificates: certificates, dial: dial}
	c.transport = &http.Transport{
		DialContext:            c.connect,
		IdleConnTimeout:        idleTimeout,
		MaxIdleConnsPerHost:    16,
		ResponseHeaderTimeout:  silenceTimeout,
		MaxResponseHeaderBytes: 1 << 20,
		DisableCompression:     true, // otherwise net/http would decode a value that was stored with gzip
	}
	return c
}

// Close closes the idle connections. Requests in progress end with their contexts.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

func (c *Client) usesTLS() bool { return c.certificates != nil }

// serverKey is the context key under which send passes the Server to connect.
type serverKey struct{}

// connect opens a connection to a request's server. The certificate must belong to that server, but its host
// names do not matter, just as between peer ports.
func (c *Client) connect(ctx context.Context, network, _ string) (net.Conn, error) {
	to, _ := ctx.Value(serverKey{}).(Server)
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	raw, err := c.dial(ctx, network, to.Addr)
	if err != nil {
		return nil, err
	}
	if !c.usesTLS() {
		return raw, nil
	}

	secured, err := c.certificates.Client(ctx, raw)
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	if err := secured.Peer().Check(to.Role, to.ID); err != nil {
		_ = raw.Close()
		return nil, err
	}

	// Replace idle connections when the certificates change, and abort this one when it is no longer valid.
	closeIdle := func() { go c.transport.CloseIdleConnections() }
	abort := func(error) { secured.Abort() }
	secured.Watch(closeIdle, abort) // the watch ends with the connection
	return secured, nil
}

// send sends a request to a server, ignoring the host in its URL, and checks that the response comes from that server.
func (c *Client) send(to Server, r *http.Request) (*http.Response, error) {
	r = r.WithContext(context.WithValue(r.Context(), serverKey{}, to))

	// net/http pools connections by the URL's host. With the identity in the host, a connection that was verified
	// for one server is not used for its successor at the same address. connect adds TLS.
	pooled := *r.URL
	pooled.Scheme = "http"
	pooled.Host = fmt.Sprintf("%x", to.String())
	r.URL = &pooled
	r.Host = to.Addr

	response, err := c.transport.RoundTrip(r)
	if err != nil {
		return nil, certs.Explain(err)
	}

	responder := response.Header.Get(to.idHeader())
	isExpected := responder != "" && (to.ID == "" || responder == to.ID)
	if !isExpected {
		_ = response.Body.Close()
		return nil, errOtherServer
	}
	return response, nil
}

// StatusError is an error response of a server.
type StatusError struct{ httpguard.Problem }

// Error implements error.
func (e *StatusError) Error() string { return fmt.Sprintf("%d %s: %s", e.Status, e.Code, e.Detail) }

// GetJSON decodes the response to a GET of a path with its query, such as "/v1/report?with=load". If into is nil,
// the body is ignored. The request uses the server's own identity, which carries the view capability. ctx limits the
// whole call. For a status other than 200, the error wraps a *StatusError.
func (c *Client) GetJSON(ctx context.Context, from Server, path string, into any) error {
	if err := c.getJSON(ctx, from, path, into); err != nil {
		return fmt.Errorf("%s: %w", from, err)
	}
	return nil
}

func (c *Client) getJSON(ctx context.Context, from Server, path string, into any) error {
	address, err := url.ParseRequestURI(path)
	if err != nil {
		return err
	}

	request := &http.Request{Method: http.MethodGet, URL: address, Header: http.Header{}}
	response, err := c.send(from, request.WithContext(ctx))
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, maxJSONBytes))
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		statusErr := &StatusError{}
		_ = json.Unmarshal(body, statusErr) // without a valid body, the status code is enough
		statusErr.Status = response.StatusCode
		return statusErr
	case into == nil:
		return nil
	}
	return json.Unmarshal(body, into)
}
