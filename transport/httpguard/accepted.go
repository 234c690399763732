package httpguard

import (
	"net"
	"syscall"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/internal/rawsocket"
)

// Conn describes an accepted connection. Servers for protocols other than HTTP use it to apply this package's checks
// to their commands. It is safe for concurrent use.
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

// hasTLS reports whether the connection is encrypted.
func (c Conn) hasTLS() bool { return c.client != nil }

// IsOverLimit reports whether the connection exceeds the limit. If so, the server should send an error and close it.
func (c Conn) IsOverLimit() bool { return c.limited != nil && c.limited.isOverLimit }

// MarkAuthenticated notes that the client has presented a valid credential. Its connection is then never evicted to
// make room for another; see ConnLimiter.EvictsAnonymous.
func (c Conn) MarkAuthenticated() {
	if c.limited == nil {
		return
	}
	if wasAuthenticated := c.limited.isAuthenticated.Swap(true); wasAuthenticated {
		return
	}

	l := c.limited.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeAnonymous(c.limited)
}

// WasPaused reports whether the process has been paused since the connection was accepted. In that case the connection
// is closed and its commands must not run. As with AbortIfPaused, call it after setting a command's deadline.
func (c Conn) WasPaused() bool { return c.limited != nil && c.limited.wasPaused() }

// HasClientLeft reports whether the client has closed or reset the connection, even if input is still unread. It neither
// blocks nor reads. A client that has closed only its sending side counts too, because TCP shows no difference.
func (c Conn) HasClientLeft() (hasLeft bool) {
	if c.limited == nil {
		return false
	}

	switch socket := c.limited.Conn.(type) {
	case syscall.Conn:
		raw, err := socket.SyscallConn()
		if err == nil {
			err = raw.Control(func(fd uintptr) { hasLeft = hasPeerClosed(fd) })
		}
		return hasLeft || err != nil // after an error, the server has closed the connection
	case interface{ HasPeerClosed() bool }: // the connection is in memory
		return socket.HasPeerClosed()
	}
	return false
}

// ClientClock returns the clock by which the client's speed should be judged. It is nil if no Listener has accepted
// the connection.
func (c Conn) ClientClock() *ClientClock {
	if c.limited == nil {
		return nil
	}
	return &c.limited.clientClock
}

// PlainSocket returns the underlying socket for WriteNow, or nil if the connection uses TLS or is not backed by a
// socket. Do not read from the socket, because that would bypass the check for pauses.
func (c Conn) PlainSocket() syscall.RawConn {
	if c.limited == nil || c.hasTLS() {
		return nil
	}

	socket, ok := c.limited.Conn.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, _ := socket.SyscallConn() // raw is nil after an error
	return raw
}

// WriteNow writes what the descriptor of PlainSocket accepts without blocking, and returns its size. An error recurs
// in the next ordinary write.
func (c Conn) WriteNow(fd uintptr, b []byte) int {
	type managed interface {
		writeNow(fd uintptr, b []byte) (int, error)
	}
	if socket, ok := c.limited.Conn.(managed); ok {
		n, _ := socket.writeNow(fd, b)
		return n
	}
	n, _ := rawsocket.Write(fd, b) // Go's sockets are non-blocking
	return max(0, n)
}

// Certificate returns the client's certificate, or nil unless the client presented one that belongs to this cluster.
func (c Conn) Certificate() *certs.Peer {
	if !c.hasTLS() {
		return nil
	}
	return c.client.secured.Peer()
}

// Err returns an error if the client's certificate is no longer valid. A connection whose certificate has expired
// or was revoked is closed within a second, even if it is idle.
func (c Conn) Err() error {
	if !c.hasTLS() {
		return nil
	}
	return c.client.secured.Err()
}

// OnOutdated sets a function that is called when the client should open another connection: the server has a new
// certificate, or a certificate is about to expire. The server should then respond to what it has read, and close the
// connection. Otherwise the connection breaks when the certificate expires, whatever is in progress. f must not block,
// and is called again every few seconds.
func (c Conn) OnOutdated(f func()) {
	if c.hasTLS() {
		c.client.onOutdated.Store(&f)
	}
}
