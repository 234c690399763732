package redissource

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/gomodule/redigo/redis"
)

const (
	connectTimeout = 10 * time.Second
	// pipelineTimeout limits each write, and the wait for all replies of a pipeline.
	pipelineTimeout = time.Minute
)

// conn is one connection to a server. It never reconnects, because after a restart or a failover, continuing with the
// old SCAN cursor would skip keys.
type conn struct {
	socket net.Conn
	in     *bufio.Reader
	out    redis.Conn // used only to send commands; readReply explains why it does not parse the replies
}

func newConn(socket net.Conn) conn {
	const noReadTimeout = 0
	return conn{
		socket: socket,
		in:     bufio.NewReaderSize(socket, maxLineBytes),
		out:    redis.NewConn(socket, noReadTimeout, pipelineTimeout),
	}
}

func (e *endpoint) dial(ctx context.Context, addr string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: connectTimeout}
	if !e.usesTLS() {
		return dialer.DialContext(ctx, "tcp", addr)
	}
	return (&tls.Dialer{NetDialer: dialer, Config: e.tlsFor(addr)}).DialContext(ctx, "tcp", addr)
}

func (e *endpoint) authenticate(c conn) (err error) {
	switch {
	case e.user != "":
		_, err = c.do("AUTH", e.user, e.password)
	case e.password != "":
		_, err = c.do("AUTH", e.password)
	}

	// Before Redis 6, a wrong password has no code of its own.
	if hasCode(err, "ERR") && !hasCode(err, "ERR max") {
		return ConfigError{withoutArguments(err)}
	}
	return err
}

// withConn calls use with a new connection to a server. It adds the server's address and advice to any error.
func (e *endpoint) withConn(ctx context.Context, addr string, use func(conn) error) error {
	err := e.connectAndUse(ctx, addr, use)
	if ctx.Err() != nil { // the cancellation has closed the socket, so err would only be a symptom
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("read Redis at %s: %w", addr, explain(err))
	}
	return nil
}

// connectAndUse connects, authenticates and calls use. If ctx is cancelled, it closes the socket to interrupt use.
func (e *endpoint) connectAndUse(ctx context.Context, addr string, use func(conn) error) error {
	socket, err := e.dial(ctx, addr)
	if err != nil {
		if addr == e.addr {
			return err
		}
		return fmt.Errorf("%w; the cluster announces this address, so the import must run where it is reachable", err)
	}
	defer socket.Close()
	stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
	defer stop()

	c := newConn(socket)
	if err := e.authenticate(c); err != nil {
		return err
	}
	return use(c)
}

// selectDatabase sends SELECT only for a database other than 0, because proxies and clusters may lack the command. The
// caller must therefore visit the databases in ascending order.
func (c conn) selectDatabase(database int) error {
	if database == 0 {
		return nil
	}
	_, err := c.do("select", database)
	return err
}

// scan runs SCAN, and returns a page of key names with the cursor of the next page.
func (c conn) scan(cursor string) (names []string, next string, err error) {
	reply, err := redis.Values(c.do("scan", cursor, "count", pageKeys))
	if err != nil {
		return nil, "", err
	}
	if len(reply) != 2 {
		return nil, "", malformed("SCAN has returned %d results, want 2", len(reply))
	}
	if next, err = redis.String(reply[0], nil); err != nil {
		return nil, "", malformed("SCAN has returned no cursor")
	}

	page, err := stringsOf(reply[1])
	if err != nil {
		return nil, "", fmt.Errorf("SCAN: %w", err)
	}
	for _, name := range page {
		names = append(names, string(name))
	}
	return names, next, nil
}

// command is the name of a command, and its arguments.
type command []any

// pipeline sends all commands, and then reads their replies. A reply may be a redis.Error.
func (c conn) pipeline(commands []command) ([]any, error) {
	for _, words := range commands {
		if err := c.out.Send(words[0].(string), words[1:]...); err != nil {
			return nil, err
		}
	}
	if err := c.out.Flush(); err != nil {
		return nil, err
	}

	if err := c.socket.SetReadDeadline(time.Now().Add(pipelineTimeout)); err != nil {
		return nil, err
	}
	const depth = 0
	return readArray(c.in, len(commands), depth)
}

// do runs one command. If the server replies with an error, do returns it as a redis.Error.
func (c conn) do(words ...any) (any, error) {
	replies, err := c.pipeline([]command{words})
	if err != nil {
		return nil, err
	}
	if rejection, ok := replies[0].(redis.Error); ok {
		return nil, rejection
	}
	return replies[0], nil
}
