package httprelay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

const (
	// defaultMaxRequests is the default of Relay.MaxRequests. Each request takes a connection and 32 KiB of buffer, and
	// relayed watches, which last long, must leave most of a coordinator's 1,000 connections free.
	defaultMaxRequests = 256
	// MaxCommands is Relay.MaxRequests for a data node. It is low because all nodes share the connections of one
	// coordinator, and a command whose connection is refused too late has an unknown outcome.
	MaxCommands = 16
	// slotTimeout is how long a request waits when the limit is reached.
	slotTimeout = 2 * time.Second
	// maxProbes limits the servers that are tried for one request, and probeTimeout the wait for each.
	maxProbes    = 5
	probeTimeout = time.Second
	// clientTimeout is how long a caller may take to send its body, and to read each part of the response.
	clientTimeout = time.Minute
	// exchangeTimeout limits the time until the response begins. It matters if the receiver stops reading the body,
	// because the relay then stops reading from the caller and would not even notice that the caller has gone.
	exchangeTimeout = clientTimeout + silenceTimeout
)

// These paths, including everything below them, are served by only one kind of server.
var (
	CoordinatorPaths = []string{
		"/v1/nodes", "/v1/rebalance", "/v1/moves", "/v1/plan", "/v1/coordinators", "/v1/overrides", "/v1/owners",
		"/v1/new-lineage", "/v1/upgrade", "/v1/settings",
		"/v1/restore", "/v1/standby", "/v1/recover", "/v1/recover-map", "/v1/unsafe-recover",
		"/v1/users", "/v1/tokens", "/v1/roles", "/v1/issuers", "/v1/certificates",
	}
	NodePaths = []string{"/v1/kv", "/v1/batch", "/v1/txn", "/v1/watch", "/v1/capture", "/v1/rbac-policy"}
)

var (
	overloaded = httpguard.ErrorResponse{
		Status: http.StatusTooManyRequests,
		Code:   "overloaded",
		Detail: "this server relays too many requests already; " +
			"send commands to a coordinator, and requests for keys to a data node. Nothing was applied",
	}
	lengthRequired = httpguard.ErrorResponse{
		Status: http.StatusLengthRequired,
		Code:   "length-required",
		Detail: "the value has no length; " +
			"send Content-Length, 0 for an empty value, or Transfer-Encoding: chunked. Nothing was applied",
	}
)

// Relay forwards the requests that its server cannot serve, buffering neither requests nor responses. Because it
// sends each request once and to a single server, the receiver's status code is valid for the caller too.
type Relay struct {
	Client     *Client
	Authorizer *httpaccess.Authorizer // nil if authorization is off
	Paths      []string               // CoordinatorPaths or NodePaths
	// Receivers returns the servers that serve these paths, the most promising one first. It must not block.
	Receivers func() []Server
	Logger    *slog.Logger
	// MaxRequests limits the requests that are relayed at a time. 0 means 256.
	MaxRequests int
}

// Handler relays the requests for the Paths, and calls next for all others. A request is relayed only once, so
// wrong addresses cannot make a loop. The Host and Origin headers must be checked before the handler runs.
func (rl *Relay) Handler(next http.HandlerFunc) http.HandlerFunc {
	slots := budget.NewSlots(int64(cmp.Or(rl.MaxRequests, defaultMaxRequests)), httpaccess.ShareKeyOf)
	relay := rl.Authorizer.Require(httpaccess.HasToken, func(w http.ResponseWriter, r *http.Request) {
		release, ok := slots.Acquire(r.Context(), slotTimeout)
		if !ok {
			w.Header().Set("Retry-After", "1")
			overloaded.Write(w)
			return
		}
		defer release()
		rl.serve(w, r)
	})

	return func(w http.ResponseWriter, r *http.Request) {
		if httpaccess.IsRelayed(r) || !rl.Covers(r) {
			next(w, r)
			return
		}
		relay(w, r)
	}
}

