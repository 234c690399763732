package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// link is the way between a client and its node.
type link struct {
	roundTrip         time.Duration
	congestionControl string
}

// Most cases use Reno, because CUBIC and BBR can take the jitter of a busy machine for congestion.
var (
	local = link{}
	near  = link{2 * time.Millisecond, "reno"}
	far   = link{50 * time.Millisecond, "reno"}

	// congestionControls differ in how they upload. After a pause, Reno and CUBIC begin with slow start again,
	// whereas BBR sends as much as the node's window allows.
	congestionControls = []string{"reno", "cubic", "bbr"}
)

func (l link) with(congestionControl string) link { return link{l.roundTrip, congestionControl} }

// String implements fmt.Stringer.
func (l link) String() string {
	if l.congestionControl == "reno" {
		return l.roundTrip.String()
	}
	return fmt.Sprintf("%v with %s", l.roundTrip, strings.ToUpper(l.congestionControl))
}

// routedSource is the client number for which dial lets the kernel choose the source address, because a loopback
// address cannot cross a link.
const routedSource = -1

type protocol string

const (
	overHTTP1 protocol = "HTTP/1.1"
	overHTTP2 protocol = "HTTP/2"
	overRedis protocol = "Redis"
)

// operation returns a GET or a SET for the request with this number.
type operation func(number int) []string

// caller is an ordinary client that repeats one operation. It never retries.
type caller struct {
	protocol  protocol
	link      link
	operation operation
}

// connect opens a connection, which lasts until ctx is done. Except with HTTP/1.1, concurrent calls may share it.
func (c caller) connect(ctx context.Context, n *everydayNode, source int) (_ load.Call, err error) {
	if c.protocol == overRedis {
		conn, err := n.openRedis(ctx, c.link, source)
		if err != nil {
			return nil, err
		}
		return multiplex(conn, c.operation), nil
	}

	var conn httpConn
	addr := n.at(c.link, n.nodes[0].HTTP)
	if c.protocol == overHTTP1 {
		conn, err = n.dialHTTP(ctx, addr, source, false)
	} else { // the small window of dialHTTP would hide the server's limits
		transport := &http.Transport{
			TLSClientConfig: n.tlsConfig(), ForceAttemptHTTP2: true,
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr, source) },
		}
		conn, err = transport.NewClientConn(ctx, "https", addr)
	}
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })

	return func(ctx context.Context, number int) error {
		command := c.operation(number)
		request := httpRequest{method: http.MethodGet, path: "/v1/kv/" + command[1]}
		if command[0] == "SET" {
			request.method = http.MethodPut
			request.body = command[2]
		}

		sender := httpClient{httpConn: conn, token: n.token, request: request}
		status, err := sender.send(ctx, false)
		if err == nil && !strings.HasPrefix(status, "2") {
			err = fmt.Errorf("%s %s: status %s", request.method, request.path, status)
		}
		return err
	}, nil
}

// at returns the address at which a link leads to a port of the node.
func (n *everydayNode) at(l link, addr string) string {
	return strings.Replace(addr, n.hosts[local], n.hosts[l], 1)
}

// openRedis opens a connection, which lasts until ctx is done.
func (n *everydayNode) openRedis(ctx context.Context, l link, source int) (*redistest.Conn, error) {
	conn, err := n.connectRedisAt(ctx, n.at(l, n.nodes[0].RedisAddr), source)
	if err == nil {
		context.AfterFunc(ctx, func() { _ = conn.Close() })
	}
	return conn, err
}

// multiplex shares a connection as ioredis and Lettuce do: each call writes its command at once, and reads its reply
// after those of the earlier calls.
func multiplex(reader *redistest.Conn, op operation) load.Call {
	var writing sync.Mutex
	writer := redistest.NewConn(reader.Conn)
	last := make(chan struct{})
	close(last)

	return func(_ context.Context, number int) error {
		done := make(chan struct{})
		defer close(done)

		writing.Lock()
		previous := last
		last = done
		writer.Send(op(number)...)
		err := writer.Flush()
		writing.Unlock()

		<-previous
		return cmp.Or(err, receive(reader, 1))
	}
}

// receive writes all queued commands, and only then reads their replies, as redis-py and phpredis do.
func receive(conn *redistest.Conn, replies int) error {
	for range replies {
		reply, err := conn.Receive()
		if err = cmp.Or(err, replyError(reply)); err != nil {
			return err
		}
	}
	return nil
}
