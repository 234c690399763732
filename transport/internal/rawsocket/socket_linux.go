package rawsocket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// maxRawBytes limits a raw call, which neither the scheduler nor the garbage collector can interrupt.
	maxRawBytes = 256 << 10
	// tickInterval equals the scheduler's time slice.
	tickInterval = 10 * time.Millisecond
	// minCalls is how many calls start the ticker, and how many in each interval keep it running.
	minCalls = 32
)

// The monitor thread also preempts busy goroutines. Once the process has been idle, that thread sleeps until the next
// timer or ordinary system call, so a goroutine that computes after a raw read could keep its processor for a minute.
// Calls are therefore raw only while a ticker limits that sleep. The ticker stops when calls become rare, because it
// would then cost more than it saves.
var ticker struct {
	isRunning atomic.Bool
	calls     atomic.Int32 // counts up to minCalls since the last tick
}

func tick() {
	if ticker.calls.Swap(0) < minCalls {
		ticker.isRunning.Store(false)
		return
	}
	time.AfterFunc(tickInterval, tick)
}

// admitRaw counts a call, and reports whether it may be raw.
func admitRaw(b []byte) bool {
	// Only package syscall tells the race detector which memory a call uses, and that a write precedes its read.
	if hasRaceDetector || len(b) > maxRawBytes {
		return false
	}

	hasEnoughCalls := ticker.calls.Load() >= minCalls || ticker.calls.Add(1) >= minCalls
	if ticker.isRunning.Load() {
		return true
	}
	if hasEnoughCalls && ticker.isRunning.CompareAndSwap(false, true) {
		tick() // this call is still an ordinary one, so the monitor thread wakes up and sees the timer
	}
	return false
}

func rawCall(number, fd uintptr, b []byte, flags int) (int, error) {
	n, _, errno := unix.RawSyscall6(number, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)),
		uintptr(flags), 0, 0)
	if errno != 0 {
		return -1, errno
	}
	return int(n), nil
}

func read(fd uintptr, b []byte) (int, error) {
	if admitRaw(b) {
		return rawCall(unix.SYS_READ, fd, b, 0)
	}
	return syscall.Read(int(fd), b)
}

// Write is like syscall.Write, for a non-blocking socket.
func Write(fd uintptr, b []byte) (int, error) {
	if admitRaw(b) {
		return rawCall(unix.SYS_WRITE, fd, b, 0)
	}
	return syscall.Write(int(fd), b)
}

// Send is like Write, with the flags of send(2).
func Send(fd uintptr, b []byte, flags int) (int, error) {
	if admitRaw(b) {
		return rawCall(unix.SYS_SENDTO, fd, b, flags)
	}
	return unix.SendmsgN(int(fd), b, nil, nil, flags)
}

// Wrap returns a connection that has all methods of net.TCPConn, and returns the same errors. It returns nc itself if
// that is not a TCP connection.
func Wrap(nc net.Conn) net.Conn {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nc
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nc // the error recurs when the connection is used
	}

	c := &conn{TCPConn: tcp}
	c.in = direction{name: "read", await: raw.Read, try: c.in.tryRead}
	c.out = direction{name: "write", await: raw.Write, try: c.out.tryWrite}
	return c
}

type conn struct {
	*net.TCPConn // embedding the concrete type lets net.Buffers use writev
	in, out      direction
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return c.TCPConn.Read(b)
	}
	n, err := c.transfer(&c.in, b)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) { return c.transfer(&c.out, b) }

func (c *conn) transfer(d *direction, b []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.rest = b
	d.err = nil
	err := d.await(d.try)
	n := len(b) - len(d.rest)
	d.rest = nil

	if failure, ok := errors.AsType[*net.OpError](err); ok {
		failure.Op = d.name // net/http recognizes "read", but not "raw-read"
	} else if d.err != nil {
		cause := os.NewSyscallError(d.name, d.err)
		err = &net.OpError{Op: d.name, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: cause}
	}
	return n, err
}

// direction holds the state of a connection's Read or Write, because a closure would be allocated for each call.
type direction struct {
	name  string
	await func(try func(fd uintptr) bool) error
	try   func(fd uintptr) (isDone bool)

	mu   sync.Mutex
	rest []byte // the part of the caller's buffer that has not been transferred
	err  error  // the result of the last system call
}

func (d *direction) tryRead(fd uintptr) (isDone bool) {
	d.step(read, fd)
	return !errors.Is(d.err, unix.EAGAIN)
}

func (d *direction) tryWrite(fd uintptr) (isDone bool) {
	d.step(Write, fd)
	for d.err == nil && len(d.rest) > 0 {
		d.step(Write, fd)
	}
	return !errors.Is(d.err, unix.EAGAIN)
}

// step makes one system call, which it repeats if a signal has interrupted it.
func (d *direction) step(call func(uintptr, []byte) (int, error), fd uintptr) {
	n, err := call(fd, d.rest)
	for errors.Is(err, unix.EINTR) {
		n, err = call(fd, d.rest)
	}
	d.rest = d.rest[max(0, n):]
	d.err = err
}
