package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// errNotSent is wrapped by errors of attempts that the server did not receive.
var errNotSent = errors.New("request not sent")

// An attempt is a single HTTP request for an operation, to one server.
type attempt struct {
	op        *operation
	server    string // a base URL
	number    int    // the first attempt has number 1
	hasOthers bool   // there are other servers to try

	// send sets these fields if the server closes the connection after its response.
	serverMayStop bool // the server gave no harmless reason, which suggests that it is about to stop
	reachedMaxAge bool // a healthy node closed the connection merely because of its age
}

// tryOnce makes one attempt and classifies its result. It returns the response after a
// success, and with ErrNotFound and ErrNotModified.
func (c *Client) tryOnce(ctx context.Context, at *attempt) (*response, *Error) {
	op := at.op
	resp, err := c.send(ctx, at)
	if err != nil {
		c.recordHealth(ctx, at, nil, err)
		e := &Error{Operation: op.name, Key: op.key, Cause: err, Kind: op.kindWithoutResponse(), retryable: true}
		if errors.Is(err, errNotSent) {
			e.Kind = op.kindNotApplied()
		}
		return nil, e
	}

	c.recordHealth(ctx, at, resp, nil)
	failure := op.classify(resp)
	if failure == nil {
		return resp, nil
	}
	if errors.Is(failure.Kind, ErrNotFound) || errors.Is(failure.Kind, ErrNotModified) {
		return resp, failure
	}
	return nil, failure
}

// recordHealth tells the server list whether to avoid the attempt's server. It takes the results of send.
func (c *Client) recordHealth(ctx context.Context, at *attempt, resp *response, err error) {
	if errors.Is(ctx.Err(), context.Canceled) {
		return // the caller gave up, which says nothing about the server
	}

	if resp != nil || ctx.Err() == nil { // a short deadline does not make a server silent
		c.router.noteResponse(at.server, resp != nil || isHandshakeRefused(err))
	}

	// A request that arrives while a node closes its port gets no response, so switch to another node early.
	isHealthy := resp != nil && !resp.fromIntermediary && !at.serverMayStop
	c.servers.observe(at.server, isHealthy)
}

// send sends the request and reads the response. If the error wraps errNotSent, the server
// did not receive the request. After any other error, the server may have received the request.
func (c *Client) send(ctx context.Context, at *attempt) (*response, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", errNotSent, err)
	}

	address, serverTimeout := at.url(ctx)
	ctx, stall := newStallDetector(ctx, stallTimeout(at, serverTimeout))
	defer stall.stop()

	// Track whether the request may have been sent. Without tracing, assume that it was.
	var sent atomic.Bool
	sent.Store(!c.http.isTraced())
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		// Each new connection resets sent. That is safe because http.Transport moves a write to another connection only
		// if it has sent no byte on the first: fillRequest hides the Idempotency-Key, which would allow more.
		GetConn: func(string) { sent.Store(!c.http.isTraced()) },
		GotConn: func(got httptrace.GotConnInfo) {
			sent.Store(true)
			stall.watchConn(got.Conn)
		},
	})

	req, err := http.NewRequestWithContext(traced, at.op.method, address, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotSent, err)
	}
	body := &bodyGuard{onRead: func() {
		sent.Store(true)
		stall.progress()
	}}
	defer body.end()
	at.op.fillRequest(req, c.header, body)

	resp, err := c.http.do(req)
	if err != nil {
		err = certs.ExplainHTTP(stall.explain(err))
		// A server that rejects the client's certificate fails the TLS handshake, so it never reads the request.
		if !sent.Load() || errors.Is(err, certs.ErrRejected) {
			err = fmt.Errorf("%w: %w", errNotSent, err)
		}
		return nil, err
	}
	defer resp.Body.Close()

	at.reachedMaxAge = resp.Header.Get("Holdfast-Close-Reason") == reasonMaxAge
	at.serverMayStop = resp.Close && !at.reachedMaxAge
	return readResponse(resp, at.op, stall)
}
