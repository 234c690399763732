package httpguard

// All sizes are in bytes.
const (
	// ConnHeap is the memory that a connection may hold in the process without a reservation: stacks, the buffers of
	// TLS and of its protocol, a request header and a small response.
	ConnHeap = 112 << 10
	// sendBuffer is the size of a socket's send buffer while it has borrowed nothing. It costs sendBufferMemory,
	// because the kernel lets the last packet exceed it.
	sendBuffer       = 16 << 10
	sendBufferMemory = 2 * sendBuffer
	// minReceiveBuffer is the smallest size of a socket's receive buffer.
	minReceiveBuffer = 16 << 10
	// baseConnMemory is the cost of a connection with the smallest buffers.
	baseConnMemory = ConnHeap + sendBufferMemory + minReceiveBuffer

	// ConnShare means that client connections may use 1/ConnShare of a process's memory limit.
	ConnShare = 4
	// DefaultConnMemory is the memory for each connection, unless the user chooses their number.
	DefaultConnMemory = 256 << 10
	// MinConnMemory is the least memory for each connection that still leaves a useful buffer pool.
	MinConnMemory = baseConnMemory + 12<<10
)

// ConnLimits bound the memory that the client connections of a process take.
type ConnLimits struct {
	// MaxConns is the maximum number of connections.
	MaxConns int
	// ReceiveBuffer is the size in bytes of a socket's receive buffer while it has borrowed nothing. It is 0 if the
	// process has no memory limit.
	ReceiveBuffer int
	// BufferPool is how many bytes all sockets together may borrow for larger buffers.
	BufferPool int
}

// FitConns returns limits for up to maxConns connections that take at most memory bytes together, where 0 means any
// amount. Each connection counts as at least perConn bytes, which must not be below MinConnMemory.
func FitConns(memory int64, maxConns int, perConn int64) ConnLimits {
	if memory == 0 {
		return ConnLimits{MaxConns: maxConns}
	}

	// A third of the spare memory enlarges every receive buffer, and the rest goes to the sockets that need it.
	conns := max(1, min(int64(maxConns), memory/perConn))
	spare := max(0, memory/conns-baseConnMemory)
	return ConnLimits{
		MaxConns:      int(conns),
		ReceiveBuffer: minReceiveBuffer + int(spare/3),
		BufferPool:    int(conns * (spare - spare/3)),
	}
}

// SocketMemory returns the most memory that the kernel uses for the connections, in bytes, or 0 without a limit.
func (l ConnLimits) SocketMemory() int64 {
	if !l.hasMemoryLimit() {
		return 0
	}
	return int64(l.MaxConns)*int64(l.ReceiveBuffer+sendBufferMemory) + int64(l.BufferPool)
}

// MaxPinned returns how many slots long-lived clients may hold, so that a fifth remains for other requests.
func (l ConnLimits) MaxPinned() int { return pinnedShare(l.MaxConns) }

func pinnedShare(total int) int { return total * 4 / 5 }

func (l ConnLimits) hasMemoryLimit() bool { return l.ReceiveBuffer > 0 }
