package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// httpConn is one connection of either version of HTTP.
type httpConn interface {
	http.RoundTripper
	io.Closer
}

// http1Conn is an httpConn that only the server closes. net/http's own gives up a connection when the client is starved
// for 50 ms, which would look like a fault of the server.
type http1Conn struct {
	net.Conn
	in *bufio.Reader
}

// RoundTrip implements http.RoundTripper.
func (c http1Conn) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return nil, err
	}
	go r.Write(c.Conn) //nolint:errcheck // the read reports a broken connection
	response, err := http.ReadResponse(c.in, r)
	if err == nil {
		response.Body = io.NopCloser(response.Body) // Close would read the rest
	}
	return response, err
}

func (t *target) dialHTTP(ctx context.Context, addr string, number int, isHTTP2 bool) (httpConn, error) {
	if !isHTTP2 {
		c, err := t.dialTLS(ctx, addr, number)
		return http1Conn{c, bufio.NewReader(c)}, err
	}
	transport := &http.Transport{
		TLSClientConfig: t.tlsConfig(), ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 128 << 10},
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr, number) },
	}
	return transport.NewClientConn(ctx, "https", addr)
}

// connectHTTP returns a connection that the server has admitted and authenticated.
func (t *target) connectHTTP(ctx context.Context, addr string, number int, isHTTP2 bool) (httpConn, error) {
	c, err := t.dialHTTP(ctx, addr, number, isHTTP2)
	if err != nil {
		return nil, err
	}

	first := httpClient{httpConn: c, token: t.token, request: httpRequest{method: http.MethodGet, path: "/v1/caller"}}
	if status, err := first.send(ctx, false); status != "200" {
		return nil, errors.Join(fmt.Errorf("connect to %s: status %q", addr, status), err, c.Close())
	}
	return c, nil
}

type httpClient struct {
	httpConn
	token        string
	request      httpRequest
	stallsUpload bool   // if the client stalls, it does so before the last byte of a large body
	onUpload     func() // if set, it is called for each part of the body
}

func (c *httpClient) send(ctx context.Context, stalls bool) (string, error) {
	body := c.request.body
	request, err := http.NewRequestWithContext(ctx, c.request.method, "https://localhost"+c.request.path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Accept", cmp.Or(c.request.accept, "*/*"))
	if body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	if stalls && c.stallsUpload && len(body) > 64<<10 {
		request.Body = io.NopCloser(io.MultiReader(strings.NewReader(body[:len(body)-1]), blockedReader{ctx}))
	}
	sent := &upload{client: c, body: strings.NewReader(body), began: time.Now()}
	if c.onUpload != nil && body != "" {
		request.Body = io.NopCloser(sent)
	}

	response, err := c.RoundTrip(request)
	if err != nil {
		return "", fmt.Errorf("no response on %T after %d of %d bytes: %w", c.httpConn, sent.bytes.Load(), len(body), err)
	}
	context.AfterFunc(ctx, func() { _ = response.Body.Close() })
	switch {
	case response.StatusCode >= http.StatusInternalServerError: // only the body tells why the check may fail
		problem, _ := io.ReadAll(response.Body)
		fmt.Printf("  %s %.60s: %s\n", c.request.method, c.request.path, strings.TrimSpace(string(problem)))
	case !stalls:
		if received, err := io.Copy(io.Discard, response.Body); err != nil {
			return strconv.Itoa(response.StatusCode), fmt.Errorf("the response on %T ended after %d bytes: %w", c.httpConn, received, err)
		}
	}
	return strconv.Itoa(response.StatusCode), nil
}

// slowUpload is the duration from which an upload is printed.
const slowUpload = 10 * time.Second

// upload is a body that reports its progress.
type upload struct {
	client *httpClient
	body   *strings.Reader
	began  time.Time
	bytes  atomic.Int64 // how much the transport has taken

	took, longestPause time.Duration // as of the last Read
}

func (u *upload) Read(b []byte) (int, error) {
	u.client.onUpload()
	took := time.Since(u.began)
	u.longestPause = max(u.longestPause, took-u.took)
	u.took = took

	n, err := u.body.Read(b)
	u.bytes.Add(int64(n))
	if n > 0 && u.body.Len() == 0 && took > slowUpload {
		_, isHTTP1 := u.client.httpConn.(http1Conn)
		fmt.Printf("  an upload of %d KiB took %.0f s, and paused for at most %.1f s; HTTP/2: %t\n",
			u.body.Size()>>10, took.Seconds(), u.longestPause.Seconds(), !isHTTP1)
	}
	return n, err
}

// blockedReader returns nothing until its context is done.
type blockedReader struct{ ctx context.Context }

func (r blockedReader) Read([]byte) (int, error) {
	<-r.ctx.Done()
	return 0, r.ctx.Err()
}
