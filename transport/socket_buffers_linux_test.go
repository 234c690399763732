package transport

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// A client that sends and never reads costs the kernel several MiB without the limit.
func TestSocketBuffersAreLimited(t *testing.T) {
	t.Parallel()
	const size = 48 << 10
	l, err := ListenTCP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	LimitSocketBuffers(l, size)

	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()

	raw, _ := accepted.(*net.TCPConn).SyscallConn()
	_ = raw.Control(func(fd uintptr) {
		send, _ := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUF)
		receive, _ := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF)
		segment, _ := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG)
		if send != size || receive != size || segment > size/4 {
			t.Errorf("got buffers of %d and %d bytes and segments of %d, want %d and far smaller segments", send, receive, segment, size)
		}
	})
}