// Covers reports whether a request is for one of the Paths.
func (rl *Relay) Covers(r *http.Request) bool {
	path := r.URL.EscapedPath() + "/"
	return slices.ContainsFunc(rl.Paths, func(prefix string) bool { return strings.HasPrefix(path, prefix+"/") })
}

// serve forwards one request to a receiver, and streams the response back.
func (rl *Relay) serve(w http.ResponseWriter, r *http.Request) {
	lacksLength := r.ContentLength == 0 && r.Header["Content-Length"] == nil
	if r.Method == http.MethodPut && lacksLength {
		lengthRequired.Write(w) // net/http would add the length 0, and the node would store an empty value
		return
	}

	out := newDeadlineWriter(w, r)
	defer out.finish()
	to, err := rl.choose(r.Context())
	if err != nil {
		writeUnavailable(out, err)
		return
	}

	httpguard.AbortIfPaused(r.Context())
	x := &exchange{relay: rl, to: to, header: w.Header()}
	proxy := httputil.ReverseProxy{
		Rewrite:      x.rewrite,
		Transport:    x,
		ErrorHandler: x.fail,
		ErrorLog:     slog.NewLogLogger(rl.Logger.Handler(), slog.LevelDebug),
	}
	proxy.ServeHTTP(out, r)
}

// choose returns the first receiver that is ready. Failing that, it returns the first that responds at all, whose
// error will tell the caller what is wrong. Probing keeps the actual request away from a dead or stuck server, which
// could apply it much later.
func (rl *Relay) choose(ctx context.Context) (Server, error) {
	var notReady []Server
	var failures []string
	receivers := slices.DeleteFunc(rl.Receivers(), func(s Server) bool { return s.Addr == "" })
	for _, s := range receivers[:min(len(receivers), maxProbes)] {
		probe, cancel := context.WithTimeout(ctx, probeTimeout)
		err := rl.Client.GetJSON(probe, s, "/readyz", nil)
		cancel()
		if err == nil {
			return s, nil
		}

		if statusErr, ok := errors.AsType[*StatusError](err); ok && statusErr.Code == problemcode.NotReady {
			notReady = append(notReady, s)
		}
		failures = append(failures, err.Error())
	}

	switch {
	case len(notReady) > 0:
		return notReady[0], nil
	case len(failures) > 0:
		return Server{}, errors.New(strings.Join(failures, "; "))
	}
	return Server{}, errors.New("this server knows no address of one")
}

func writeUnavailable(w http.ResponseWriter, err error) {
	w.Header().Set("Retry-After", "1")
	httpguard.ErrorResponse{
		Status: http.StatusServiceUnavailable,
		Code:   problemcode.Unavailable,
		Detail: fmt.Sprintf("another server must serve this request, and none responds: %v. Nothing was applied", err),
	}.Write(w)
}

// exchange is one request to its receiver.
type exchange struct {
	relay  *Relay
	to     Server
	header http.Header // the response fields that the relaying server has already set
	isSent atomic.Bool // the request may have reached the receiver
}

// rewrite prepares the outgoing request. It implements httputil.ReverseProxy.Rewrite.
func (x *exchange) rewrite(r *httputil.ProxyRequest) {
	x.relay.Authorizer.MarkRelayed(r.In, r.Out)

	// The query must pass unchanged. ReverseProxy drops malformed parameters, which could remove the prefix that limits
	// a deletion.
	r.Out.URL.RawQuery = r.In.URL.RawQuery

	// These fields concern only the relaying server.
	h := r.Out.Header
	for _, name := range []string{"Origin", "Sec-Fetch-Site", "Expect", "Upgrade", "Connection"} {
		h.Del(name)
	}

	// net/http retries requests that carry these fields in canonical form, and a 503 to the second attempt would hide
	// that the first one was applied. Names in lower case prevent the retry, and mean the same to the receiver.
	for _, name := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, ok := h[name]; ok {
			h.Del(name)
			h[strings.ToLower(name)] = values
		}
	}
}

