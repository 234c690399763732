package transport

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// Each direction of a connection starts with the preamble. The format of the preamble and the handshake frames
// is the same in all releases. Callers announce their cluster versions in the handshake data.
const (
	firstByte = 0xF5 // the first byte of the preamble, by which a listener recognizes this protocol
	preamble  = "\xf5HF\x02"

	maxHandshake = 64 << 10 // maximum length of a handshake, and of the reason for a rejection
)

// clientHandshake runs the handshake of the dialing side. That side speaks first and last,
// so neither side is up before both have agreed.
func clientHandshake(nc net.Conn, in *frameReader, o *Options, peer *certs.Peer) (identity any, err error) {
	if err := sendHandshake(nc, o); err != nil {
		return nil, err
	}
	identity, err = verifyHandshake(nc, in, o, peer)
	if err != nil {
		return nil, err
	}
	_, err = nc.Write(appendFrame(nil, acceptFrame, noID, nil))
	return identity, err
}

// serverHandshake runs the handshake of the listening side. The reader must begin with the
// connection's first byte.
func serverHandshake(nc net.Conn, in *frameReader, o *Options, peer *certs.Peer) (identity any, err error) {
	identity, err = verifyHandshake(nc, in, o, peer)
	if err != nil {
		return nil, err
	}
	if err := sendHandshake(nc, o); err != nil {
		return nil, err
	}
	_, err = expectFrame(in, acceptFrame, "an acceptance")
	return identity, err
}

// expectFrame returns the body of the next frame, which must be of the wanted kind. name describes that kind in errors.
// If the peer has sent a rejection instead, the error is a *RejectedError.
func expectFrame(in *frameReader, want kind, name string) ([]byte, error) {
	k, id, body, err := in.next()
	if err != nil {
		return nil, unexpectedEOF(err)
	}

	switch {
	case k == rejectHandshakeFrame:
		return nil, &RejectedError{Code: RejectCode(id), Reason: string(body), ByPeer: true}
	case k != want:
		return nil, fmt.Errorf("%w: got a frame of kind %d, want %s", ErrProtocol, k, name)
	default:
		return body, nil
	}
}

// sendHandshake writes the preamble and this side's handshake data.
func sendHandshake(nc net.Conn, o *Options) error {
	ours := o.Handshake()
	if len(ours) > maxHandshake {
		return fmt.Errorf("handshake of %d bytes, the limit is %d: %w", len(ours), maxHandshake, ErrTooLarge)
	}
	_, err := nc.Write(appendFrame([]byte(preamble), handshakeFrame, noID, ours))
	return err
}

// verifyHandshake reads the peer's handshake and passes it to Options.Verify. It returns a
// *RejectedError if Verify rejects the handshake, or if the peer sent a rejection instead.
func verifyHandshake(nc net.Conn, in *frameReader, o *Options, peer *certs.Peer) (any, error) {
	start, err := in.take(len(preamble))
	if err != nil {
		return nil, unexpectedEOF(err)
	}
	if string(start) != preamble {
		return nil, fmt.Errorf("%w: the peer does not speak the transport protocol", ErrProtocol)
	}

	body, err := expectFrame(in, handshakeFrame, "a handshake")
	if err != nil {
		return nil, err
	}

	theirs := append([]byte(nil), body...) // the reader reuses its buffer
	identity, err := o.Verify(theirs, peer)
	if err != nil {
		if peer != nil && !errors.Is(err, ErrNotJoined) {
			o.Logger.Warn("handshake rejected", "addr", nc.RemoteAddr().String(),
				"identity", peer.Identity.String(), "serial", peer.Serial, "reason", err.Error())
		}
		return nil, reject(nc, err)
	}
	return identity, nil
}

// reject sends the code and the text of cause to the peer, and returns them as a *RejectedError.
func reject(nc net.Conn, cause error) error {
	code := RejectCodeOf(cause)
	reason := cause.Error()
	reason = reason[:min(len(reason), maxHandshake)]
	// The rejection stands even if the peer does not receive the reason.
	_, _ = nc.Write(appendFrame([]byte(preamble), rejectHandshakeFrame, uint64(code), []byte(reason)))
	return &RejectedError{Code: code, Reason: reason}
}

// newFrameReader returns a reader for the handshake. It accepts only small frames, because
// the peer is not verified yet.
func newFrameReader(nc net.Conn) *frameReader { return &frameReader{r: nc, maxBody: maxHandshake} }

// newVerifiedConn returns the conn for a connection whose handshake has succeeded.
func newVerifiedConn(o *Options, nc, raw net.Conn, secured *certs.Conn, in *frameReader, identity any) (*conn, error) {
	// The connection's own timers take over from the deadline of the handshake.
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}

	c := &conn{
		options:   o,
		nc:        nc,
		raw:       raw,
		secured:   secured,
		reader:    in,
		identity:  identity,
		remote:    raw.RemoteAddr().String(),
		startedAt: time.Now(),
		closed:    make(chan struct{}),
		wake:      make(chan struct{}, 1),
		calls:     newCallTable(),
	}
	c.outputQueued.L = &c.mu

	// The reader may have buffered frames already, so it stays in use, now with the connection's timeouts and limits.
	in.r = c
	in.shared = o.SharedReceiveBuffer
	in.maxBody = o.MaxMessage
	return c, nil
}
