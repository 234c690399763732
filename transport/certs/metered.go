package certs

import (
	"errors"
	"net"
)

// maxControlBytes limits how much the other side may send without any application data, whether during the handshake
// or after it. Package tls would otherwise buffer 256 KiB for anyone who announces a certificate of that size.
const maxControlBytes = 32 << 10

var errControlBytes = errors.New("the other side has sent more than 32 KiB of handshake messages")

// meteredConn is an accepted connection below TLS. It enforces maxControlBytes.
type meteredConn struct {
	net.Conn
	secured *Conn
}

// Read implements net.Conn. A record is smaller than the limit, so TLS asks for more bytes at the limit only if it has
// found no application data in them.
func (c meteredConn) Read(b []byte) (int, error) {
	if c.secured.undelivered.Load() >= maxControlBytes {
		return 0, errControlBytes
	}
	n, err := c.Conn.Read(b)
	c.secured.undelivered.Add(int64(n))
	return n, err
}

// Read implements net.Conn. It fails if a client sends more than 32 KiB without application data.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.undelivered.Store(0)
	}
	return n, err
}
