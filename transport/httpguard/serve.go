package httpguard

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// maxHeaderFields limits the fields of a request header, as Apache and Envoy do by default. A limit on the bytes
	// is not enough, because a field of 5 bytes takes more than 100 in the map that net/http builds.
	maxHeaderFields = 100
	// maxCookies is how many cookies a browser keeps for a domain. Over HTTP/2 it sends each as a field of its own,
	// and net/http joins them only after it has counted them.
	maxCookies = 180
	// maxParsedFields is where net/http stops parsing. Its count includes Host, or the four pseudo-header fields of
	// HTTP/2, and it counts announced trailers separately, so guardedHandler enforces the exact limit.
	maxParsedFields = maxHeaderFields + maxCookies + 4
)

// Serve serves HTTP on a listener, with TLS and HTTP/2 if o has certificates. It returns the error of server.Serve.
//
// Serve limits the memory that net/http holds for a connection before and after a handler runs. To do so, it wraps the
// server's Handler and ConnContext, and sets its Protocols, HTTP2 and MaxHeaderValueCount. Admit, AbortIfPaused and the
// other functions that examine a request's connection work only under Serve.
func Serve(server *http.Server, l *Listener, o SecureOptions) error {
	// This package terminates TLS itself, so that it can inspect the plaintext before net/http does. To net/http,
	// HTTP/2 therefore appears to be unencrypted.
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(o.Certificates != nil)
	server.HTTP2 = http2Config(l.limits, server.WriteTimeout)
	server.MaxHeaderValueCount = maxParsedFields
	server.DisableGeneralOptionsHandler = true // it would serve OPTIONS * outside all limits
	server.Handler = guardedHandler{server.Handler}
	trackConnections(server)

	return server.Serve(httpListener{
		Listener:       Secure(l, o),
		maxHeaderBytes: cmp.Or(server.MaxHeaderBytes, http.DefaultMaxHeaderBytes),
		streams:        newStreamLimit(l.limits.MaxConns),
	})
}

// trackConnections extends the server's hook, so that each request's context carries its connection's httpState.
func trackConnections(server *http.Server) {
	connContext := server.ConnContext
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if connContext != nil {
			ctx = connContext(ctx, c)
		}
		return context.WithValue(ctx, connKey{}, c.(httpConn).state())
	}
}

// httpConn is a connection as net/http sees it.
type httpConn interface {
	net.Conn
	state() *httpState
}

// httpState is the state that all requests on a connection share.
type httpState struct {
	guard   Conn
	tls     *tls.ConnectionState // nil without TLS
	streams *streamAccount       // nil for HTTP/1
}

func (s *httpState) state() *httpState { return s }

func (s *httpState) isHTTP2() bool { return s.tls != nil && s.tls.NegotiatedProtocol == "h2" }

// http1Conn is the httpConn of HTTP/1.
type http1Conn struct {
	net.Conn
	*httpState
}

// CloseWrite closes the sending side, which net/http does to finish a response before it has read the whole request.
func (c *http1Conn) CloseWrite() error { return closeWrite(c.Conn) }

// secureHTTP1Conn is an http1Conn with TLS.
type secureHTTP1Conn struct{ *http1Conn }

// ConnectionState tells net/http that the connection is encrypted, so that it accepts no HTTP/2 on it.
func (c secureHTTP1Conn) ConnectionState() tls.ConnectionState { return *c.tls }

// connKey is the context key of a request's *httpState.
type connKey struct{}

// RequestConn returns the connection of a request's context, or the zero Conn if Serve has not accepted it.
func RequestConn(ctx context.Context) Conn {
	if state, ok := ctx.Value(connKey{}).(*httpState); ok {
		return state.guard
	}
	return Conn{}
}

// httpListener returns an httpConn for each connection.
type httpListener struct {
	net.Listener
	maxHeaderBytes int
	streams        *streamLimit
}

// Accept implements net.Listener.
func (l httpListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	state := &httpState{guard: ConnOf(c)}
	if !state.guard.hasTLS() {
		return &http1Conn{Conn: c, httpState: state}, nil
	}

	state.tls = new(state.guard.client.secured.ConnectionState())
	if state.isHTTP2() {
		state.streams = l.streams.newAccount(state.guard.limited)
		return newHTTP2Conn(c, state, l.maxHeaderBytes), nil
	}
	return secureHTTP1Conn{&http1Conn{Conn: c, httpState: state}}, nil
}

// guardedHandler is the outermost handler of Serve. It accounts for the memory of HTTP/2 streams, and rejects requests
// with too many header fields.
type guardedHandler struct{ next http.Handler }

// admittedKey is the context key of the function that Admit calls when an HTTP/2 request has a slot.
type admittedKey struct{}

// ServeHTTP implements http.Handler.
func (h guardedHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	state := r.Context().Value(connKey{}).(*httpState)
	r.TLS = state.tls // net/http has not run the handshake itself

	if state.isHTTP2() {
		// The stream's memory counts towards the streamLimit whenever the request holds no slot of the connection
		// limit. Admit releases the first charge when it grants a slot. If it never does, the deferred call releases
		// that charge, but only after the unsent response has been charged, so the stream is never left uncounted.
		releasePending := sync.OnceFunc(state.streams.releasePending)
		defer releasePending()
		defer state.streams.chargeUntilSent(w, r)
		r = r.WithContext(context.WithValue(r.Context(), admittedKey{}, releasePending))
	}

	if countFields(r) > maxHeaderFields {
		rejectTooManyFields(w, state)
		return
	}
	h.next.ServeHTTP(w, r)
}

// countFields returns the number of a request's header fields and announced trailers.
func countFields(r *http.Request) int {
	fields := len(r.Trailer)
	for _, values := range r.Header {
		fields += len(values)
	}
	return fields
}

// rejectTooManyFields responds with 431, and closes the connection.
func rejectTooManyFields(w http.ResponseWriter, state *httpState) {
	// The fields must not stay in memory while net/http waits for the rest of the body.
	if !state.isHTTP2() {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now())
	}
	w.Header().Set("Connection", "close")
	http.Error(w, "431 Request Header Fields Too Large: send at most 100 fields", http.StatusRequestHeaderFieldsTooLarge)
}
