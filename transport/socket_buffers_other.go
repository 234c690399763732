//go:build !linux

package transport

import "net"

// LimitSocketBuffers does nothing, because only Linux charges socket buffers to a memory limit.
func LimitSocketBuffers(net.Listener, int) {}
