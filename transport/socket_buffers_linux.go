package transport

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// segmentsPerBuffer is how many TCP segments must fit into a socket buffer. Loopback has segments of 64 KiB, and
	// a sender with only one of them in flight waits for each delayed ACK, which limits it to 2 MB/s.
	segmentsPerBuffer = 6
	// maxSegment is the largest segment size that Linux accepts, in bytes.
	maxSegment = 32767
)

// LimitSocketBuffers fixes the kernel's send and receive buffers of a listener's future connections at size bytes each.
// Linux otherwise lets them grow to several MiB, which cgroup v2 charges to the process. The function does nothing if
// size is 0, or if the listener has no socket.
func LimitSocketBuffers(l net.Listener, size int) {
	socket, ok := l.(syscall.Conn)
	if !ok || size == 0 {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return // the listener is closed
	}

	// Linux doubles the buffer sizes (socket(7)). Errors are ignored, because some sandboxes lack the options.
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUF, size/2)
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, size/2)
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, min(size/segmentsPerBuffer, maxSegment))
	})
}
