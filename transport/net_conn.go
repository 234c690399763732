package transport

import (
	"bytes"
	"io"
	"net"
)

// maxDrainBytes limits how much DrainConn reads.
const maxDrainBytes = 64 << 10

// DrainConn closes the outgoing stream, and reads up to 64 KiB of what the peer has sent. Otherwise the kernel would
// discard the last reply when it closes the connection.
func DrainConn(nc net.Conn) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.Copy(io.Discard, io.LimitReader(nc, maxDrainBytes)) // the caller closes the connection in any case
	}
}

// Unread returns a connection that first yields a byte that the caller already read from nc, and then the rest of nc.
func Unread(nc net.Conn, first byte) net.Conn {
	return unreadConn{nc, io.MultiReader(bytes.NewReader([]byte{first}), nc)}
}

type unreadConn struct {
	net.Conn
	reader io.Reader
}

// Read implements net.Conn.
func (c unreadConn) Read(b []byte) (int, error) { return c.reader.Read(b) }
