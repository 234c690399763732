package transport

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// setUserTimeout makes the kernel close a connection whose peer acknowledges nothing for userTimeout (RFC 5482).
// Accepted connections inherit the setting.
func setUserTimeout(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// Some sandboxes lack the option.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
	})
}
