package peer

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Listener accepts connections of other nodes.
type Listener struct {
	transport.Listener
	handler *inboundHandler
}

// Listen accepts connections of other nodes at an address, and replies to the address checks of
// coordinators. Handshakes are rejected until the node has joined its cluster.
func Listen(addr string, c Config, node Handler) (*Listener, error) {
	h := &inboundHandler{
		Config:  c,
		node:    node,
		open:    map[transport.Conn]struct{}{},
		replies: newReplyMemory(c.bufferBytes()),
	}

	// All connections share two buffers, so that the memory does not grow with the cluster. DESIGN.md lists the sizes.
	l, err := c.Network.Listen(addr, transport.Options{
		Certificates:        c.Certificates,
		Logger:              c.Logger,
		MaxMessage:          maxFrame,
		SendBuffer:          sendBuffer,
		SharedSendBuffer:    transport.NewSharedBuffer(c.bufferBytes()),
		SharedReceiveBuffer: transport.NewSharedBuffer(2 * c.bufferBytes()),
		Handshake: func() []byte {
			own := c.newHandshake()
			return own.append(nil)
		},
		Verify:       h.verify,
		Handler:      h,
		HTTPResponse: c.HTTPResponse,
		Clock:        c.ClusterClock,
		Streams:      map[byte]func(net.Conn, *certs.Peer){mapclient.AddressCheckStream: h.serveAddressCheck},
	})
	if err != nil {
		return nil, err
	}
	return &Listener{Listener: l, handler: h}, nil
}

// Close closes all connections, and waits for the requests that have not reached the node.
func (l *Listener) Close() error {
	defer l.handler.replies.close() // this must run after all connections are closed
	return l.Listener.Close()
}

// SetMap closes the connections of nodes that are no longer in the map, or that have restarted.
func (l *Listener) SetMap(m *partition.Map) { l.handler.closeDeparted(m) }

// inboundHandler handles the connections that other nodes open. It implements transport.Handler.
type inboundHandler struct {
	Config
	node     Handler
	replies  *replyMemory
	sessions atomic.Uint64 // the number of accepted sessions

	mu   sync.Mutex // mu guards open
	open map[transport.Conn]struct{}
}

// serveAddressCheck tells a coordinator which store and incarnation listens at this address.
func (h *inboundHandler) serveAddressCheck(conn net.Conn, peer *certs.Peer) {
	if err := peer.Check(certs.Coordinator, ""); err != nil {
		h.Logger.Warn("address check rejected", slog.String("addr", conn.RemoteAddr().String()), slog.Any("err", err))
		_ = conn.Close() // the connection is of no use in any case
		return
	}
	mapclient.ServeAddressCheck(conn, h.Self.Store, h.Self.Incarnation)
}

// verify checks the handshake of a node that dialed this one, and returns its Session.
func (h *inboundHandler) verify(theirs []byte, peer *certs.Peer) (any, error) {
	hs, err := decodeHandshake(theirs)
	if err == nil {
		err = peer.Check(certs.Node, string(hs.Self.Node))
	}
	if err != nil {
		if mapclient.IsClusterHandshake(theirs) {
			return nil, fmt.Errorf("this is the peer address of data node %s, not of a coordinator", h.Self.Node)
		}
		return nil, err
	}

	// A fenced node accepts no connection, message or request, because another incarnation has replaced it.
	if err := h.node.Fenced(); err != nil {
		return nil, fmt.Errorf("node %s: %w", h.Self.Node, err)
	}
	if err := verifyDialer(&hs, h.Cluster, h.Self); err != nil {
		hasCertificate := peer != nil // package transport logs the rejection of such a peer
		if !hasCertificate && errors.Is(err, errOtherAddr) {
			h.Logger.Warn("handshake rejected", slog.String("reason", err.Error()))
		}
		return nil, err
	}

	s := &Session{Peer: hs.Self, class: hs.Class, Number: h.sessions.Add(1)}
	s.partitions = h.Cluster.Map().Settings.Partitions
	s.replies = semaphore.NewWeighted(h.bufferBytes() / 2) // one node may take only half of the memory for replies
	return s, nil
}

// Up implements transport.Handler.
func (h *inboundHandler) Up(c transport.Conn) {
	h.mu.Lock()
	h.open[c] = struct{}{}
	h.mu.Unlock()
	if s, ok := c.Identity().(*Session); ok { // SetMap may have run since the handshake
		s.conn = c
		h.closeUnlessInMap(c, s, h.Cluster.Map())
	}
}

// Down implements transport.Handler.
func (h *inboundHandler) Down(c transport.Conn, _ error) {
	h.mu.Lock()
	delete(h.open, c)
	h.mu.Unlock()
	if s, ok := c.Identity().(*Session); ok && s.class == Bulk {
		h.node.Snapshots().SessionClosed(s)
	}
}

