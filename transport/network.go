package transport

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

// Streams opens the byte streams that a Network runs over. TCP uses the machine's network;
// a host of package memnet implements Streams for tests.
type Streams interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// New returns a Network that runs over s.
func New(s Streams) Network { return network{s} }

// TCP returns the Network of this machine.
func TCP() Network { return New(tcp{}) }

type network struct{ streams Streams }

// Listen implements Network.
func (n network) Listen(addr string, o Options) (Listener, error) {
	l, err := n.streams.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, err)
	}
	return newListener(l, o), nil
}

// Dial implements Network.
func (n network) Dial(addr string, o Options) Link { return newLink(addr, o, n.streams.Dial) }

// DialStream implements Network.
func (n network) DialStream(
	ctx context.Context, addr string, kind byte, certificates *certs.Store, verify func(*certs.Peer) error,
) (net.Conn, error) {
	raw, err := n.streams.Dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}

	// Closing the connection ends the handshake if ctx is done first.
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	nc, secured, err := openStream(ctx, raw, kind, certificates, verify)
	wasInterrupted := !stop()
	if wasInterrupted && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}

	if secured != nil {
		watchStream(secured) // the watch ends when the stream is closed
	}
	return nc, nil
}

// openStream secures a dialed connection, verifies the peer, and selects the protocol. secured is nil without TLS.
func openStream(
	ctx context.Context, raw net.Conn, kind byte, certificates *certs.Store, verify func(*certs.Peer) error,
) (nc net.Conn, secured *certs.Conn, err error) {
	nc, secured, err = secureClient(ctx, raw, certificates)
	if err != nil {
		return nil, nil, err
	}
	if secured != nil {
		if err := verify(secured.Peer()); err != nil {
			return nil, nil, err
		}
	}

	if _, err := nc.Write([]byte{kind}); err != nil {
		return nil, nil, err
	}
	return nc, secured, nil
}

// userTimeout is how long the peer of an accepted connection may leave data unacknowledged before the kernel closes the
// connection (TCP_USER_TIMEOUT). By default, Linux retransmits to a vanished peer for 15 minutes.
const userTimeout = 30 * time.Second

// ListenTCP accepts plain TCP connections on addr, "host:port". Port 0 selects a free port.
func ListenTCP(addr string) (net.Listener, error) {
	c := net.ListenConfig{Control: setUserTimeout}
	c.SetMultipathTCP(false) // sockets of Multipath TCP do not support the timeout
	return c.Listen(context.Background(), "tcp", addr)
}

// tcp implements Streams on the machine's network.
type tcp struct{}

func (tcp) Listen(addr string) (net.Listener, error) { return ListenTCP(addr) }

func (tcp) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return resolver.Dial(ctx, "tcp", addr)
}
