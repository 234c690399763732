package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// These errors reject a connection between a process with certificates and one without. Their texts are also
// sent to the dialing side, where "it" refers to the listening process.
var (
	errNeedsTLS = errors.New("it has certificates and accepts only TLS; start both processes with --certs-dir")
	errNoTLS    = errors.New("it has no certificates, so it cannot use TLS; start both processes with --certs-dir")
)

// peerOf returns the other side of a connection, or nil without TLS.
func peerOf(c *certs.Conn) *certs.Peer {
	if c == nil {
		return nil
	}
	return c.Peer()
}

// secureClient runs the TLS handshake of a dialed connection, and returns the connection to use and its TLS side.
// Without certificates, these are raw and nil.
func secureClient(ctx context.Context, raw net.Conn, certificates *certs.Store) (net.Conn, *certs.Conn, error) {
	if certificates == nil {
		return raw, nil, nil
	}

	c, err := certificates.Client(ctx, raw)
	if err != nil {
		// A listener without certificates replies with a rejection in plain text.
		var plain tls.RecordHeaderError
		if errors.As(err, &plain) && strings.HasPrefix(string(plain.RecordHeader[:]), preamble) {
			return nil, nil, &RejectedError{Reason: errNoTLS.Error(), ByPeer: true}
		}
		return nil, nil, err
	}
	return c, c, nil
}

// secureServer runs the TLS handshake of an accepted connection. Without certificates, secured is
// nil. first is the byte that selects the protocol, and has already been read from nc.
func (l *listener) secureServer(raw net.Conn) (nc net.Conn, secured *certs.Conn, first byte, err error) {
	if first, err = readByte(raw); err != nil {
		return nil, nil, 0, err
	}

	usesTLS := l.options.Certificates != nil
	peerUsesTLS := first == certs.FirstByte
	switch {
	case !usesTLS && peerUsesTLS:
		return nil, nil, 0, l.rejectProtocol(raw, errNoTLS)
	case !usesTLS:
		return raw, nil, first, nil
	case isHTTP(first): // an HTTP client could not read the rejection frame of the next case
		return nil, nil, 0, l.rejectHTTP(raw)
	case !peerUsesTLS:
		return nil, nil, 0, l.rejectProtocol(raw, errNeedsTLS)
	}

	if secured, err = l.options.Certificates.Server(l.ctx, Unread(raw, first)); err != nil {
		return nil, nil, 0, err
	}
	first, err = readByte(secured)
	return secured, secured, first, err
}

func readByte(r io.Reader) (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}

// rejectProtocol tells a peer that only one of the two sides uses TLS.
func (l *listener) rejectProtocol(raw net.Conn, reason error) error {
	l.tlsWarnings.Do(func() {
		l.options.Logger.Warn("connection rejected: only one side uses TLS",
			"addr", raw.RemoteAddr().String(), "reason", "this process: "+reason.Error())
	})
	err := reject(raw, reason)
	DrainConn(raw)
	return err
}

// isHTTP reports whether first is the initial of an HTTP method. Options.Streams must not use these bytes.
func isHTTP(first byte) bool { return strings.IndexByte("CDGHOPT", first) >= 0 }

// rejectHTTP tells an HTTP client that it has connected to the wrong port.
func (l *listener) rejectHTTP(nc net.Conn) error {
	if _, err := nc.Write(l.options.HTTPResponse); err != nil {
		return err
	}
	DrainConn(nc)
	return fmt.Errorf("%w: an HTTP client has connected to the wrong port", ErrProtocol)
}

// watchStream closes a connection of another protocol as soon as a certificate requires it to be replaced or closed.
func watchStream(c *certs.Conn) { c.Watch(c.Abort, func(error) { c.Abort() }) }
