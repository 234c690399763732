package raftgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/partition"
)

// raftStreamKind is the first byte of Raft's connections to the peer port.
const raftStreamKind = 'R'

// streamHeaderTimeout is how long a caller may take to send the header of a connection.
const streamHeaderTimeout = 3 * time.Second

// streamLayer implements raft.StreamLayer on the peer port. After raftStreamKind, each connection begins with a header
// of two little-endian 64-bit numbers. The first is the group's token, a hash of its initial members, so that members
// of two groups never vote together. The second is the ID of the data directory that the caller expects, so that no
// other directory at the same address votes in its place.
type streamLayer struct {
	addr     streamAddr // the advertised address
	token    uint64
	store    partition.StoreID // the ID of this data directory
	dial     func(ctx context.Context, addr string) (net.Conn, error)
	log      *slog.Logger
	accepted chan net.Conn
	closed   chan struct{}

	mu struct {
		sync.Mutex
		conns  map[*raftConn]struct{} // all open connections
		closed bool
		paused bool
	}
}

func newStreamLayer(
	addr string,
	token uint64,
	store partition.StoreID,
	dial func(context.Context, string) (net.Conn, error),
	log *slog.Logger,
) *streamLayer {
	s := &streamLayer{
		addr:     streamAddr(addr),
		token:    token,
		store:    store,
		dial:     dial,
		log:      log,
		accepted: make(chan net.Conn),
		closed:   make(chan struct{}),
	}
	s.mu.conns = make(map[*raftConn]struct{})
	return s
}

// pause closes all connections and rejects new ones until resume, which makes the others elect a new
// leader. Raft's own leadership transfer is no alternative, because it would wait for a stalled disk.
// pause returns false if the connections were already closed.
func (s *streamLayer) pause() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.paused || s.mu.closed {
		return false
	}

	s.mu.paused = true
	for c := range s.mu.conns {
		_ = c.Conn.Close() // raftConn.Close would lock mu again
	}
	return true
}

// resume ends a pause.
func (s *streamLayer) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.paused = false
}

// handleConn passes a connection of the peer port to Accept, if its header is right. The caller runs it
// on its own goroutine.
func (s *streamLayer) handleConn(c net.Conn) {
	tracked, err := s.track(c)
	if err != nil {
		return // Raft is paused or stopped, and track has closed the connection
	}

	_ = c.SetReadDeadline(time.Now().Add(streamHeaderTimeout))
	var wanted [16]byte // the group's token, and the data directory that the caller wants
	if _, err := io.ReadFull(c, wanted[:]); err != nil {
		_ = tracked.Close()
		return
	}
	if binary.LittleEndian.Uint64(wanted[:]) != s.token || binary.LittleEndian.Uint64(wanted[8:]) != uint64(s.store) {
		s.log.Warn("raft connection closed: it is for another group, or for another data directory; "+
			"check initial-cluster and data-dir", "addr", c.RemoteAddr().String())
		_ = tracked.Close()
		return
	}
	_ = c.SetReadDeadline(time.Time{})

	select {
	case s.accepted <- tracked:
	case <-s.closed:
		_ = tracked.Close()
	}
}

// Accept implements net.Listener.
func (s *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.accepted:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener. It returns the advertised address.
func (s *streamLayer) Addr() net.Addr { return s.addr }

// Dial implements raft.StreamLayer. The address includes the ID of a data directory: see memberAddresses.ServerAddr.
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	addr, store := parseServerID(address)
	c, err := s.dial(ctx, addr)
	if err != nil {
		return nil, err
	}

	header := binary.LittleEndian.AppendUint64(nil, s.token)
	header = binary.LittleEndian.AppendUint64(header, uint64(store))
	_ = c.SetWriteDeadline(time.Now().Add(timeout))
	if _, err := c.Write(header); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	_ = c.SetWriteDeadline(time.Time{})
	return s.track(c)
}

// Close implements net.Listener. It also closes all connections, so that Raft's readers exit.
func (s *streamLayer) Close() error {
	s.mu.Lock()
	if s.mu.closed {
		s.mu.Unlock()
		return nil
	}
	s.mu.closed = true
	conns := s.mu.conns
	s.mu.conns = nil
	s.mu.Unlock()

	close(s.closed)
	for c := range conns {
		_ = c.Conn.Close()
	}
	return nil
}

// track registers a connection, so that pause and Close can close it. If the layer is already paused or closed, track
// closes the connection and returns an error.
func (s *streamLayer) track(c net.Conn) (net.Conn, error) {
	r := &raftConn{Conn: c, layer: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed || s.mu.paused {
		return nil, errors.Join(errNotRunning, c.Close())
	}
	s.mu.conns[r] = struct{}{}
	return r, nil
}

// raftConn is a connection that streamLayer tracks until it is closed.
type raftConn struct {
	net.Conn
	layer *streamLayer
}

// Close implements net.Conn.
func (c *raftConn) Close() error {
	c.layer.mu.Lock()
	delete(c.layer.mu.conns, c)
	c.layer.mu.Unlock()
	return c.Conn.Close()
}

type streamAddr string

// Network implements net.Addr.
func (a streamAddr) Network() string { return "tcp" }

// String implements net.Addr.
func (a streamAddr) String() string { return string(a) }
