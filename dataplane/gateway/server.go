package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// shutdownGrace is how long Close waits for requests in progress before it cancels them.
const shutdownGrace = 2 * time.Second

// server is the gateway's HTTP server. It counts its connections, so that Close can wait for them.
type server struct {
	http           http.Server
	gateway        *Gateway
	router         *chi.Mux
	cancelHandlers context.CancelFunc
	openConns      sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{}
}

func newServer(g *Gateway) *server {
	ctx, stop := context.WithCancel(context.Background())
	s := &server{gateway: g, router: g.router, cancelHandlers: stop, conns: map[net.Conn]struct{}{}}
	s.http = http.Server{
		Handler:           s,
		ReadHeaderTimeout: g.limits.ReadHeaderTimeout,
		// ReadTimeout applies to bodies that no handler reads. It does not apply while a client
		// waits for its response: see deferredDeadlineConn.
		ReadTimeout: g.limits.ReadHeaderTimeout + g.limits.BodyStallTimeout,
		IdleTimeout: g.limits.IdleTimeout,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxConcurrentStreams, WriteByteTimeout: g.limits.WriteStallTimeout,
			// No budget counts what a connection has received and no handler has read.
			MaxReadFrameSize: 64 << 10, MaxReceiveBufferPerConnection: 256 << 10, MaxReceiveBufferPerStream: 256 << 10,
		},
		MaxHeaderBytes: g.limits.MaxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(g.log.Handler(), slog.LevelDebug),
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ConnContext:    newConnContext,
		ConnState:      s.connState,
		// net/http's own response to OPTIONS * has no Holdfast-Node header.
		DisableGeneralOptionsHandler: true,
	}
	s.http.RegisterOnShutdown(s.closeUnusedConns)
	return s
}

// connContext is the context of all requests of a connection. It has chi's routing context,
// which chi would otherwise allocate for each request.
type connContext struct {
	context.Context
	conn         *conn
	routeContext chi.Context
}

type connContextKey struct{}

func newConnContext(ctx context.Context, c net.Conn) context.Context {
	if c := connOf(c); c != nil {
		return &connContext{Context: httpguard.ConnContext(ctx, c.Conn), conn: c}
	}
	return httpguard.ConnContext(ctx, c)
}

func (c *connContext) Value(key any) any {
	switch key {
	case connContextKey{}:
		return c
	case chi.RouteCtxKey:
		return &c.routeContext
	}
	return c.Context.Value(key)
}

// ServeHTTP implements http.Handler. It resets the connection's routing context, which one
// request at a time uses. This saves 3 allocations and about 0.5 us per request.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c, ok := r.Context().Value(connContextKey{}).(*connContext)
	if !ok { // HTTP/2, which has many requests at a time on a connection
		s.gateway.serveHTTP(newStreamWriter(w, s.gateway.limits.WriteStallTimeout), r, "")
		return
	}
	c.conn.inHandler = true
	c.conn.awaitingResponse.Store(r.ProtoAtLeast(1, 1))
	if c.conn.isStream.Load() {
		c.conn.isStream.Store(false)
	}
	c.routeContext.Reset()
	c.routeContext.Routes = s.router
	if s.gateway.serveHTTP(w, r, c.conn.allowedHost) && r.Host != c.conn.allowedHost {
		c.conn.allowedHost = r.Host
	}
}

// endAtEOF ends a request when the client closes its sending side.
func endAtEOF(r *http.Request) {
	if c, ok := r.Context().Value(connContextKey{}).(*connContext); ok {
		c.conn.isStream.Store(true)
	}
}

func (s *server) connState(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.openConns.Add(1)
		s.mu.Lock()
		s.conns[c] = struct{}{}
		s.mu.Unlock()
	case http.StateIdle:
		if c := connOf(c); c != nil {
			c.inHandler = false
		}
	case http.StateClosed, http.StateHijacked:
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
		s.openConns.Done()
	default: // http.StateActive: ServeHTTP follows
	}
}

// closeUnusedConns closes connections on which the client has sent nothing. http.Server.Shutdown
// would wait 5 s for a request on them.
func (s *server) closeUnusedConns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if c := connOf(c); c != nil && !c.receivedData.Load() {
			_ = c.Close() // the connection is of no use any more
		}
	}
}

// ResponseAtPeerPort returns what an HTTP client gets that has taken the peer port of a node.
func ResponseAtPeerPort(node partition.NodeID) []byte {
	return httpguard.WrongPort.Response(headerNode + ": " + string(node))
}

// Serve accepts connections and serves them. It returns nil after Shutdown or Close, and the
// listener's error otherwise.
func (g *Gateway) Serve(l net.Listener) error {
	limited := httpguard.NewListener(l, g.limits.MaxConnections, func() time.Duration { return time.Duration(g.backend.Now()) }, g.log)
	g.watches.setLimit(min(g.limits.MaxWatches, limited.Limit()*4/5)) // other requests need connections too
	clients := httpguard.Secure(limited, httpguard.SecureOptions{
		Certificates: g.certificates, Timeout: g.limits.ReadHeaderTimeout, Header: headerNode + ": " + g.nodeHeader[0], Logger: g.log,
	})
	err := g.server.http.Serve(listener{clients, g.limits.WriteStallTimeout, g.nodeHeader[0]})
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("gateway: serve on %s: %w", l.Addr(), err)
}

// Shutdown ends all watches, stops accepting connections, and waits for all requests in progress. If ctx ends
// first, it returns an error. Call Close in any case.
func (g *Gateway) Shutdown(ctx context.Context) error {
	g.watches.endAll(endLeaving)
	if err := g.server.http.Shutdown(ctx); err != nil {
		return fmt.Errorf("gateway: shutdown with requests in progress: %w", err)
	}
	return nil
}

// Close ends all watches, stops accepting connections, and waits 2 s for requests in progress. Then it cancels the
// remaining ones: their clients get 503 or 504. It returns when all connections are closed.
func (g *Gateway) Close() error {
	defer g.metrics.registry.Close()
	g.watches.endAll(endLeaving)
	defer g.authorizer.Close()
	ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	err := g.server.http.Shutdown(ctx)
	g.server.cancelHandlers()
	if errors.Is(err, context.DeadlineExceeded) {
		ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
		defer cancel()
		if err = g.server.http.Shutdown(ctx); errors.Is(err, context.DeadlineExceeded) {
			err = g.server.http.Close() // the remaining clients do not read their responses
		}
	}
	g.server.openConns.Wait()
	if err != nil {
		return fmt.Errorf("gateway: close: %w", err)
	}
	return nil
}
