//go:build !linux

package client

import "net"

// sendBufferSize limits how much of a request the operating system buffers, in bytes.
const sendBufferSize = 128 << 10

// unackedBytes always returns 0: this system does not report unacknowledged bytes. limitSendBuffer keeps
// their number low.
func unackedBytes(net.Conn) int { return 0 }

// limitSendBuffer makes the operating system buffer only a small part of a request. The transport
// then reads the body about as fast as the server receives it, which lets the stall detector
// see progress.
func limitSendBuffer(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetWriteBuffer(sendBufferSize) // if the call fails, a slow upload may count as stalled
	}
}
