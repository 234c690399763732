package httpguard

import "golang.org/x/sys/unix"

// tcpEstablished is TCPS_ESTABLISHED of netinet/tcp_fsm.h.
const tcpEstablished = 4

// hasPeerClosed reports whether a socket has received a FIN or a reset.
func hasPeerClosed(fd uintptr) bool {
	info, err := unix.GetsockoptTCPConnectionInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_CONNECTION_INFO)
	return err == nil && info.State != tcpEstablished
}