var errStuck = errors.New("the server has stopped receiving and sending")

// RoundTrip implements http.RoundTripper.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context()) // the caller's request cancels the context at the latest
	giveUp := func() { cancel(errStuck) }
	timer := time.AfterFunc(exchangeTimeout, giveUp)
	defer timer.Stop()

	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { x.isSent.Store(true) },
	})
	response, err := x.relay.Client.send(x.to, r.WithContext(ctx))
	if err != nil {
		cancel(err)
		return nil, err
	}

	for name := range response.Header {
		delete(x.header, name) // ReverseProxy would add a second value
	}
	response.Body = &timeoutBody{ReadCloser: response.Body, cancel: giveUp}
	return response, nil
}

// fail sends an error response if the receiver has not responded.
func (x *exchange) fail(w http.ResponseWriter, r *http.Request, err error) {
	err = fmt.Errorf("%s: %w", x.to, err)
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	if isRead || !x.isSent.Load() { // nothing can have been applied
		writeUnavailable(w, err)
		return
	}

	httpguard.ErrorResponse{
		Status: http.StatusGatewayTimeout,
		Code:   "outcome-unknown",
		Detail: fmt.Sprintf("the request was relayed, and may have been applied, or may yet be: %v. "+
			"Retry it with the same Idempotency-Key or operation ID to get its result", err),
	}.Write(w)
}

// timeoutBody cancels a response that delivers nothing for silenceTimeout. An idle watch is not affected, because it
// sends periodic bookmarks.
type timeoutBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

// Read implements io.Reader.
func (b *timeoutBody) Read(p []byte) (int, error) {
	timer := time.AfterFunc(silenceTimeout, b.cancel)
	defer timer.Stop()
	return b.ReadCloser.Read(p)
}

// deadlineWriter replaces the server's deadline for the whole response by one for each write, because the response to
// a watch has no end.
type deadlineWriter struct {
	http.ResponseWriter
	controller *http.ResponseController
	isHTTP2    bool
}

// newDeadlineWriter wraps w, and limits the time for reading the request's body. Like the writer's methods, it ignores
// errors from setting deadlines, which an application's own server may not support.
func newDeadlineWriter(w http.ResponseWriter, r *http.Request) deadlineWriter {
	out := deadlineWriter{ResponseWriter: w, controller: http.NewResponseController(w), isHTTP2: r.ProtoMajor >= 2}
	if r.ContentLength != 0 { // net/http clears this deadline at the end of the body
		_ = out.controller.SetReadDeadline(time.Now().Add(clientTimeout))
	}
	out.clearWriteDeadline()
	return out
}

// Write implements http.ResponseWriter.
func (w deadlineWriter) Write(b []byte) (int, error) {
	w.setWriteDeadline()
	defer w.clearWriteDeadline()

	n, err := w.ResponseWriter.Write(b)
	if err == nil && w.isHTTP2 { // finish sets no deadline for HTTP/2, so nothing may stay in the buffer
		err = w.controller.Flush()
	}
	return n, err
}

// FlushError sends what is buffered. http.ResponseController calls it.
func (w deadlineWriter) FlushError() error {
	w.setWriteDeadline()
	defer w.clearWriteDeadline()
	return w.controller.Flush()
}

func (w deadlineWriter) setWriteDeadline() {
	_ = w.controller.SetWriteDeadline(time.Now().Add(clientTimeout))
}

func (w deadlineWriter) clearWriteDeadline() {
	_ = w.controller.SetWriteDeadline(time.Time{})
}

// finish limits the time for whatever net/http sends after the handler returns. It does nothing for HTTP/2, where
// the deadline would outlive the stream.
func (w deadlineWriter) finish() {
	if !w.isHTTP2 {
		w.setWriteDeadline()
	}
}
