package transport

import (
	"log/slog"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// Options configure a Listener or a Link. A zero field means its default.
type Options struct {
	// Certificates secure the connection with TLS, and prove to each side who the other one
	// is. A connection closes when a certificate expires or is revoked. Before a certificate expires, a Link replaces
	// the connection. Default: plain TCP.
	Certificates *certs.Store
	// Handshake returns the data that identifies this side to the peer, at most 64 KiB. It
	// is called for each connection. Default: no data.
	Handshake func() []byte
	// Verify checks the peer's handshake data and returns an identity for Conn.Identity. If Verify returns an
	// error, the connection is closed and the peer receives the error's text and RejectCode. peer is the owner of
	// the other side's certificate, which belongs to the same cluster; Verify must check that the handshake data names
	// no other process. Without Certificates, peer is nil. Verify must not block. Default: every peer is
	// accepted.
	Verify func(theirs []byte, peer *certs.Peer) (identity any, err error)

	// MaxMessage is the maximum length of a message in bytes. Both sides should use the
	// same value. Default: 16 MiB.
	MaxMessage int
	// SendBuffer limits the bytes that wait to be written, for each priority. At the limit,
	// Send and Call fail with ErrBacklog, and so does the peer's Call. An
	// empty buffer always accepts one message. Default: 32 MiB.
	SendBuffer int
	// SharedSendBuffer is like SendBuffer for the sum of all connections that use it. The first 512 KiB of each
	// queue do not count. Default: no limit.
	SharedSendBuffer *SharedBuffer
	// SharedReceiveBuffer limits the memory of partly received messages and requests above 1 MiB, across all
	// connections that use it. Whatever does not fit is discarded: a message is lost, and a request makes the peer's
	// Call fail with ErrBacklog. Default: no limit.
	SharedReceiveBuffer *SharedBuffer
	// RequestBuffer limits the bytes of a connection's pending requests. At the limit,
	// the peer's Call fails with ErrBacklog. Default: 64 MiB.
	RequestBuffer int

	// NoYield makes the writer send small messages immediately, which suits infrequent messages that must be on time.
	// By default it first yields so that other goroutines can add their messages, and that can take very long in a
	// process that is short of CPU time.
	NoYield bool
	// IdleTimeout is how long a peer may send nothing, or accept nothing of a write, before
	// the connection is closed. A frame, and the next piece of a large message, must arrive
	// within three times this time. Default: 10 s.
	IdleTimeout time.Duration
	// DialTimeout limits connecting, including TLS and the handshake, on both sides.
	// Default: 3 s.
	DialTimeout time.Duration

	// MaxUnverified limits the accepted connections whose handshake has not finished. At
	// the limit, the oldest of them is closed. Default: 256.
	MaxUnverified int
	// MaxConns limits a Listener's open connections. They are shared among source addresses as in a Limiter.
	// At the limit, new connections are closed. Connections of Streams count too. Default:
	// 8192. The limit never exceeds a quarter of the files that the process may open.
	MaxConns int
	// MaxConnsPerPeer limits a Listener's open connections with the same certificate identity. Default: 256.
	MaxConnsPerPeer int

	// Handler receives the events of the connections. Default: messages are dropped, and
	// requests get an empty reply.
	Handler Handler
	// Clock receives measurements of the peer's wall clock. ClockOwner maps a result of Verify to the server that the
	// peer is, and reports whether its clock should be measured. It must not block. Both fields are meant for
	// Holdfast's own servers, and may change in any release. Default: nothing is measured.
	Clock      *clusterclock.Clock
	ClockOwner func(identity any) (owner clusterclock.Server, counts bool)
	// OnDialError, if set, is called with the error of each failed attempt of a Link.
	OnDialError func(err error)
	// HTTPResponse is what a Listener sends to an HTTP client that connects to it by mistake.
	HTTPResponse []byte
	// Logger receives errors that no caller sees. Default: nothing is logged.
	Logger *slog.Logger
	// Streams are other protocols on the port of a Listener. A connection belongs to the
	// protocol that its first byte selects; 0xF5 selects the transport protocol. The
	// function receives the connection without that byte and must close it. The function must check
	// the peer, as Verify does, and runs on its own goroutine, which Listener.Close does not wait for.
	Streams map[byte]func(conn net.Conn, peer *certs.Peer)
}

func (o Options) withDefaults() Options {
	setDefault(&o.MaxMessage, 16<<20)
	setDefault(&o.SendBuffer, 32<<20)
	setDefault(&o.RequestBuffer, 64<<20)
	setDefault(&o.MaxUnverified, 256)
	setDefault(&o.MaxConns, 8192)
	setDefault(&o.MaxConnsPerPeer, 256)
	setDefault(&o.IdleTimeout, 10*time.Second)
	setDefault(&o.DialTimeout, 3*time.Second)

	if o.Handshake == nil {
		o.Handshake = func() []byte { return nil }
	}
	if o.Verify == nil {
		o.Verify = func([]byte, *certs.Peer) (any, error) { return nil, nil }
	}
	if o.Handler == nil {
		o.Handler = discardHandler{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

func setDefault[T int | time.Duration](field *T, value T) {
	if *field <= 0 {
		*field = value
	}
}

// discardHandler is the default Handler.
type discardHandler struct{}

func (discardHandler) Up(Conn)                                      {}
func (discardHandler) Down(Conn, error)                             {}
func (discardHandler) Message(Conn, []byte)                         {}
func (discardHandler) Request(_ Conn, _ []byte, reply func([]byte)) { reply(nil) }

// frameTimeout is the time limit for a frame and for the next piece of a large message.
func (o *Options) frameTimeout() time.Duration { return 3 * o.IdleTimeout }
