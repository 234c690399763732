package peer

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/watch"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Handler is the data node that receives what other nodes send. Its methods must not block.
type Handler interface {
	// Fenced returns why the node must not answer other nodes any more, or nil.
	Fenced() error
	// Executor returns the index of the executor that owns a shard.
	Executor(shard int) int
	// Deliver gives messages to an executor, in the order in which they were sent. Deliver returns false if
	// the executor has no room for them. The slice is reused after the call.
	Deliver(executor int, c Class, messages []Message, bytes int64) bool
	// Operation handles a forwarded operation. The backend answers with Reply, once, on any goroutine.
	Operation(op replica.Operation, reply func(body []byte))
	// List makes a page of the partitions that the node can serve. The backend calls done once, on another
	// goroutine, with the other partitions too.
	List(q *listing.Query, partitions []partition.ID, done func(listing.Page, []partition.ID))
	// Poll waits for changes of followed partitions. The backend calls done once, on another goroutine.
	Poll(p *watch.Poll, done func(*watch.PollResult))
	// Snapshots returns the receiver of the snapshots that other nodes send.
	Snapshots() SnapshotReceiver
}

// SnapshotReceiver handles the requests on bulk connections. Its methods must not block.
type SnapshotReceiver interface {
	// Request handles one part of a snapshot. body is valid only during the call.
	Request(from *Session, body []byte, reply func(body []byte))
	// SessionEnded reports that no more requests will come from a session.
	SessionEnded(s *Session)
}

// Listener accepts connections of other nodes.
type Listener struct {
	transport.Listener
	handler *inboundHandler
}

// Listen accepts connections of other nodes at an address, and answers the address checks of
// coordinators. Handshakes are refused until the node has joined its cluster.
func Listen(addr string, c Config, node Handler) (*Listener, error) {
	h := &inboundHandler{Config: c, node: node, open: map[transport.Conn]struct{}{}}
	l, err := c.Network.Listen(addr, transport.Options{
		Certificates: c.Certificates, Logger: c.Logger, MaxMessage: maxFrame, SendBuffer: sendBuffer,
		Handshake: func() []byte {
			h := handshake{Cluster: c.Cluster.ID(), Self: c.Self}
			return h.append(nil)
		},
		Verify: h.verify, Handler: h, HTTPResponse: c.HTTPResponse,
		Streams: map[byte]func(net.Conn, *certs.Peer){mapclient.AddressCheckStream: func(conn net.Conn, peer *certs.Peer) {
			if err := peer.Check(certs.Coordinator, ""); err != nil {
				c.Logger.Warn("address check refused", slog.String("addr", conn.RemoteAddr().String()), slog.Any("err", err))
				_ = conn.Close()
				return
			}
			mapclient.AnswerAddressCheck(conn, c.Self.Store, c.Self.Incarnation)
		}},
	})
	if err != nil {
		return nil, err
	}
	return &Listener{Listener: l, handler: h}, nil
}

// SetMap closes the connections of nodes that a new map does not have any more, or that have restarted.
func (l *Listener) SetMap(m *partition.Map) { l.handler.closeOthers(m) }

// inboundHandler handles the connections that other nodes open. It implements transport.Handler.
type inboundHandler struct {
	Config
	node     Handler
	sessions atomic.Uint64 // counts the sessions that were accepted

	mu   sync.Mutex // guards open
	open map[transport.Conn]struct{}
}

// verify checks the handshake of a node that dialed this one, and returns its Session.
func (h *inboundHandler) verify(theirs []byte, peer *certs.Peer) (any, error) {
	hs, err := decodeHandshake(theirs)
	if err == nil {
		err = peer.Check(certs.Node, string(hs.Self.Node))
	}
	if err != nil && mapclient.IsClusterHandshake(theirs) {
		return nil, fmt.Errorf("this is the peer address of data node %s, not of a coordinator", h.Self.Node)
	} else if err != nil {
		return nil, err
	}
	if err := h.node.Fenced(); err != nil {
		return nil, fmt.Errorf("node %s: %w", h.Self.Node, err)
	}
	if err := verifyDialer(&hs, h.Cluster, h.Self); err != nil {
		if peer == nil && errors.Is(err, errOtherAddr) { // transport logs the refusal of a peer with a certificate
			h.Logger.Warn("handshake refused", slog.String("reason", err.Error()))
		}
		return nil, err
	}
	s := &Session{Peer: hs.Self, class: hs.Class, Number: h.sessions.Add(1)}
	s.partitions = h.Cluster.Map().Settings.Partitions
	return s, nil
}

// Up implements transport.Handler.
func (h *inboundHandler) Up(c transport.Conn) {
	h.mu.Lock()
	h.open[c] = struct{}{}
	h.mu.Unlock()
	if s, ok := c.Identity().(*Session); ok { // SetMap may have run since the handshake
		h.closeUnlessInMap(c, s, h.Cluster.Map())
	}
}

// Down implements transport.Handler.
func (h *inboundHandler) Down(c transport.Conn, _ error) {
	h.mu.Lock()
	delete(h.open, c)
	h.mu.Unlock()
	if s, ok := c.Identity().(*Session); ok && s.class == Bulk {
		h.node.Snapshots().SessionEnded(s)
	}
}
