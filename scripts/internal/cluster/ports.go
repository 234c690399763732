package cluster

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
)

// Random ports are below the range that systems use for outgoing connections. So a port
// is still free when its process starts again.
const (
	lowestPort  = 10000
	highestPort = 31999
)

var ports = struct {
	sync.Mutex
	taken map[int]bool
}{taken: map[int]bool{}}

// portsFile returns an empty file that all tests and tools of this user share. It stays open, because closing it
// would release the locks of reserve.
var portsFile = sync.OnceValues(func() (*os.File, error) {
	return os.OpenFile(filepath.Join(os.TempDir(), fmt.Sprint("holdfast-ports-", os.Getuid())), os.O_CREATE|os.O_WRONLY, 0o600)
})

// reserve locks the byte at the offset port until this process exits. It returns false if another process has the lock:
// the port may be that of a server that is down, and will start again.
func reserve(f *os.File, port int) bool {
	return syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK, Start: int64(port), Len: 1}) == nil
}

// FreeAddresses returns n loopback addresses at which nothing listens. It returns no
// address twice, and none that it has returned in another running process.
func FreeAddresses(n int) ([]string, error) {
	out := make([]string, n)
	for i := range out {
		port, err := freePort()
		if err != nil {
			return nil, err
		}
		out[i] = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	return out, nil
}

func freePort() (int, error) {
	f, err := portsFile()
	if err != nil {
		return 0, fmt.Errorf("reserve a port: %w", err)
	}
	ports.Lock()
	defer ports.Unlock()
	for range 2000 {
		port := lowestPort + rand.IntN(highestPort-lowestPort+1)
		if !ports.taken[port] && reserve(f, port) && isFree(port) {
			ports.taken[port] = true
			return port, nil
		}
	}
	return 0, fmt.Errorf("2000 attempts found no free port from %d to %d", lowestPort, highestPort)
}

// isFree reports whether nothing is bound to a loopback port. It prevents forks meanwhile: a
// forked child would keep the probe's socket until the child executes its binary.
func isFree(port int) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer func() { _ = syscall.Close(fd) }()
	// net.Listen sets this option too: closed connections in TIME_WAIT do not matter.
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return false
	}
	return syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) == nil
}
