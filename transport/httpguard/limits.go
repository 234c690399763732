package httpguard

const (
	// connHeap is the memory that a connection may hold in the process without a reservation, in bytes: stacks, the
	// buffers of TLS and of its protocol, a request header and a small response.
	connHeap = 112 << 10
	// minSocketBuffer is the smallest size of each of a socket's two buffers, in bytes.
	minSocketBuffer = 48 << 10
	// buffersPerSocket counts the send buffer twice, because the kernel lets the last packet exceed it.
	buffersPerSocket = 3

	// ConnShare means that client connections may use 1/ConnShare of a process's memory limit.
	ConnShare = 4
	// MinConnMemory is the fixed cost of a connection with the smallest socket buffers, in bytes.
	MinConnMemory = connHeap + buffersPerSocket*minSocketBuffer
)

// ConnLimits bound the memory that the client connections of a process take.
type ConnLimits struct {
	// MaxConns is the maximum number of connections.
	MaxConns int
	// SocketBuffer is the size in bytes to pass to transport.LimitSocketBuffers. It is 0 if the process has no memory
	// limit.
	SocketBuffer int
}

// FitConns returns limits for up to maxConns connections that take at most memory bytes together; 0 means any amount.
// Memory that the connections do not need goes to their socket buffers, which speeds up distant clients.
func FitConns(memory int64, maxConns int) ConnLimits {
	if memory == 0 {
		return ConnLimits{MaxConns: maxConns}
	}

	conns := max(1, min(int64(maxConns), memory/MinConnMemory))
	buffer := max(minSocketBuffer, (memory/conns-connHeap)/buffersPerSocket)
	return ConnLimits{MaxConns: int(conns), SocketBuffer: int(buffer)}
}

// SocketMemory returns the most memory that the kernel uses for the connections, in bytes, or 0 without a limit.
func (l ConnLimits) SocketMemory() int64 {
	return int64(l.MaxConns) * buffersPerSocket * int64(l.SocketBuffer)
}

func (l ConnLimits) hasMemoryLimit() bool { return l.SocketBuffer > 0 }
