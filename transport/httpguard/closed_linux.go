package httpguard

import "golang.org/x/sys/unix"

// hasPeerClosed reports whether a socket has received a FIN or a reset.
func hasPeerClosed(fd uintptr) bool {
	const noWait = 0
	ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, noWait) // ready is -1 after an error
	return ready > 0
}
