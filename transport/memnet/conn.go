package memnet

import (
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// Window is the number of bytes that one direction of a connection buffers. At this limit,
// writes block.
const Window = 256 << 10

// flow is one direction of a connection. Network.mu guards the fields.
type flow struct {
	network       *Network
	route         route
	cond          sync.Cond // wakes blocked reads and writes
	segments      []segment // what has been written but not read, oldest first
	bufferedBytes int       // the total size of the segments
	lastArrival   time.Time // when the last segment arrives
	writerClosed  bool      // the writer has closed the stream
	readerClosed  bool      // the reader has closed the connection
	dropNext      bool      // the next write is lost
	err           error     // set if the connection is broken
	readDeadline  deadline
	writeDeadline deadline
	arrivalTimer  *time.Timer // wakes the reader when the first segment arrives
}

// segment is the data of one write, or the end of the stream.
type segment struct {
	arrival time.Time
	data    []byte
	end     bool
}

// deadline is the deadline of reads or writes.
type deadline struct {
	at    time.Time // zero if there is no deadline
	timer *time.Timer
}

func (d deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

// set changes the deadline. When the deadline passes, a timer wakes the blocked reads and writes. The
// caller holds mu.
func (d *deadline) set(t time.Time, f *flow) {
	if d.timer != nil {
		d.timer.Stop()
	}

	*d = deadline{at: t}
	if !t.IsZero() {
		d.timer = time.AfterFunc(time.Until(t), f.wake)
	}
	f.cond.Broadcast()
}

// connect returns both ends of a new connection. The caller holds mu.
func (n *Network) connect(from, to string, listener hostAddr) (client, server *conn) {
	toServer := &flow{network: n, route: route{from, to}}
	toClient := &flow{network: n, route: route{to, from}}
	for _, f := range []*flow{toServer, toClient} {
		f.cond.L = &n.mu
		n.flows[f] = struct{}{}
	}

	n.lastPort++
	local := hostAddr(fmt.Sprintf("%s:%d", from, n.lastPort))
	return &conn{in: toClient, out: toServer, local: local, remote: listener},
		&conn{in: toServer, out: toClient, local: listener, remote: local}
}

// fail breaks the connection in this direction. The caller holds mu.
func (f *flow) fail(err error) {
	if f.err == nil {
		f.err = err
	}
	f.segments = nil
	f.bufferedBytes = 0
	f.cond.Broadcast()
}

// send queues data, or the end of the stream. The caller holds mu.
func (f *flow) send(data []byte, end bool) {
	fault := f.network.faults[f.route]
	at := time.Now().Add(fault.delay)
	if at.Before(f.lastArrival) { // a segment must not overtake earlier ones
		at = f.lastArrival
	}
	if fault.rate > 0 {
		at = at.Add(time.Duration(len(data)) * time.Second / time.Duration(fault.rate))
	}

	f.lastArrival = at
	f.segments = append(f.segments, segment{arrival: at, data: append([]byte(nil), data...), end: end})
	f.bufferedBytes += len(data)
	f.cond.Broadcast()
}

// pollArrival reports whether the first segment can be read. If it arrives later, pollArrival
// sets a timer that wakes the reader. The caller holds mu.
func (f *flow) pollArrival() (hasArrived bool) {
	if len(f.segments) == 0 || f.network.isBlocked(f.route) {
		return false
	}

	wait := time.Until(f.segments[0].arrival)
	if wait <= 0 {
		return true
	}

	if f.arrivalTimer != nil {
		f.arrivalTimer.Stop()
	}
	f.arrivalTimer = time.AfterFunc(wait, f.wake)
	return false
}

// receive moves data of the first segment, which must have arrived, to b. The caller holds mu.
func (f *flow) receive(b []byte) int {
	first := &f.segments[0]
	n := copy(b, first.data)
	first.data = first.data[n:]
	f.bufferedBytes -= n
	if len(first.data) == 0 {
		f.segments = f.segments[1:]
	}
	f.cond.Broadcast()
	return n
}

func (f *flow) wake() {
	f.network.mu.Lock()
	defer f.network.mu.Unlock()
	f.cond.Broadcast()
}

// conn is one end of a connection. Network.mu guards closed.
type conn struct {
	in, out       *flow
	local, remote hostAddr
	closed        bool
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	f := c.in
	f.network.mu.Lock()
	defer f.network.mu.Unlock()

	for {
		switch {
		case c.closed:
			return 0, net.ErrClosed
		case f.err != nil:
			return 0, f.err
		case f.readDeadline.passed():
			return 0, os.ErrDeadlineExceeded
		case !f.pollArrival():
			f.cond.Wait()
		case f.segments[0].end:
			return 0, io.EOF
		default:
			return f.receive(b), nil
		}
	}
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (written int, err error) {
	f := c.out
	f.network.mu.Lock()
	defer f.network.mu.Unlock()

	for written < len(b) {
		switch {
		case c.closed || f.writerClosed:
			return written, net.ErrClosed
		case f.err != nil:
			return written, f.err
		case f.writeDeadline.passed():
			return written, os.ErrDeadlineExceeded
		case f.readerClosed && !f.network.isBlocked(c.in.route): // the peer's reset needs the route back
			return written, syscall.EPIPE
		case f.dropNext:
			f.fail(syscall.ECONNRESET)
			c.in.fail(syscall.ECONNRESET)
			return len(b), nil // as with TCP, the writer does not notice the loss yet
		case f.bufferedBytes >= Window:
			f.cond.Wait()
		default:
			n := min(len(b)-written, Window-f.bufferedBytes)
			f.send(b[written:written+n], false /* end */)
			written += n
		}
	}
	return written, nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	n := c.in.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}

	c.closed = true
	c.endStream()
	c.in.readerClosed = true
	c.in.cond.Broadcast()
	if c.out.readerClosed { // both ends are closed now
		delete(n.flows, c.in)
		delete(n.flows, c.out)
	}

	// Stop all timers of this end.
	if c.in.arrivalTimer != nil {
		c.in.arrivalTimer.Stop()
	}
	c.in.readDeadline.set(time.Time{}, c.in)
	c.out.writeDeadline.set(time.Time{}, c.out)
	return nil
}

// CloseWrite closes the outgoing stream, like the method of net.TCPConn.
func (c *conn) CloseWrite() error {
	n := c.in.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.endStream()
	return nil
}

// HasPeerClosed reports whether the incoming stream has ended or is broken, even if data is still unread.
func (c *conn) HasPeerClosed() bool {
	f := c.in
	f.network.mu.Lock()
	defer f.network.mu.Unlock()

	hasEndArrived := f.writerClosed && !f.network.isBlocked(f.route) && !time.Now().Before(f.lastArrival)
	return hasEndArrived || f.err != nil
}

// endStream sends the end of the outgoing stream, unless the stream has ended or is broken. The caller holds mu.
func (c *conn) endStream() {
	if !c.out.writerClosed && c.out.err == nil {
		c.out.writerClosed = true
		c.out.send(nil, true /* end */)
	}
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t) // this fails only after Close, which the next call reports too
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.network.mu.Lock()
	defer c.in.network.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.in.readDeadline.set(t, c.in)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.in.network.mu.Lock()
	defer c.in.network.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.out.writeDeadline.set(t, c.out)
	return nil
}
