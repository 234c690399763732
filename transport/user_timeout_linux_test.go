package transport

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// Without the timeout, the watch of a client whose machine is gone would stay for 15 minutes.
func TestAcceptedConnectionsHaveUserTimeout(t *testing.T) {
	t.Parallel()
	l, err := ListenTCP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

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
		if got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); got != 30_000 {
			t.Errorf("got %d ms, %v, want 30,000", got, err)
		}
	})
}
