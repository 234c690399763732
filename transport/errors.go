package transport

import "errors"

var (
	// ErrDown means that there is no connection. The message was not sent.
	ErrDown = errors.New("no connection")
	// ErrBacklog means that too much data waits for the peer, or that the peer has too many
	// unanswered requests. The message was not sent, or the peer rejected the message before any handler ran.
	ErrBacklog = errors.New("peer does not keep up")
	// ErrTooLarge means that a message exceeds Options.MaxMessage. It was not sent.
	ErrTooLarge = errors.New("message is too large")
	// ErrBroken means that the connection ended before the reply came. The peer may have
	// handled the request.
	ErrBroken = errors.New("connection broke before the reply")
	// ErrTimeout means that no reply came in time. The peer may have handled the request,
	// or may still do so.
	ErrTimeout = errors.New("no reply in time")
	// ErrRefused means that one side rejected the other's handshake. The error is a
	// *RefusedError with the reason.
	ErrRefused = errors.New("handshake refused")
	// ErrNotJoined is for Options.Verify: this process cannot judge a peer yet. The refusal is no fault, and
	// the peer tries again, so only the level debug shows the refusal.
	ErrNotJoined = errors.New("has not joined its cluster yet")
	// ErrProtocol means that the peer violated the protocol.
	ErrProtocol = errors.New("protocol violation")
	// ErrIdle means that the peer sent nothing, or accepted nothing, for too long.
	ErrIdle = errors.New("peer timed out")
	// ErrClosed means that this side closed the connection.
	ErrClosed = errors.New("connection closed")
)

// RefusedError says why a handshake was rejected, and by which side.
type RefusedError struct {
	// Reason is the text of the error that Verify returned.
	Reason string
	// ByPeer is true if the peer rejected our handshake, false if we rejected the peer's.
	ByPeer bool
}

// Error implements error.
func (e *RefusedError) Error() string {
	if e.ByPeer {
		return "refused by the peer: " + e.Reason
	}
	return "refused the peer: " + e.Reason
}

// Is makes errors.Is(err, ErrRefused) true.
func (e *RefusedError) Is(target error) bool { return target == ErrRefused }
