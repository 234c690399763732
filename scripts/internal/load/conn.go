package load

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

// dialTimeout is long: on a busy machine, a server may take seconds to accept thousands of connections.
const dialTimeout = 10 * time.Second

// Conn sends one HTTP request after another to a server. It dials before the first request, and again
// after an error. One goroutine uses a Conn.
type Conn struct {
	Target  string        // host:port
	Timeout time.Duration // the timeout of one request
	// Dial connects to the target instead, with TLS for instance; nil: net.Dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	conn net.Conn // nil: not connected
	in   *bufio.Reader
	out  *bufio.Writer
}

// Request is a request of a Conn.
type Request struct {
	Method, Path string
	Header       string // more fields, each with \r\n at its end
	Body         []byte
}

// StatusError is a response that is not a success.
type StatusError struct {
	Status int
	Body   []byte
}

// Error implements error.
func (e *StatusError) Error() string { return fmt.Sprintf("status %d", e.Status) }

// Connect dials now, so that the latency of the first request excludes it.
func (c *Conn) Connect() (err error) {
	dial := c.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
	defer cancel()
	if c.conn, err = dial(ctx, "tcp", c.Target); err != nil {
		c.conn = nil
		return err
	}
	c.in = bufio.NewReader(c.conn)
	c.out = bufio.NewWriter(c.conn)
	return nil
}

// Close closes the connection.
func (c *Conn) Close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// Do sends a request and returns the body of the response. The error of a response that is not a
// success is a *StatusError. After any other error the connection is closed.
func (c *Conn) Do(r *Request) ([]byte, error) {
	if c.conn == nil {
		if err := c.Connect(); err != nil {
			return nil, err
		}
	}
	response, err := c.exchange(r)
	if err != nil {
		c.Close()
		return nil, err
	}

	body, err := c.readBody(response)
	if err == nil && response.StatusCode/100 != 2 {
		return nil, &StatusError{Status: response.StatusCode, Body: body}
	}
	return body, err
}

func (c *Conn) readBody(response *http.Response) (body []byte, err error) {
	defer response.Body.Close()
	if response.ContentLength >= 0 {
		body = make([]byte, response.ContentLength)
		_, err = io.ReadFull(response.Body, body)
	} else {
		body, err = io.ReadAll(response.Body)
	}
	if err != nil || response.Close {
		c.Close()
	}
	return body, err
}

func (c *Conn) exchange(r *Request) (*http.Response, error) {
	if err := c.conn.SetDeadline(time.Now().Add(c.Timeout)); err != nil {
		return nil, err
	}
	fmt.Fprintf(c.out, "%s %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n%s\r\n", r.Method, r.Path, c.Target, len(r.Body), r.Header)
	_, _ = c.out.Write(r.Body) // an error shows in Flush
	if err := c.out.Flush(); err != nil {
		return nil, err
	}
	return http.ReadResponse(c.in, nil)
}
