// Package transport connects two processes by one framed connection for all their messages,
// requests and replies. Other protocols can share the port. Coordinators, data nodes and
// the cluster library use the package. The package moves bytes and does not interpret them; its
// callers identify and verify each other in the handshake. A slow peer never blocks a
// sender and never makes a queue grow without limit. DESIGN.md describes the frame format.
//
// This package is not a supported API: it may change in any release.
package transport

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// Conn is a verified connection to a peer. A Link is a Conn too: it stands for its current
// connection. All methods are safe for concurrent use.
type Conn interface {
	// Send queues a one-way message. It copies the body and never blocks. It returns
	// ErrDown if there is no connection, ErrBacklog if the send buffer is full, and
	// ErrTooLarge above MaxMessage. A nil error does not mean that the message arrives:
	// queued messages are lost if the connection breaks. Messages of the same priority
	// arrive in order.
	Send(body []byte) error

	// SendPriority is Send with a priority and with parts that are not copied. Each
	// priority has its own send buffer.
	SendPriority(priority Priority, body []byte, shared ...Shared) error

	// Call queues a request and calls done exactly once, with the reply or with an error.
	// It copies the body. The reply is valid only until done returns, unless it is longer than OwnedBodySize.
	//
	// If the error is ErrDown, ErrBacklog or ErrTooLarge, no handler of the peer has seen
	// the request. After ErrTimeout or ErrBroken, a handler may have seen the request.
	//
	// done may run before Call returns, on the caller's goroutine or on another. done must not block, and must
	// not take a lock that the caller of Call holds. timeout must be positive.
	Call(body []byte, timeout time.Duration, done func(reply []byte, err error))

	// CallShared is Call with parts that are not copied.
	CallShared(body []byte, shared []Shared, timeout time.Duration, done func(reply []byte, err error))

	// Identity returns what Options.Verify returned for the peer, or nil while a Link has
	// no connection.
	Identity() any

	// RemoteAddr returns the address of the peer. For a Link, it is the dialed address.
	RemoteAddr() string

	// Close closes the connection. Queued data is still written if the peer accepts it
	// within 500 ms. Close of a Link waits until Handler.Down has returned, so a callback must not
	// close a Link. Close of another Conn does not wait.
	Close() error
}

// Handler receives the events of connections. For one connection, all calls run on one
// goroutine: Up, then messages and requests in the order in which they were sent, then
// Down. No method may block: meanwhile the connection reads nothing, and is closed after
// Options.IdleTimeout. A body is valid only during the call, unless the body is longer than OwnedBodySize:
// such a body belongs to the handler.
//
// When a Link replaces its connection because of a certificate, Up of the new one comes
// before Down of the old one. Until then, both may call the handler at the same time.
type Handler interface {
	// Up is called when both sides have verified each other. c is this one connection, even
	// if a Link opened it. All calls up to and including Down receive the same value.
	Up(c Conn)
	// Down is called when the connection has closed. err is the reason, and wraps ErrClosed
	// if this side closed the connection. By then, every Call on c has completed.
	Down(c Conn, err error)
	// Message is called for a message that the peer sent with Send or SendPriority.
	Message(c Conn, body []byte)
	// Request is called for a request that the peer sent with Call. reply must be called
	// once, during the call or later, on any goroutine. It copies the body and never
	// blocks. It does nothing if the connection has closed. A reply above MaxMessage makes
	// the peer's Call fail with ErrBroken.
	Request(c Conn, body []byte, reply func(body []byte))
}

// Network opens connections. Use TCP in production, and New with a host of package memnet in tests.
type Network interface {
	// Listen accepts connections on addr, "host:port", until the Listener is closed. Port 0
	// selects a free port.
	Listen(addr string, o Options) (Listener, error)

	// Dial returns a Link to addr. It returns at once; the Link connects in the background,
	// with a backoff between attempts, until the Link is closed.
	Dial(addr string, o Options) Link

	// DialStream connects to the protocol that a Listener has registered for kind in
	// Options.Streams. With certificates, verify checks who the other side is before anything
	// is sent, and the connection is closed shortly before a certificate expires.
	DialStream(
		ctx context.Context, addr string, kind byte, certificates *certs.Store, verify func(*certs.Peer) error,
	) (net.Conn, error)
}

// Link is a Conn that reconnects whenever its connection breaks.
type Link interface {
	Conn
	// Connected reports whether there is a verified connection.
	Connected() bool
	// Err returns why there is no connection: the error of the last attempt, or of the last
	// connection. It is nil while connected and before the first attempt has ended. It
	// wraps ErrRejected if either side rejected the other's handshake.
	Err() error
	// RetryNow ends the current backoff. Call it when the peer is likely to be available
	// again.
	RetryNow()
}

// Listener accepts connections.
type Listener interface {
	// Addr returns the address that the Listener accepts connections on, with the actual
	// port.
	Addr() string
	// Close stops accepting, closes all accepted connections, and waits until their
	// Handler.Down has returned. It must not be called from a callback.
	Close() error
}

var (
	// ErrDown means that there is no connection. The message was not sent.
	ErrDown = errors.New("no connection")
	// ErrBacklog means that too much data waits for the peer, or that the peer has too many
	// pending requests. The message was not sent, or the peer rejected the message before any handler ran.
	ErrBacklog = errors.New("peer does not keep up")
	// ErrTooLarge means that a message exceeds Options.MaxMessage. It was not sent.
	ErrTooLarge = errors.New("message is too large")
	// ErrBroken means that the connection closed before the reply came. The peer may have
	// handled the request.
	ErrBroken = errors.New("connection broke before the reply")
	// ErrTimeout means that no reply came in time. The peer may have handled the request,
	// or may still do so.
	ErrTimeout = errors.New("no reply in time")
	// ErrRejected means that one side rejected the other's handshake. The error is a
	// *RejectedError with the reason.
	ErrRejected = errors.New("handshake rejected")
	// ErrNotJoined is returned by Options.Verify if this process cannot verify peers yet. Because that is normal
	// and the peer retries, the rejection is logged only at debug level.
	ErrNotJoined = errors.New("has not joined its cluster yet")
	// ErrProtocol means that the peer violated the protocol.
	ErrProtocol = errors.New("protocol violation")
	// ErrIdle means that the peer sent nothing, or accepted nothing, for too long.
	ErrIdle = errors.New("peer timed out")
	// ErrClosed means that this side closed the connection.
	ErrClosed = errors.New("connection closed")
)

// RejectedError describes why a handshake was rejected, and by which side.
type RejectedError struct {
	// Code is the code of the error that Verify returned: see WithRejectCode.
	Code RejectCode
	// Reason is the human-readable text of that error.
	Reason string
	// ByPeer is true if the peer rejected our handshake, false if we rejected the peer's.
	ByPeer bool
}

// Error implements error.
func (e *RejectedError) Error() string {
	if e.ByPeer {
		return "rejected by the peer: " + e.Reason
	}
	return "rejected the peer: " + e.Reason
}

// Is makes errors.Is(err, ErrRejected) true.
func (e *RejectedError) Is(target error) bool { return target == ErrRejected }
