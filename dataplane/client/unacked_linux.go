package client

import (
	"crypto/tls"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// unackedBytes returns how many sent bytes the peer has not acknowledged yet, or 0 if that is
// unknown.
func unackedBytes(c net.Conn) int {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	s, ok := c.(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return 0
	}

	n := 0
	if err := raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) }); err != nil {
		return 0 // the connection is closed
	}
	return n
}

// limitSendBuffer does nothing on Linux, because unackedBytes includes the send buffer.
func limitSendBuffer(net.Conn) {}
