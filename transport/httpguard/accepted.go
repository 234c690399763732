package httpguard

import (
	"net"
	"syscall"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// Conn is what this package knows of an accepted connection. A server whose protocol is not HTTP checks its commands
// with a Conn. It is safe for concurrent use.
type Conn struct {
	limited *limitedConn // nil if no Listener has accepted the connection
	client  *clientConn  // nil without TLS
}

// ConnOf describes a connection that a Listener or Secure has returned.
func ConnOf(c net.Conn) (out Conn) {
	if secured, ok := c.(securedConn); ok {
		out.client = secured.client
		c = out.client.raw
	}
	out.limited, _ = c.(*limitedConn)
	return out
}

// IsOverLimit reports whether the connection is beyond the limit. The server should say so, and close the connection.
func (c Conn) IsOverLimit() bool { return c.limited != nil && c.limited.isOverLimit }

// MarkAuthenticated notes that the client has presented a valid credential, so its connection keeps its slot.
func (c Conn) MarkAuthenticated() {
	if c.limited == nil || c.limited.isAuthenticated.Swap(true) {
		return
	}
	l := c.limited.l
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeAnonymous(c.limited)
}

// WasPaused reports whether the process has been paused since the connection was accepted. The connection is closed
// then, and its commands must not run. Ask after a command's deadline is set, as with AbortIfPaused.
func (c Conn) WasPaused() bool { return c.limited != nil && c.limited.wasPaused() }

// PlainSocket returns the system's socket, for writes that must not block. It returns nil if the connection has TLS,
// or no such socket. A read from it would bypass the check for pauses.
func (c Conn) PlainSocket() syscall.RawConn {
	if c.limited == nil || c.client != nil {
		return nil
	}
	socket, ok := c.limited.Conn.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, _ := socket.SyscallConn() // raw is nil after an error
	return raw
}

// Certificate returns the client's certificate, or nil if the client has presented none of this cluster.
func (c Conn) Certificate() *certs.Peer {
	if c.client == nil {
		return nil
	}
	return c.client.secured.Peer()
}

// Err returns why the client's certificate is not valid any more, or nil. A connection whose certificate has expired
// or was revoked is closed within a second, even if it is idle.
func (c Conn) Err() error {
	if c.client == nil {
		return nil
	}
	return c.client.secured.Err()
}

// OnOutdated sets a function that is called when the client should open another connection: the server has a new
// certificate, or a certificate is about to expire. The server should then respond to what it has read, and close the
// connection. Otherwise the connection breaks when the certificate expires, whatever is in progress. f must not block,
// and is called again every few seconds.
func (c Conn) OnOutdated(f func()) {
	if c.client != nil {
		c.client.onOutdated.Store(&f)
	}
}
