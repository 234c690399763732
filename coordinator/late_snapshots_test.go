package coordinator_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/transport"
)

// lateSnapshots keeps requests to install a Raft snapshot in the network, as a proxy may do. Their sender sees a broken
// connection and sends the snapshot again, so the follower receives it twice.
type lateSnapshots struct {
	shouldHold func() bool // decides for each request

	mu   sync.Mutex
	held []*snapshotConn
}

// network returns a network whose outgoing connections may hold a snapshot.
func (l *lateSnapshots) network(host transport.Streams) transport.Network {
	return transport.New(snapshotStreams{host, l})
}

// deliver lets all held requests arrive, and returns their number.
func (l *lateSnapshots) deliver() int {
	l.mu.Lock()
	defer l.mu.Unlock()

	count := 0
	var incomplete []*snapshotConn
	for _, c := range l.held {
		if !c.isClosed {
			incomplete = append(incomplete, c)
			continue
		}
		count++
		go c.deliver()
	}
	l.held = incomplete
	return count
}

type snapshotStreams struct {
	transport.Streams
	late *lateSnapshots
}

func (s snapshotStreams) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := s.Streams.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &snapshotConn{Conn: conn, late: s.late}, nil
}

// snapshotConn is the sender's end of a connection. lateSnapshots.mu guards its fields.
type snapshotConn struct {
	net.Conn
	late     *lateSnapshots
	request  []byte // nil unless the connection holds a snapshot
	isClosed bool
}

func (c *snapshotConn) Write(b []byte) (int, error) {
	if c.hold(b) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// hold keeps the bytes if they belong to a held request.
func (c *snapshotConn) hold(b []byte) bool {
	c.late.mu.Lock()
	defer c.late.mu.Unlock()

	if c.request == nil {
		isSnapshot := bytes.Contains(b, []byte("SnapshotVersion")) // Raft's encoding names the fields of a request
		if !isSnapshot || !c.late.shouldHold() {
			return false
		}
		c.late.held = append(c.late.held, c)
	}
	c.request = append(c.request, b...)
	return true
}

func (c *snapshotConn) Read(b []byte) (int, error) {
	c.late.mu.Lock()
	isHeld := c.request != nil
	c.late.mu.Unlock()

	if isHeld {
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Read(b)
}

// Close leaves the receiver's end open while a request is held, because the end of a stream follows its data.
func (c *snapshotConn) Close() error {
	c.late.mu.Lock()
	defer c.late.mu.Unlock()

	c.isClosed = true
	if c.request != nil {
		return nil
	}
	return c.Conn.Close()
}

// deliver sends the held request. It ignores errors, because the receiver may have restarted.
func (c *snapshotConn) deliver() {
	defer c.Conn.Close()
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	_, _ = c.Conn.Write(c.request)
	_, _ = c.Conn.Read(make([]byte, 1)) // closing before the response could discard the request
}
