//go:build !linux

package rawsocket

import (
	"net"
	"syscall"
)

// Wrap returns nc itself, because only Linux has a stable interface for raw system calls.
func Wrap(nc net.Conn) net.Conn { return nc }

// Write is syscall.Write.
func Write(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }
