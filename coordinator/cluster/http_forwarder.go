package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/transport/resolver"
)

const (
	// DefaultRetryTimeout is the default of HTTPForwarder.RetryTimeout. It is longer than a
	// failover.
	DefaultRetryTimeout = 5 * time.Second
	// maxRetryBody is the size in bytes of the largest body that is kept for another attempt.
	maxRetryBody = 64 << 10
	// forwardRetryInterval is the time after which a request is retried even without a new map. In an
	// ephemeral cluster, a renewed lease makes a primary available again without changing the map.
	forwardRetryInterval = 250 * time.Millisecond
	// failureCheckInterval is how often a waiting request checks whether its target has failed.
	failureCheckInterval = 500 * time.Millisecond
)

// HTTPForwarder is an HTTP handler that serves each request at the primary of its key's partition.
// If another node is the primary, it forwards the request there. Client, Service, Key and Handler
// are required.
//
// If the primary does not serve a request, for example because it has just failed, HTTPForwarder
// waits for the next map, or for a moment, and retries. It retries only requests that have had no effect, and never
// those with a body of more than 64 KiB or of unknown size. When it gives up, it responds:
//
//   - 503 with Retry-After: the request had no effect and may be retried.
//   - 502: the request may have had an effect. The connection to the primary broke, the primary failed
//     before it responded, or Handler has returned ErrOutcomeUnknown.
//   - 500: Handler has returned another error.
//
// If another server forwards a request that this process must not serve, the response is 421. WebSockets
// are not forwarded.
type HTTPForwarder struct {
	Client *Client
	// Service is the name of the servers' address in Config.Services: "10.0.0.7:10080", or a URL
	// like "https://10.0.0.7:10080".
	Service string
	// Key returns the key whose partition serves a request.
	Key func(*http.Request) string
	// Handler serves the requests for this node's partitions; a follower needs none. It must return an error,
	// usually that of [Protocol.Write], only if it has not responded. HTTPForwarder then retries the
	// request at the next primary, or responds itself.
	Handler func(w http.ResponseWriter, r *http.Request, p *Partition) error
	// Transport sends the forwarded requests. The default uses no proxy, and dials with resolver.Dial, so
	// forwarding continues while the DNS server does not respond.
	Transport http.RoundTripper
	// RetryTimeout limits the time in which a request is retried. Default: DefaultRetryTimeout.
	RetryTimeout time.Duration
}

// defaultTransport is the default of HTTPForwarder.Transport. It uses the timeouts of http.DefaultTransport.
var defaultTransport http.RoundTripper = &http.Transport{
	DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		return resolver.Dial(ctx, network, address)
	},
	ForceAttemptHTTP2:   true,
	TLSHandshakeTimeout: 10 * time.Second,
	IdleConnTimeout:     90 * time.Second,
}

var (
	errNotServed  = errors.New("the primary did not accept the request")
	errOtherNode  = errors.New("another process responded at the primary's address")
	errNodeFailed = errors.New("the node failed before it responded")
)