// Message handles a frame of replication messages. Each executor gets its messages in the order in
// which they were sent.
func (h *inboundHandler) Message(c transport.Conn, body []byte) {
	s, ok := c.Identity().(*Session)
	if !ok || s.class == Bulk {
		// Links for snapshots carry only requests.
		return
	}
	if h.node.Fenced() != nil || !h.revalidate(c, s) {
		return
	}

	decode := wire.DecodeMessage
	if len(body) > transport.OwnedBodySize { // the transport does not reuse such a buffer
		decode = func(b []byte) (replica.Message, []byte, error) { return wire.DecodeMessageInPlace(b, len(body)) }
	}

	for rest := body; len(rest) > 0; {
		m, left, err := decode(rest)
		if err != nil {
			h.Logger.Warn(
				"malformed message from another node; closing the connection, which the other node dials again",
				slog.String("node", string(s.Peer.Node)), slog.Any("err", err))
			_ = c.Close() // the connection is of no use in any case
			break
		}
		size := int64(len(rest) - len(left))
		rest = left
		if !h.admit(s, &m) {
			continue
		}

		group := replica.ExecutorGroupOf(m.Partition)
		b := &s.batches[h.node.Executor(group)]
		b.messages = append(b.messages, Message{Group: group, From: s.Peer, Message: m})
		b.bytes += size
	}
	h.deliver(s)
}

// revalidate closes the connection and returns false if the other node has left the map, or has restarted. It checks
// each version of the map only once.
func (h *inboundHandler) revalidate(c transport.Conn, s *Session) bool {
	m := h.Cluster.Map()
	if m.Version == s.mapVersion {
		return true
	}
	if !h.closeUnlessInMap(c, s, m) {
		return false
	}
	s.mapVersion = m.Version
	return true
}

// closeUnlessInMap closes a session's connection if m lacks the other node, or contains a later incarnation of it.
func (h *inboundHandler) closeUnlessInMap(c transport.Conn, s *Session, m *partition.Map) (isInMap bool) {
	err := verifyInMap(&handshake{Cluster: h.Cluster.ID(), Self: s.Peer}, h.Cluster.ID(), m)
	if err != nil {
		h.Logger.Info("connection of another node closed", slog.Any("reason", err))
		_ = c.Close() // the connection is of no use in any case
	}
	return err == nil
}

// closeDeparted closes the connections of nodes that have left the map, even if those nodes send nothing.
func (h *inboundHandler) closeDeparted(m *partition.Map) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for c := range h.open {
		if s, ok := c.Identity().(*Session); ok {
			h.closeUnlessInMap(c, s, m)
		}
	}
}

// deliver passes the messages of a frame to the executors.
func (h *inboundHandler) deliver(s *Session) {
	for i := range s.batches {
		b := &s.batches[i]
		if len(b.messages) == 0 {
			continue
		}
		if !h.node.Deliver(i, s.class, b.messages, b.bytes) {
			h.Metrics.MessagesDropped.Add(float64(len(b.messages)))
		}
		b.empty()
	}
}

// admit counts a message, and reports whether it may go to an executor. Its partition and kind must exist. admit also
// rejects a beacon with a longer lease than this node's, because the promise for that lease might not hold across a
// restart (L2).
func (h *inboundHandler) admit(s *Session, m *replica.Message) bool {
	isKnownKind := int(m.Kind) < len(h.Metrics.MessagesReceived) && h.Metrics.MessagesReceived[m.Kind] != nil
	if !isKnownKind {
		return false
	}
	h.Metrics.MessagesReceived[m.Kind].Inc()

	if m.Beacon != nil && m.Beacon.Lease > h.Lease {
		s.leaseWarning.Do(func() {
			const message = "another node has longer leases than this one; " +
				"its beacons are ignored until all nodes run with the same timings"
			h.Logger.Error(message,
				slog.String("node", string(s.Peer.Node)), slog.Duration("lease", m.Beacon.Lease))
		})
		return false
	}

	if m.Kind == replica.BeaconMessage || m.Kind == replica.BeaconReplyMessage {
		return m.Partition < replica.ExecutorGroups // in these messages, the field names an executor group
	}
	return int(m.Partition) < s.partitions
}

