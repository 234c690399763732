package peer

import (
	"log/slog"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/watch"
	"github.com/holdfast-io/holdfast/dataplane/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// Message handles a frame of replication messages. Each executor gets its messages in the order in
// which they were sent.
func (h *inboundHandler) Message(c transport.Conn, body []byte) {
	s, ok := c.Identity().(*Session)
	if !ok || s.class == Bulk || h.node.Fenced() != nil || !h.isInMap(c, s) {
		return
	}
	decode := wire.DecodeMessage
	if len(body) > transport.OwnedBodySize {
		decode = func(b []byte) (replica.Message, []byte, error) { return wire.DecodeMessageInPlace(b, len(body)) }
	}
	for rest := body; len(rest) > 0; {
		m, left, err := decode(rest)
		if err != nil {
			h.Logger.Warn("malformed message from another node; closing the connection, which the other node dials again",
				slog.String("node", string(s.Peer.Node)), slog.Any("err", err))
			_ = c.Close() // the connection is of no use in any case
			break
		}
		size := int64(len(rest) - len(left))
		rest = left
		if !h.accepts(s, &m) {
			continue
		}
		shard := replica.ShardOf(m.Partition)
		b := &s.batches[h.node.Executor(shard)]
		b.messages = append(b.messages, Message{Shard: shard, From: s.Peer, Message: m})
		b.bytes += size
	}
	h.deliver(s)
}

// isInMap reports whether the other node is still in the map. If that node was removed, or has restarted, isInMap
// closes the connection.
func (h *inboundHandler) isInMap(c transport.Conn, s *Session) bool {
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

func (h *inboundHandler) closeUnlessInMap(c transport.Conn, s *Session, m *partition.Map) (isInMap bool) {
	err := verifyInMap(&handshake{Cluster: h.Cluster.ID(), Self: s.Peer}, h.Cluster.ID(), m)
	if err != nil {
		h.Logger.Info("connection of another node closed", slog.Any("reason", err))
		_ = c.Close() // the connection is of no use in any case
	}
	return err == nil
}

// closeOthers closes the connections of nodes that have left the map, also if those nodes send nothing.
func (h *inboundHandler) closeOthers(m *partition.Map) {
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

// accepts counts a message, and reports whether its partition and kind exist. accepts refuses a beacon
// with a longer lease than this node's, because the promise for that lease might not hold across a restart
// (L2).
func (h *inboundHandler) accepts(s *Session, m *replica.Message) bool {
	if int(m.Kind) >= len(h.Metrics.MessagesReceived) || h.Metrics.MessagesReceived[m.Kind] == nil {
		return false
	}
	h.Metrics.MessagesReceived[m.Kind].Inc()
	if m.Beacon != nil && m.Beacon.Lease > h.Lease {
		s.leaseWarning.Do(func() {
			h.Logger.Error("another node has longer leases than this one; its beacons are ignored until all nodes run with the same timings",
				slog.String("node", string(s.Peer.Node)), slog.Duration("lease", m.Beacon.Lease))
		})
		return false
	}
	if m.Kind == replica.BeaconMessage || m.Kind == replica.BeaconReplyMessage {
		return m.Partition < replica.Shards
	}
	return int(m.Partition) < s.partitions
}

// Request handles a forwarded operation, or a part of a snapshot. An empty reply means that this
// node refused the request, and changed nothing.
func (h *inboundHandler) Request(c transport.Conn, body []byte, reply func(body []byte)) {
	s, ok := c.Identity().(*Session)
	switch {
	case h.node.Fenced() != nil || ok && !h.isInMap(c, s): // the sender tries another node
		reply(nil)
	case ok && s.class == Large && wire.IsListRequest(body):
		h.list(s, body, reply)
	case ok && s.class == Large && wire.IsPoll(body):
		h.poll(s, body, reply)
	case ok && (s.class == Data || s.class == Large):
		h.operation(s, body, reply)
	case ok && s.class == Bulk:
		h.node.Snapshots().Request(s, body, reply)
	default:
		reply(nil)
	}
}

// list answers a request for a page of keys.
func (h *inboundHandler) list(s *Session, body []byte, reply func(body []byte)) {
	q, partitions, err := wire.DecodeListRequest(body)
	if err != nil || len(partitions) > s.partitions {
		reply(nil)
		return
	}
	h.node.List(q, partitions, func(p listing.Page, others []partition.ID) { reply(wire.AppendPage(nil, &p, others)) })
}

func (h *inboundHandler) operation(s *Session, body []byte, reply func(body []byte)) {
	decode := wire.DecodeOperation
	if len(body) > transport.OwnedBodySize {
		decode = wire.DecodeOperationInPlace
	}
	op, err := decode(body, h.Now())
	if err != nil || int(op.Partition) >= s.partitions {
		reply(nil)
		return
	}
	h.Metrics.OperationsForwarded.Inc()
	h.node.Operation(op, reply)
}

// poll answers a request for changes.
func (h *inboundHandler) poll(s *Session, body []byte, reply func(body []byte)) {
	p, err := wire.DecodePoll(body)
	if err != nil || len(p.Partitions) > s.partitions {
		reply(nil)
		return
	}
	h.node.Poll(p, func(r *watch.PollResult) { reply(wire.AppendPollResult(nil, r)) })
}

// Session is one connection that another node opened. Only the connection's goroutine uses the
// unexported fields.
type Session struct {
	// Peer is the incarnation of the other node, as the handshake has proved.
	Peer replica.Peer
	// Number is higher than that of every earlier session of this process.
	Number uint64

	class        Class
	partitions   int       // the cluster has this many partitions
	mapVersion   uint64    // the other node was last found in the map with this version
	leaseWarning sync.Once // logs that the other node has longer leases
	// batches has the messages of the frame that is being read, by executor.
	batches [replica.Shards]batch
}

// Message is a replication message with its shard and its sender.
type Message struct {
	Shard   int
	From    replica.Peer
	Message replica.Message
}

// batch has messages of one frame for one executor, with their size in bytes.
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