// ServeHTTP implements http.Handler.
func (f HTTPForwarder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if receiver := r.Header.Get(ReceiverHeader); receiver != "" {
		f.serveForwarded(w, r, receiver)
		return
	}

	retryCtx, cancel := context.WithTimeout(r.Context(), cmp.Or(f.RetryTimeout, DefaultRetryTimeout))
	defer cancel()
	r, err := keepBody(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	if err := f.serveWithRetries(retryCtx, w, r); err != nil {
		w.Header().Set("Retry-After", "1")
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// serveWithRetries tries the key's current primary until it serves the request, or until retryCtx is done. If it
// returns an error, it has not responded, and the request has had no effect.
func (f HTTPForwarder) serveWithRetries(retryCtx context.Context, w http.ResponseWriter, r *http.Request) error {
	key := f.Key(r)
	for {
		version := f.Client.Map().Version // read before routing, so that waitToRetry misses no map
		route, err := f.Client.Protocol().Route(r.Context(), key, notForwarded)
		if err != nil {
			if !f.Client.waitToRetry(retryCtx, version) {
				return err
			}
			continue // there was no primary to try, so the body is still unread
		}

		err = f.serveAt(w, r, route)
		if err == nil {
			return nil
		}
		canResendBody := r.GetBody != nil
		if !canResendBody || !f.Client.waitToRetry(retryCtx, version) {
			return err
		}
		r.Body, _ = r.GetBody() // GetBody never fails
	}
}

// serveAt makes one attempt at the primary. If it returns an error, it has not responded, and the request may be
// retried.
func (f HTTPForwarder) serveAt(w http.ResponseWriter, r *http.Request, route Route) error {
	if route.Local {
		return f.serveLocally(w, r, route.Partition)
	}
	return f.forward(w, r, route)
}

// serveLocally calls Handler. It returns the errors that allow a retry, and responds to all others.
func (f HTTPForwarder) serveLocally(w http.ResponseWriter, r *http.Request, p *Partition) error {
	err := f.Handler(w, r.WithContext(withRetries(r.Context())), p)
	if err == nil {
		return nil
	}
	if isNotServed(r, err) {
		return err
	}
	respondWithError(w, err)
	return nil
}

// waitToRetry waits for a map after the given version, for at most forwardRetryInterval. It returns false once
// retryCtx is done or the client is closed.
func (c *Client) waitToRetry(retryCtx context.Context, version uint64) bool {
	ctx, cancel := context.WithTimeout(retryCtx, forwardRetryInterval)
	defer cancel()
	err := c.WaitMap(ctx, version)
	return retryCtx.Err() == nil && !errors.Is(err, errClosed)
}

// isNotServed reports whether an error of a handler means that the request had no effect, and that
// the next map may allow it. GET and HEAD never have an effect, even if they run inside a Write.
func isNotServed(r *http.Request, err error) bool {
	if errors.Is(err, ErrOutcomeUnknown) {
		return r.Method == http.MethodGet || r.Method == http.MethodHead
	}

	retriable := []error{
		ErrNotPrimary, ErrStaleEpoch, ErrNotPlaced, ErrTooFewInSync, ErrLeaseExpired, ErrFenced, errClosed,
	}
	return slices.ContainsFunc(retriable, func(cause error) bool { return errors.Is(err, cause) })
}

// respondWithError responds to a request that must not be retried.
func respondWithError(w http.ResponseWriter, err error) {
	status := http.StatusInternalServerError
	if errors.Is(err, ErrOutcomeUnknown) {
		status = http.StatusBadGateway
	}
	http.Error(w, err.Error(), status)
}

// serveForwarded serves a request that another server has forwarded, or rejects the request.
func (f HTTPForwarder) serveForwarded(w http.ResponseWriter, r *http.Request, receiver string) {
	route, err := f.Client.Protocol().Route(r.Context(), f.Key(r), receiver)
	if err != nil {
		rejectForwarded(w, err)
		return
	}

	w.Header().Set(ReceiverHeader, receiver) // the echo tells the sender that the intended process has responded
	if err := f.serveLocally(w, r, route.Partition); err != nil {
		rejectForwarded(w, err)
	}
}

// rejectForwarded tells the sender that its request had no effect, so that the sender retries it.
func rejectForwarded(w http.ResponseWriter, err error) {
	w.Header().Del(ReceiverHeader)
	http.Error(w, err.Error(), http.StatusMisdirectedRequest)
}

// keepBody returns the request with its body in memory, so that the request can be resent. A body that is large or of
// unknown size is not read, and GetBody then remains nil.
func keepBody(r *http.Request) (*http.Request, error) {
	if r.Body == nil || r.Body == http.NoBody {
		r = r.WithContext(r.Context())
		r.GetBody = func() (io.ReadCloser, error) { return http.NoBody, nil }
		return r, nil
	}
	if r.ContentLength < 0 || r.ContentLength > maxRetryBody {
		return r, nil
	}

	content, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, fmt.Errorf("read the body: %w", err)
	}
	r = r.WithContext(r.Context()) // WithContext makes a copy, because a handler must not change its request
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil }
	r.Body, err = r.GetBody()
	return r, err
}

// forward forwards a request to another node. If the node did not serve the request, forward returns an error
// and has not responded.
func (f HTTPForwarder) forward(w http.ResponseWriter, r *http.Request, route Route) (notServed error) {
	target, err := serviceURL(route.Node, f.Service)
	if err != nil {
		return err
	}

	receiver := route.String()
	attempt := forwardedRequest{client: f.Client, to: route.Node}
	ctx, end := attempt.watch(r.Context())
	defer end()

	proxy := httputil.ReverseProxy{
		Transport: cmp.Or(f.Transport, defaultTransport),
		ErrorLog:  slog.NewLogLogger(f.Client.log.Handler(), slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(target)
			p.SetXForwarded()
			p.Out.Host = p.In.Host
			p.Out.Header.Set(ReceiverHeader, receiver)
		},
		ModifyResponse: func(response *http.Response) error {
			attempt.responded.Store(true)
			return acceptResponse(response, receiver)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			err = fmt.Errorf("forward the request to %s at %s: %w", route.Node.ID, target.Host, err)
			if attempt.hadNoEffect(err) {
				notServed = err
				return
			}
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
	proxy.ServeHTTP(w, r.WithContext(ctx))
	return notServed
}

// acceptResponse checks and removes the echo of ReceiverHeader. Only the intended process echoes the header, and only
// if it has served the request.
func acceptResponse(response *http.Response, receiver string) error {
	switch {
	case response.Header.Get(ReceiverHeader) == receiver:
		response.Header.Del(ReceiverHeader)
		return nil
	case response.StatusCode == http.StatusMisdirectedRequest:
		return errNotServed
	default:
		return errOtherNode
	}
}

// forwardedRequest is a request on its way to another node. If a machine loses its power or its network,
// connections to the machine do not break for minutes, and requests would wait as long.
type forwardedRequest struct {
	client *Client
	to     *Node

	wantedConn atomic.Bool // the transport has asked for a connection, whether new or idle
	gotConn    atomic.Bool // the transport has obtained one
	responded  atomic.Bool // the header of the response has arrived
}

// watch returns the context of the request. The context is cancelled when the node fails before its response.
func (q *forwardedRequest) watch(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { q.wantedConn.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { q.gotConn.Store(true) },
	})
	return q.client.untilFailed(ctx, q.to, func() bool { return !q.responded.Load() })
}

// hadNoEffect reports whether the request is safe to retry after err: the node rejected it, or cannot have received it.
func (q *forwardedRequest) hadNoEffect(err error) bool {
	var opErr *net.OpError
	dialFailed := errors.As(err, &opErr) && opErr.Op == "dial"
	return errors.Is(err, errNotServed) || dialFailed || q.hasNoConnection()
}

// hasNoConnection reports whether the request was certainly not sent. It is false if the transport does
// not report its connections.
func (q *forwardedRequest) hasNoConnection() bool { return q.wantedConn.Load() && !q.gotConn.Load() }

// serviceURL returns the URL of a node's service.
func serviceURL(n *Node, service string) (*url.URL, error) {
	addr := n.Services[service]
	if !strings.Contains(addr, "://") {
		addr = "http://" + addr
	}

	target, err := url.Parse(addr)
	if err != nil {
		return nil, fmt.Errorf("node %s, service %q: %w", n.ID, service, err)
	}
	if target.Host == "" {
		return nil, fmt.Errorf("node %s, service %q: there is no address", n.ID, service)
	}
	return target, nil
}