// Request dispatches another node's request by its kind and by the class of its connection. An empty reply means that
// this node rejected the request, and changed nothing.
func (h *inboundHandler) Request(c transport.Conn, body []byte, reply func(body []byte)) {
	s, ok := c.Identity().(*Session)
	if h.node.Fenced() != nil || !ok || !h.revalidate(c, s) {
		reply(nil) // the sender tries another node
		return
	}

	switch {
	case wire.IsCapture(body): // this case comes first, because backups share the bulk connections with snapshots
		h.node.Capture(bytes.Clone(body), reply)
	case s.class == Large && wire.IsListRequest(body):
		h.serveList(s, body, reply)
	case s.class == Large && wire.IsPoll(body):
		h.servePoll(s, body, reply)
	case s.class == Large && wire.IsScriptRequest(body):
		reply(h.node.Script(string(body[1:]))) // body[0] is the kind of the request
	case s.class == Large && wire.IsPolicyRequest(body):
		reply(h.node.Policy(body[1:]))
	case s.class == Bulk:
		h.node.Snapshots().Request(s, body, reply)
	default:
		h.serveOperation(s, body, reply)
	}
}

// serveList replies to a request for a page of keys.
func (h *inboundHandler) serveList(s *Session, body []byte, reply func(body []byte)) {
	q, partitions, err := wire.DecodeListRequest(body)
	if err != nil || len(partitions) > s.partitions {
		reply(nil)
		return
	}

	// reserve may wait for memory, which must not block the connection's goroutine.
	h.replies.waiting.Go(func() {
		reply, ok := h.replies.reserve(s, q.MaxPageBytes(), reply)
		if !ok {
			reply(nil)
			return
		}
		h.node.List(q, partitions, func(p listing.Page, others []partition.ID) {
			reply(wire.AppendPage(nil, &p, others))
		})
	})
}

// serveOperation passes a forwarded operation to the node.
func (h *inboundHandler) serveOperation(s *Session, body []byte, reply func(body []byte)) {
	decode := wire.DecodeOperation
	if len(body) > transport.OwnedBodySize { // the transport does not reuse such a buffer
		decode = wire.DecodeOperationInPlace
	}
	op, err := decode(body, h.Now())
	if err != nil {
		reply(nil)
		return
	}

	// Leases depend on the beacon link, so the only operations on it are the small ones that end transactions.
	isOnWrongLink := s.class == Beacon && !op.Action.EndsTransaction()
	if int(op.Partition) >= s.partitions || isOnWrongLink {
		reply(nil)
		return
	}

	h.Metrics.OperationsForwarded.Inc()
	if waitsForReplyMemory(&op) {
		h.serveLargeRead(s, op, reply)
		return
	}
	h.node.Operation(op, reply)
}

// serveLargeRead passes an operation to the node once the memory for its reply is reserved.
func (h *inboundHandler) serveLargeRead(s *Session, op replica.Operation, reply func(body []byte)) {
	h.replies.waiting.Go(func() {
		reply, ok := h.replies.reserve(s, replySize(&op), reply)
		if !ok {
			h.Metrics.OperationsRejected[metrics.RejectedByLink].Inc()
			Reply(reply, &replica.Response{Outcome: replica.Overloaded, Partition: op.Partition})
			return
		}
		h.node.Operation(op, reply)
	})
}

// servePoll replies to a request for changes.
func (h *inboundHandler) servePoll(s *Session, body []byte, reply func(body []byte)) {
	p, err := wire.DecodePoll(body)
	if err != nil || len(p.Partitions) > s.partitions || !s.subscriber.Accept(p) {
		reply(nil)
		return
	}

	h.node.Poll(p, func(r *watch.PollResult) {
		// The result shares its values with the history, so only its encoding needs memory.
		reply, ok := h.replies.reserve(s, r.EntryBytes(), reply)
		if !ok {
			reply(nil)
			return
		}
		reply(wire.AppendPollResult(nil, r))
	})
}

// Session is one connection that another node opened. Only the connection's goroutine changes the
// unexported fields.
type Session struct {
	// Peer is the incarnation of the other node, as the handshake has proved.
	Peer replica.Peer
	// Number is higher than that of every earlier session of this process.
	Number uint64

	conn         transport.Conn
	replies      *semaphore.Weighted // the part of replyMemory that the session may use
	class        Class
	partitions   int       // the number of partitions in the cluster
	mapVersion   uint64    // the other node was last found in the map with this version
	leaseWarning sync.Once // the warning that the other node has longer leases
	subscriber   watch.Subscriber
	// batches collects the messages of the current frame, by executor.
	batches [replica.ExecutorGroups]batch
}

// Message is a replication message with its executor group and its sender.
type Message struct {
	Group   int
	From    replica.Peer
	Message replica.Message
}

// batch contains the messages of one frame for one executor, with their size in bytes.
type batch struct {
	messages []Message
	bytes    int64
}

// keptCapacity is the largest capacity, in messages, that an emptied batch keeps.
const keptCapacity = 4096

// empty removes and clears the messages, so that the batch keeps nothing alive.
func (b *batch) empty() {
	b.bytes = 0
	if cap(b.messages) > keptCapacity {
		b.messages = nil
		return
	}
	b.messages = slices.Delete(b.messages, 0, len(b.messages))
}
