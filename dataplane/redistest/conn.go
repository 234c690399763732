// Package redistest is a small client of the Redis protocol, RESP2 and RESP3, for tests and scripts.
// It never retries a command, follows no redirection, and shares no code with the server.
//
// This package is not a supported API: it may change in any release.
package redistest

import (
	"bufio"
	"context"
	"net"
	"strconv"
	"time"
)

// Conn is a connection to a server. One goroutine at a time may use it; any may call Close.
// After an error, the connection is of no further use. An error reply is a Reply, not an error.
type Conn struct {
	net.Conn
	Timeout time.Duration // the limit of each Flush and Receive; 0 leaves deadlines to the caller

	in  *bufio.Reader
	out []byte
}

// NewConn returns a client on a connection, with a Timeout of one minute. It sends nothing.
func NewConn(c net.Conn) *Conn {
	return &Conn{Conn: c, Timeout: time.Minute, in: bufio.NewReader(c)}
}

// Dial connects to a server over TCP, without TLS.
func Dial(ctx context.Context, address string) (*Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return NewConn(c), nil
}

// Do sends a command, and returns the next reply.
func (c *Conn) Do(command ...string) (Reply, error) {
	c.Send(command...)
	return c.Receive()
}

// Send queues a command. Flush or Receive writes all queued commands at once.
func (c *Conn) Send(command ...string) {
	c.queueLength('*', len(command))
	for _, argument := range command {
		c.queueLength('$', len(argument))
		c.out = append(c.out, argument...)
		c.out = append(c.out, "\r\n"...)
	}
}

func (c *Conn) queueLength(kind byte, n int) {
	c.out = append(c.out, kind)
	c.out = strconv.AppendInt(c.out, int64(n), 10)
	c.out = append(c.out, "\r\n"...)
}

// Flush writes the queued commands. It reads no replies meanwhile, so a server may stop a very long pipeline.
func (c *Conn) Flush() error {
	if c.Timeout > 0 {
		// The error is ignored, because Receive must still return the buffered replies of a closed connection.
		_ = c.SetDeadline(time.Now().Add(c.Timeout))
	}
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.Write(c.out)
	c.out = c.out[:0]
	return err
}

// Receive writes the queued commands, and returns the next reply. The error is io.EOF if the server has
// closed the connection between two replies.
func (c *Conn) Receive() (Reply, error) {
	if err := c.Flush(); err != nil {
		return Reply{}, err
	}
	if _, err := c.in.Peek(1); err != nil { // readReply would report an EOF as unexpected
		return Reply{}, err
	}
	return readReply(c.in)
}
